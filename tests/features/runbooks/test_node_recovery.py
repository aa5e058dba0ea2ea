"""Test the native commands of the runbooks that recover, replace, restore and join a node."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from pvefleet.features.runbooks.filled import FilledStep
from pvefleet.features.runbooks.list_show_print_command import printable_runbook, show_runbook
from tests.support.drain_stage import make_ceph_world, make_drain_world
from tests.support.failover_world import make_failover_world
from tests.support.fleets import fleet_of
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World


def steps(world: World, name: str, *settings: str) -> tuple[FilledStep, ...]:
    return show_runbook(fleet_of(world), name, settings=settings, language="en").runbook.steps


def printed_steps(world: World, name: str, *settings: str) -> tuple[FilledStep, ...]:
    return printable_runbook(fleet_of(world), name, settings=settings, language="en").copies[0].steps


def actions(world: World, name: str, node: str = "pve02", *, on_paper: bool = False) -> list[str]:
    """Return the manual actions and native commands, in order."""
    return [
        text
        for step in (printed_steps if on_paper else steps)(world, name, f"node={node}")
        for text in (step.human, *(command.line for command in step.native))
        if text
    ]


def assert_order(lines: list[str], *texts: str) -> None:
    remaining = iter(lines)
    assert [text for text in texts if not any(text in line for line in remaining)] == []


def run(line: str, root: Path, **programs: str) -> subprocess.CompletedProcess[str]:
    """Run a line with stand-ins for a node's *programs*, and with /etc and /root below *root*."""
    for name, script in programs.items():
        write(root / "bin" / name.replace("_", "-"), f"#!/bin/sh\n{script}\n").chmod(0o755)
    local = re.sub(r"(?<=[ '])/(etc|root)(?=/)", r"./\1", line)
    environment = {"PATH": f"{root}/bin:/usr/bin:/bin"}
    return subprocess.run(["sh", "-c", local], cwd=root, env=environment, capture_output=True, text=True, check=False)


def write(path: Path, text: str = "") -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def with_a_replicated_guest(*, ha: bool) -> World:
    world = make_failover_world()
    world.guest(200, {"pve03": 60})
    if ha:
        world.add("vm:200", "pve02")
        world.node_affinity("home", "vm:200", "pve02:2,pve03:1")
    return world


@pytest.mark.parametrize(("owner", "renamed"), [("pve03", True), ("pve02", False)])
def test_lost_node_runbook_does_not_rename_the_disk_of_a_guest_that_has_failed_back(
    tmp_path: Path, owner: str, *, renamed: bool
) -> None:
    write(tmp_path / f"etc/pve/nodes/{owner}/qemu-server/200.conf")
    (line,) = (line for line in actions(with_a_replicated_guest(ha=True), "lost-node") if "zfs rename" in line)

    assert (run(line, tmp_path, zfs='echo "$1"', ssh="true", pgrep="false").stdout == "set\nrename\n") is renamed


def test_lost_node_runbook_suspends_failback_from_before_the_power_on_until_the_data_is_saved() -> None:
    lines = actions(with_a_replicated_guest(ha=True), "lost-node")

    assert_order(lines, "pvesr disable 200-0", "--failback 0", "power it on", "zfs rename", "migrate", "--failback 1")


def test_lost_node_runbook_suspends_failback_of_a_guest_with_positive_affinity_to_a_replicated_guest() -> None:
    world = with_a_replicated_guest(ha=True)
    world.vm(201, "pve02", "scsi0: nas:201/vm-201-disk-0.raw,size=4G\n")
    world.add("vm:201", "pve02")
    world.resource_affinity("pair", "positive", "vm:200,vm:201")

    assert "ha-manager set vm:201 --failback 0" in actions(world, "lost-node")


