"""Tests for the QDevice tasks with a real QNetd server. Each test starts where the previous one ended."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.captures import Shell
from tests.support.fab_process import FabProcess
from tests.support.labs import shared_lab
from tests.system.conftest import FIRST_BLOCK, Operator

pytestmark = [pytest.mark.lab, pytest.mark.chained, pytest.mark.timeout(240)]


@pytest.fixture(scope="module")
def four_nodes(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A cluster of four nodes. The tests add a QNetd host to it."""

    def start() -> Lab:
        directory = tmp_path_factory.mktemp("four")
        return Lab.up(directory, nodes=4, guests=0, block=free_block(FIRST_BLOCK), ha=False, tied=True)

    return shared_lab("four", start)


@pytest.fixture
def qdevice_operator(four_nodes: Lab) -> Operator:
    return Operator(four_nodes.hosts_toml)


def run_change(operator: Operator, directory: Path, *argv: str) -> dict[str, str]:
    """Run a change, assert that it succeeds, and return the phase of each step."""
    result = operator.fab(*argv, "--yes", "--json", PVEFLEET_STATE=str(directory))
    assert result.exit == 0, (result.out, result.err)
    report: dict[str, Any] = json.loads(result.out.splitlines()[-1])
    return {step["id"]: step["phase"] for step in report["steps"]}


def test_qdevice_setup_is_refused_when_no_node_can_log_in_to_the_qnetd_server(
    four_nodes: Lab, qdevice_operator: Operator
) -> None:
    address = four_nodes.qnetd()

    result = qdevice_operator.fab("cluster.qdevice-setup", address, "--plan", "--json")

    assert result.exit == 3
    assert result.findings == [("QNT-E-0005", address)]


@pytest.mark.story("cluster.qdevice-setup")
def test_qdevice_setup_cleans_up_a_failed_attempt_and_resumes_after_a_kill(
    four_nodes: Lab, qdevice_operator: Operator, tmp_path: Path
) -> None:
    shell, address = Shell(four_nodes), four_nodes.qnetd()
    trust = ("-H", "pve02", "cluster.trust", "--qnetd", address, "--json")
    for answer, exit_code, states in (("", 3, ["declined"]), ("--yes", 0, ["added", "added"]), ("", 0, ["known"] * 2)):
        result = qdevice_operator.fab(*trust, *filter(None, (answer,)))
        assert (result.exit, [row["state"] for row in result.document["nodes"]]) == (exit_code, states)
    four_nodes.uninstall("pve01", "corosync-qdevice")
    assert shell.run("pve02", f"pvecm qdevice setup {address}")[0] != 0
    assert qdevice_operator.fab("cluster.qdevice-setup", address, "--plan", "--json").findings == [
        ("QNT-E-0004", "pve01"),
        *(("QNT-W-0012", name) for name in four_nodes.names),
    ]
    four_nodes.install("pve01", "corosync-qdevice")
    # The run reports a wait only if pvecm outlasts the five seconds for which the run watches the task on the node.
    for name in four_nodes.names:
        assert shell.ok(name, """echo '{"qdevice-setup": 10}' >/etc/pvelab/durations.json""")

    running = FabProcess(qdevice_operator.hosts, tmp_path / "one", "cluster.qdevice-setup", address, "--yes")
    run = running.until_waiting("qdevice/setup")["run"]
    running.kill()
    for name in four_nodes.names:
        assert shell.ok(name, "rm /etc/pvelab/durations.json")
    steps = run_change(qdevice_operator, tmp_path / "two", "run.resume", run)

    assert steps == {"qdevice/clean": "done", "qdevice/setup": "done"}
    status = qdevice_operator.fab("cluster.qdevice-status", "--json")
    assert (status.exit, status.findings) == (0, [])
    assert [(row["state"], row["votes"], row["reaches"]) for row in status.document["nodes"]] == [
        ("Connected", True, True)
    ] * 4
    assert status.document["server"]["clusters"] == ["lab"]


def test_qdevice_votes_again_after_corosync_is_restarted_on_a_node(
    four_nodes: Lab, qdevice_operator: Operator, tmp_path: Path
) -> None:
    """corosync-qdevice stops with corosync, so the step is done only when it has reconnected."""
    assert run_change(qdevice_operator, tmp_path, "-H", "pve02", "cluster.restart-corosync") == {
        "restart/pve02": "done"
    }
    assert qdevice_operator.fab("cluster.qdevice-status").exit == 0


@pytest.mark.story("cluster.qdevice-remove")
def test_qdevice_remove_with_purge_host_also_uninstalls_the_unused_qnetd(
    four_nodes: Lab, qdevice_operator: Operator, tmp_path: Path
) -> None:
    shell = Shell(four_nodes)

    steps = run_change(qdevice_operator, tmp_path, "cluster.qdevice-remove", "--purge-host")

    assert steps == {"qdevice/remove": "done", "qdevice/purge": "done"}
    assert shell.out("pve01", "corosync-quorumtool -s | grep Expected").split() == ["Expected", "votes:", "4"]
    assert not shell.ok("qnetd", "command -v corosync-qnetd")


@pytest.mark.timeout(600)
def test_join_with_redo_qdevice_removes_the_qdevice_and_sets_it_up_again(
    tmp_path_factory: pytest.TempPathFactory, tmp_path: Path
) -> None:
    """Two nodes with a QDevice grow to four. The total votes are 3, 2, 3, 4 and 5. Two interrupted joins come first."""

    def start() -> Lab:
        directory = tmp_path_factory.mktemp("two")
        return Lab.up(directory, nodes=4, guests=0, block=free_block(FIRST_BLOCK), blank=True, tied=True)

    lab = shared_lab("two-that-grow", start)
    operator, shell, address = Operator(lab.hosts_toml), Shell(lab), lab.qnetd()
    key = shell.out("pve01", "cat /root/.ssh/id_rsa.pub").strip()
    shell.out("qnetd", f"echo '{key}' >>/root/.ssh/authorized_keys")
    shell.out("pve01", f"ssh-keyscan -t ed25519 {address} >>/root/.ssh/known_hosts")
    answers = tmp_path / "answers.toml"
    answers.write_text(f'nodes = ["pve01", "pve02"]\nfirst = "pve01"\nqdevice = "{address}"\n')
    code, _, err = FabProcess(operator.hosts, tmp_path, "cluster.wizard", "--answers", str(answers), "--yes").end()
    assert code == 0, err
    joining = ("-H", "pve03,pve04", "cluster.join")
    partial_join = "pvecm addnode pve03 --apiversion 1 --link0 10.77.0.3 --link1 10.78.0.3"

    shell.out("pve01", partial_join)
    assert run_change(operator, tmp_path, "cluster.remove", "pve03", "--confirm", "remove pve03")["tidy"] == "done"
    assert operator.fab("cluster.qdevice-status").exit == 0, "it is for two nodes, and stays"
    shell.out("pve01", partial_join)
    refused = operator.fab(*joining, "--plan", "--json", PVEFLEET_STATE=str(tmp_path))
    code, lines, err = FabProcess(operator.hosts, tmp_path, *joining, "--redo-qdevice", "--yes").end()

    assert (refused.exit, refused.document["refusals"]) == (3, ["PFL-E-0021:lab"])
    assert code == 0, (err, lines[-1:])
    assert "Total votes:      5" in shell.out("pve04", "corosync-quorumtool -s")
    assert operator.fab("cluster.qdevice-status").exit == 0
    again = operator.fab("cluster.wizard", "--answers", str(answers), "--yes")
    assert (again.exit, "There is nothing to do" in again.out) == (0, True), again.err
