"""Tests for pvefleet.pyz on a node's console with the node's own python3, on healthy and on degraded clusters."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from pvefleet.features.agent import single_file
from pvefleet.features.recovery.backup.encryption import DECRYPT
from tests.support.console import run_on_console
from tests.support.corosync_lab import sh
from tests.support.labs import mark_lab_for_replacement, shared_lab
from tests.support.scenarios.lab_maintenance import running_lab_guests
from tests.support.waiting import poll_until, wait_until
from tests.system.conftest import FIRST_BLOCK, CommandResult, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

FILE, NODE = "/root/pvefleet.pyz", "pve03"
build_bundle = cache(single_file.build_from_running_program)
Console = Callable[..., CommandResult]


@pytest.fixture
def console(operator: Operator, lab: Lab) -> Console:
    """Return a function that runs the bundle on pve03 and checks the exit code. No agent is installed there."""
    assert lab.exec(NODE, ["sh", "-c", f"cat >{FILE}"], stdin=build_bundle())[0] == 0

    def run(*arguments: str, code: int | None = 0, stdin: bytes = b"") -> CommandResult:
        result = run_on_console(lab, NODE, "python3", "-I", "-S", FILE, *arguments, stdin=stdin)
        assert code in (None, result.exit), f"{arguments}: {result.exit}\n{result.out}{result.err}"
        return result

    return run


def states(result: CommandResult) -> list[str]:
    return [row["state"] for row in result.document["nodes"]]


def wait_for_quorum_loss(console: Console) -> CommandResult:
    def status() -> CommandResult:
        return console("-t", "2", "cluster.status", "--json", code=None)

    return poll_until(status, lambda result: result.document["quorum"]["quorate"] is False, 60)


def test_bundle_status_reads_all_reachable_nodes_or_only_the_local_node_with_alone(console: Console, lab: Lab) -> None:
    assert states(console("cluster.status", "--json")) == ["online"] * 3
    alone = console("--alone", "cluster.status", "--json")
    assert (alone.document["here"], states(alone)) == (NODE, ["not-seen", "not-seen", "online"])

    lab.cut("pve01", link=0)
    assert console("cluster.status", "--json", code=None).node("pve01")["via"] == "10.78.0.1:22"

    lab.cut(NODE)
    cut_off = wait_for_quorum_loss(console)
    assert (cut_off.exit, cut_off.document["nodes_read"], cut_off.node(NODE)["via"]) == (5, 1, "local")


def test_bundle_runs_ssh_certificate_and_encryption_tasks_without_workstation_libraries(
    console: Console, lab: Lab
) -> None:
    assert console("node.ssh", "pve01", "--", "uname", "-n").out == "pve01\n"
    assert console("cluster.trust").out.count("known") >= 3
    assert console("--complete", "--", "pvefleet node.drain pve0").out.split() == list(lab.names)
    assert "no hosts.toml is needed" in console("cluster.discover", "pve01", code=2).err
    files = ("--cert", "/etc/pve/local/pve-ssl.pem", "--key", "/etc/pve/local/pve-ssl.key")
    console("cluster.cert-set", NODE, *files, "--plan")
    console("-H", "pve01", "cluster.backup", "--to", "/root/kept", "--with-secrets", stdin=b"word\n")
    assert "config.db" in sh(lab, NODE, f"cat /root/kept/*/* | {DECRYPT} -pass pass:word | tar -tz")[1]


def test_bundle_with_alone_creates_snapshots_of_local_guests_and_lists_the_run(console: Console) -> None:
    taken = console("--alone", "snapshot.create", "@all", "before", "--yes", "--json")
    assert json.loads(taken.out.splitlines()[-1])["state"] == "done"

    (run,) = json.loads(console("--alone", "run.list", "--json").out)
    assert run["procedure"] == "snapshot.create"
    console("--alone", "snapshot.delete", "@all", "before", "--yes")


def test_killed_bundle_leaves_no_ssh_processes_and_its_run_can_be_resumed(console: Console, lab: Lab) -> None:
    begin = f"python3 -IS {FILE} cluster.restart-corosync --yes --json >/root/told 2>&1 </dev/null & "
    until = "timeout 60 sh -c 'until grep -q intent /root/told; do sleep 0.2; done' && pgrep -x ssh && kill -9 $!"
    assert run_on_console(lab, NODE, "sh", "-c", begin + until).exit == 0

    assert wait_until(lambda: sh(lab, NODE, "pgrep -x ssh; ls /run | grep pvefleet-ssh")[1] == "", 10)
    console("run.resume", "--yes")


def test_bundle_refreshes_a_node_that_missed_a_corosync_conf_change(console: Console, lab: Lab) -> None:
    lab.exec(NODE, ["systemctl", "stop", "corosync"])
    newer = "cd /etc/pve && sed 's/config_version: .*/&0/' corosync.conf >newer && mv newer corosync.conf"
    assert wait_until(lambda: sh(lab, "pve01", newer)[0] == 0, 30)

    console("cluster.refresh-node", NODE, "--yes")

    assert states(console("cluster.status", "--json", code=None)) == ["online"] * 3


def test_bundle_on_the_last_node_needs_off_statements_to_force_quorum_and_fail_over(console: Console, lab: Lab) -> None:
    mark_lab_for_replacement()
    lab.kill("pve01")
    lab.kill("pve02")
    wait_for_quorum_loss(console)
    off = ("--off", "pve01=no cord", "--off", "pve02=no cord")

    # Unresponsive peers prove nothing, because the local node itself may be disconnected.
    console("-t", "2", "cluster.expected", "1", "--plan", code=3)
    for change in (("cluster.expected", "1"), ("guest.failover", "pve02", "--guests", "101", "--start", "all")):
        text = console("-t", "2", *change, *off, "--plan", "--json").document["confirmation"]
        console("-t", "2", *change, *off, "--confirm", text)

    assert sh(lab, NODE, "qm status 101")[1].strip() == "status: running"


def test_bundle_rejects_off_statements_about_nodes_that_still_respond(console: Console, lab: Lab) -> None:
    for name in ("pve01", "pve02"):
        lab.exec(name, ["systemctl", "stop", "corosync"])
    wait_for_quorum_loss(console)

    refused = console("--alone", "cluster.expected", "1", "--off", "pve01=so", "--off", "pve02=so", "--plan", code=3)

    assert "shows signs of life" in " ".join(refused.out.split())


def test_bundle_resets_a_disconnected_node_to_standalone_from_its_console(console: Console, lab: Lab) -> None:
    mark_lab_for_replacement()
    console("cluster.reset", NODE, "--plan", code=3)
    sh(lab, NODE, "pct stop 102; pct stop 105")
    lab.cut(NODE)
    wait_for_quorum_loss(console)
    risks = ("--accept", "SEP-E-0009=the others have them", "--accept", "SEP-W-0005=they stay here")

    done = console("--alone", "cluster.reset", NODE, *risks, "--confirm", f"reset {NODE}")

    assert "cluster.remove" in done.out
    assert sh(lab, NODE, "ls /etc/pve/nodes; test -e /etc/corosync/corosync.conf")[0] == 1


def test_bundle_drains_its_own_node_and_leaves_the_reboot_to_a_workstation(
    console: Console, operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = running_lab_guests(lab)
    console("node.shutdown", NODE, "--plan", code=3)
    console("cluster.remove", NODE, "--plan", code=2)

    assert "run.resume" in console("node.reboot", NODE, "--yes", code=20).out
    assert NODE not in running_lab_guests(lab).values()
    operator.change(tmp_path, "run.resume")

    assert running_lab_guests(lab) == before


def test_bundle_with_a_hosts_toml_creates_a_cluster_and_joins_a_second_node(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("blank"), nodes=2, blank=True, block=free_block(FIRST_BLOCK), tied=True)

    lab = shared_lab("console-blank", start)
    lab.exec("pve01", ["sh", "-c", f"cat >{FILE}"], stdin=build_bundle())
    key = lab.exec("pve01", ["cat", "/root/.ssh/id_rsa.pub"])[1]
    lab.exec("pve02", ["tee", "-a", "/root/.ssh/authorized_keys"], stdin=key)
    assert states(run_on_console(lab, "pve01", "python3", FILE, "cluster.status", "--json")) == ["not-clustered"]
    listed = "".join(
        f'[clusters.new.nodes.{member.name}]\naddress = "{member.address(0)}"\n' for member in lab.spec.members
    )
    lab.exec("pve01", ["sh", "-c", "mkdir /etc/pvefleet && cat >/etc/pvefleet/hosts.toml"], stdin=listed.encode())

    for arguments in (("cluster.trust",), ("cluster.create", "new", "pve01"), ("cluster.join", "pve02")):
        result = run_on_console(lab, "pve01", "python3", FILE, *arguments, "--yes")
        assert result.exit == 0, result.out + result.err

    assert states(run_on_console(lab, "pve01", "python3", FILE, "cluster.status", "--json")) == ["online"] * 2