@pytest.mark.parametrize("saved", [True, False])
@pytest.mark.parametrize(("ha", "command"), [(False, "pvesr enable"), (True, "ha-manager migrate")])
def test_lost_node_runbook_replicates_to_the_repaired_node_only_after_its_volumes_are_saved(
    tmp_path: Path, command: str, *, ha: bool, saved: bool
) -> None:
    (line,) = (line for line in actions(with_a_replicated_guest(ha=ha), "lost-node") if command in line)
    volume = f"rpool/data/{'salvage-1-' * saved}vm-200-disk-0"

    result = run(
        line, tmp_path, zfs=f"echo rpool/data; echo {volume}", pvesr="echo replicating", ha_manager="echo replicating"
    )

    assert (result.stdout == "replicating\n") is saved


@pytest.mark.slow
def test_replace_node_runbook_installs_ceph_and_creates_a_monitor_a_manager_and_osds_on_the_new_node() -> None:
    lines = actions(make_ceph_world(), "replace-node")

    assert_order(lines, "ceph-dead-host", "pvecm delnode", "pvecm add", "pveceph install", "pveceph mon create")
    assert_order(lines, "pveceph mon create", "pveceph mgr create", "pveceph osd create")
    assert not [line for line in actions(make_drain_world(), "replace-node") if "ceph" in line]


def test_replace_node_runbook_keeps_the_node_out_of_the_ha_rules_until_it_has_joined() -> None:
    lines = actions(with_a_replicated_guest(ha=True), "replace-node")

    assert_order(lines, "home --nodes pve03:1", "pvecm delnode", "pvecm add", "home --nodes pve02:2,pve03:1")


def test_replace_node_runbook_removes_only_the_ssh_key_of_the_old_node_from_authorized_keys(tmp_path: Path) -> None:
    kept = "ssh-rsa AAAA root@pve01\nssh-rsa BBBB root@pve02-new\n"
    keys = write(tmp_path / "etc/pve/priv/authorized_keys", f"ssh-rsa CCCC root@pve02\n{kept}")
    (line,) = (line for line in actions(make_drain_world(), "replace-node") if "authorized_keys" in line)

    run(line, tmp_path)

    assert keys.read_text() == kept


@pytest.mark.parametrize("name", ["replace-node", "join-failed"])
def test_node_join_runbooks_remove_the_qdevice_before_the_join_and_set_it_up_afterwards(name: str) -> None:
    world = make_drain_world(2)
    world.device = QDeviceModel()

    assert_order(actions(world, name), "pvecm delnode", "pvecm qdevice remove", "pvecm add", "pvecm qdevice setup")


@pytest.mark.parametrize("has_guest", [True, False])
@pytest.mark.parametrize(
    ("name", "command"), [("replace-node", "delnode"), ("join-failed", "delnode"), ("join-failed", "config.db")]
)
def test_node_join_runbooks_neither_remove_nor_reset_a_node_that_owns_a_guest(
    tmp_path: Path, name: str, command: str, *, has_guest: bool
) -> None:
    write(tmp_path / f"etc/pve/nodes/{'pve02' if has_guest else 'pve01'}/lxc/200.conf")
    (step,) = (step for step in steps(make_drain_world(), name, "node=pve02") if command in repr(step.native))

    tests = [condition.test.line for condition in step.before if "guests" in condition.words]

    assert {run(test, tmp_path).returncode for test in tests} == {int(has_guest)}


def test_restore_node_runbook_warns_that_the_installation_erases_guest_disks_on_the_system_disk() -> None:
    power_off, first, second, *_ = steps(make_drain_world(), "restore-node", "node=pve02")

    assert re.search("local-lvm.*local-zfs.*erases", first.prose[0])
    assert power_off.human.startswith("Power the old server")
    assert second.human.startswith("Install Proxmox VE")


@pytest.mark.parametrize("settings", [(), ("backup=pve02.tar.gz.enc",)])
def test_restore_node_runbook_replaces_the_manual_steps_only_if_a_backup_file_is_given(
    settings: tuple[str, ...],
) -> None:
    shown = repr(steps(make_drain_world(), "restore-node", "node=pve02", *settings))

    assert ("pve02.tar.gz.enc" in shown, "systemctl mask" in shown) == (bool(settings), not settings)


