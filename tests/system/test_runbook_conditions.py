"""Each built-in condition passes and fails on a lab: its shell test, and the checks that a page prints for it."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import PurePath

import pytest

from lab.client import Lab
from lab.scenes import power_off, shell
from pvefleet.core.findings.quorum import STARTALL_WORKER
from pvefleet.features.runbooks.conditions import CONDITION_NAMES, Conditions
from pvefleet.features.runbooks.print_view import _checks
from pvefleet.features.runbooks.values import GuestValue, JobValue, NodeValue, VolumeValue
from tests.support.paper_runbook import printed_check_passes
from tests.support.waiting import wait_for_script

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

_NOT_MET = range(1, 124)
"""For a run, any higher exit status means that the result is unknown."""
_UNREACHABLE_SHARE = (
    r"printf '\nnfs: nas\n\texport /srv\n\tpath /mnt/pve/nas\n\tserver nas.invalid\n\tcontent backup\n'"
)


@dataclass
class Observer:
    lab: Lab
    seen: set[tuple[str, bool]] = field(default_factory=set)

    def expect(self, is_met: bool, name: str, *arguments: object) -> None:
        conditions = tuple(getattr(Conditions(str), name)(*arguments))
        statuses = [
            self.lab.exec(condition.test.node, ["sh", "-c", condition.test.line], timeout=60)[0]
            for condition in conditions
        ]
        _, checks = _checks("Before:", conditions, str)

        assert max(statuses) in ((0,) if is_met else _NOT_MET), (name, arguments)
        assert all(printed_check_passes(self.lab, line) for line in checks.splitlines()) == is_met, checks
        self.seen.add((name, is_met))


def expect_protections(observer: Observer, node: NodeValue, running: GuestValue) -> None:
    """Test the conditions that verify the protection of data, on a new VM of *node*."""
    expect, dataset = observer.expect, "rpool/data/vm-900-disk-0"
    guest = GuestValue("900", node, datasets=(dataset,))
    job, volume = JobValue("900-0", guest, node.peer), VolumeValue(node, "rpool/data", "vm-900-disk-0")

    def run(command: str) -> None:
        shell(observer.lab, node.name, command)

    run("qm create 900 --memory 16 --onboot 1 --scsi0 local-zfs:1")
    expect(True, "any_located", [guest, GuestValue("901", node)], node)
    expect(False, "any_located", guest, node.peer)
    expect(False, "moved_off", guest, node)
    expect(True, "moved_off", guest, node.peer)
    expect(False, "stopped_without_onboot", guest)
    expect(False, "stopped_without_onboot", running)
    expect(True, "no_outdated_start", node)
    run("""setsid -f bash -c 'exec -a "task UPID:startall:" sleep 120' >/dev/null 2>&1""")
    wait_for_script(observer.lab, node.name, f"pgrep -f {STARTALL_WORKER}")
    expect(False, "no_outdated_start", node)
    run(f"pkill -f {STARTALL_WORKER}")
    run("qm set 900 --onboot 0")
    expect(True, "stopped_without_onboot", guest)
    expect(False, "no_volumes", guest, node)
    expect(False, "renamed", volume)
    run(f"zfs rename {dataset} rpool/data/old-1-vm-900-disk-0")
    expect(True, "no_volumes", guest, node)
    expect(True, "renamed", volume)
    run(f"pvesr create-local-job 900-0 {node.peer} --schedule yearly")
    expect(False, "replication_disabled", job, node)
    run("pvesr disable 900-0")
    expect(True, "replication_disabled", job, node)
    run("ha-manager add vm:900 --state ignored")
    expect(False, "failback_disabled", guest, node)
    run("ha-manager set vm:900 --failback 0")
    expect(True, "failback_disabled", guest, node)
    run("ha-manager remove vm:900")


def test_each_runbook_condition_passes_and_fails_as_shell_test_and_as_printed_check(lab: Lab) -> None:
    first, second, third = nodes = [NodeValue(name, name) for name in lab.names]
    for node in nodes:
        node.others = [other for other in nodes if other is not node]
    files = map(PurePath, shell(lab, first.name, "ls /etc/pve/nodes/*/*/[0-9]*.conf").split())
    guests = {
        file.stem: GuestValue(file.stem, nodes[lab.names.index(file.parts[4])], container=file.parts[5] == "lxc")
        for file in files
    }
    running, stopped = guests["100"], guests["101"]
    observer = Observer(lab)
    expect = observer.expect

    expect(True, "quorum", nodes)
    expect(False, "no_quorum", first)
    expect(True, "linked", nodes)
    expect(True, "member", third)
    expect(False, "gone", third)
    expect(True, "quorum_without", third)
    expect(True, "active", second, "corosync")
    expect(False, "inactive", second, "corosync")
    expect(True, "runs", [running, guests["105"]])
    expect(False, "runs", stopped)
    expect(False, "runs", [running, stopped], running.node)
    expect(False, "runs", guests["105"], guests["105"].node.peer)
    expect(True, "located", running, running.node)
    expect(False, "located", running, running.node.peer)
    expect(True, "storage_active", first, "local")
    expect(False, "storage_inactive", first, "local")
    shell(lab, first.name, f"cp /etc/pve/storage.cfg /run; {_UNREACHABLE_SHARE} >>/etc/pve/storage.cfg")
    expect(False, "storage_active", first, "nas")
    expect(True, "storage_inactive", first, "nas")
    shell(lab, first.name, "cp /run/storage.cfg /etc/pve")
    expect(True, "no_boot_fault", first)
    shell(lab, first.name, "install -D /dev/null /etc/network/interfaces.new")
    expect(False, "no_boot_fault", first)
    shell(lab, first.name, "rm /etc/network/interfaces.new")
    expect_protections(observer, first, running)

    power_off(lab, third.name)
    expect(False, "member", third)
    expect(True, "gone", third)
    expect(False, "linked", first)
    expect(False, "quorum_without", NodeValue(second.name, second.name, others=[first]))

    shell(lab, second.name, "systemctl stop corosync")
    wait_for_script(lab, first.name, "! corosync-quorumtool -s")
    expect(False, "quorum", first)
    expect(True, "no_quorum", first)
    expect(False, "active", second, "corosync")
    expect(True, "inactive", second, "corosync")
    # A node without corosync proves nothing.
    expect(False, "quorum", second)
    expect(False, "no_quorum", second)
    expect(False, "gone", third, second)
    expect(False, "linked", second)

    names = [name for name in CONDITION_NAMES if not name.startswith("ceph_")]
    assert observer.seen == {(name, is_met) for name in names for is_met in (True, False)}