def test_restore_node_runbook_restores_the_bridges_before_the_node_rejoins_and_then_its_ceph_daemons() -> None:
    lines = actions(make_ceph_world(), "restore-node", on_paper=True)

    assert_order(lines, "/etc/network/interfaces", "ifreload -a", "zpool import", "systemctl start corosync")
    assert_order(lines, "systemctl mask", "systemctl start corosync", "pvesm list", "manager_status", "unmask")
    assert_order(lines, "pveceph install", "ceph-volume lvm activate --all", "pveceph mon create", "pveceph mgr create")
    assert not [line for line in lines if "osd create" in line]


@pytest.mark.parametrize(
    ("replies", "restored"), [("echo 0", True), ('case "$5" in *.1) echo 0 ;; *) echo 1 ;; esac', False)]
)
def test_restore_node_runbook_restores_the_pmxcfs_database_only_if_no_other_node_responds(
    tmp_path: Path, replies: str, *, restored: bool
) -> None:
    page = printed_steps(make_drain_world(), "restore-node", "node=pve02")
    (step,) = (step for step in page if "install -m" in repr(step.native))

    result = run(step.when[0].test.line, tmp_path, ping=f'echo "1 packets transmitted, $({replies}\n) received"')

    assert (result.returncode == 0) is restored


@pytest.mark.parametrize(("version", "command"), [("9.2.1", "crm-command arm-ha"), ("8.4.1", "systemctl start")])
def test_nodes_rebooted_runbook_arms_ha_only_if_all_corosync_links_are_connected(version: str, command: str) -> None:
    world = make_drain_world()
    world.add("vm:100", "pve01")
    for node in world.nodes.values():
        node.version = version

    (step,) = (step for step in steps(world, "nodes-rebooted") if command in repr(step.native))

    assert [check.test.node for check in step.before if "links" in check.words] == ["pve01", "pve02", "pve03"]


@pytest.mark.slow
@pytest.mark.parametrize(("name", "arrival"), [("lost-node", "power it on"), ("replace-node", "pvecm add")])
def test_runbooks_disable_ha_auto_rebalancing_while_a_repaired_or_replaced_node_rejoins(
    tmp_path: Path, name: str, arrival: str
) -> None:
    world = with_a_replicated_guest(ha=True)
    settings = write(tmp_path / "etc/pve/datacenter.cfg", "crs: ha=static,ha-auto-rebalance=1\n")
    off, on = (step for step in steps(world, name, "node=pve02") if "rebalance" in repr(step.native))

    for step, value in ((off, 0), (on, 1)):
        assert run(step.when[0].test.line, tmp_path).returncode == 0
        run(step.native[0].line, tmp_path)
        assert settings.read_text() == f"crs: ha=static,ha-auto-rebalance={value}\n"
    assert_order(actions(world, name), off.native[0].line, arrival, on.native[0].line)


@pytest.mark.parametrize(("expected", "disarmed"), [(1, True), (3, False)])
def test_replace_node_runbook_disarms_ha_if_expected_votes_were_lowered_to_force_quorum(
    tmp_path: Path, expected: int, *, disarmed: bool
) -> None:
    world = with_a_replicated_guest(ha=True)
    (step,) = (step for step in steps(world, "replace-node", "node=pve02") if step.title.startswith("Disarm HA"))

    result = run(step.when[0].test.line, tmp_path, corosync_quorumtool=f"echo 'Expected votes: {expected}\nQdevice'")

    assert (result.returncode == 0) is disarmed


@pytest.mark.parametrize(("state", "may_boot"), [("SYNCING", False), ("ssh: Connection timed out", True)])
def test_lost_node_runbook_waits_for_a_running_replication_before_the_power_on(
    tmp_path: Path, state: str, *, may_boot: bool
) -> None:
    shown = steps(with_a_replicated_guest(ha=True), "lost-node", "node=pve02")
    wait, repair = (step for step in shown if "SYNCING" in repr(step.after) or "power it on" in step.human)
    test = wait.after[0].test

    result = run(test.line, tmp_path, pvesr=f"echo JobID; echo '200-0 No local/pve02 - - - 0 {state}'")

    assert (test.node, bool(repair.human), result.returncode == 0) == ("pve03", True, may_boot)
