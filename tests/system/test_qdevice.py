"""A QDevice by ``fab`` alone, with a real QNetd server: each test goes on where the one before it has ended."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.holding import Shell
from tests.support.changing import Changing
from tests.support.labs import shared
from tests.system.conftest import FIRST_BLOCK, Operator

pytestmark = [pytest.mark.lab, pytest.mark.chained, pytest.mark.timeout(240)]


@pytest.fixture(scope="module")
def four(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """Four nodes, and a machine beside them."""

    def start() -> Lab:
        folder = tmp_path_factory.mktemp("four")
        return Lab.up(folder, nodes=4, guests=0, block=free_block(FIRST_BLOCK), ha=False, tied=True)

    return shared("four", start)


@pytest.fixture
def somebody(four: Lab) -> Operator:
    return Operator(four.hosts_toml)


def changed(operator: Operator, folder: Path, *argv: str) -> dict[str, str]:
    """Change something to the end; what became of each step."""
    ran = operator.fab(*argv, "--yes", "--json", PVEFLEET_STATE=str(folder))
    assert ran.exit == 0, (ran.out, ran.err)
    report: dict[str, Any] = json.loads(ran.out.splitlines()[-1])
    return {step["id"]: step["phase"] for step in report["steps"]}


def test_a_server_that_no_node_can_log_in_to_is_refused(four: Lab, somebody: Operator) -> None:
    address = four.qnetd()

    ran = somebody.fab("cluster.qdevice-setup", address, "--plan", "--json")

    assert ran.exit == 3
    assert ran.findings == [("QNT-E-0005", address)]


@pytest.mark.story("cluster.qdevice-setup")
def test_after_a_setup_that_broke_off_one_is_killed_and_resumed(four: Lab, somebody: Operator, tmp_path: Path) -> None:
    shell, address = Shell(four), four.qnetd()
    trust = ("-H", "pve02", "cluster.trust", "--qnetd", address, "--json")
    for answer, exit_code, states in (("", 3, ["declined"]), ("--yes", 0, ["added", "added"]), ("", 0, ["known"] * 2)):
        ran = somebody.fab(*trust, *filter(None, (answer,)))
        assert (ran.exit, [row["state"] for row in ran.document["nodes"]]) == (exit_code, states)
    four.uninstall("pve01", "corosync-qdevice")
    assert shell.run("pve02", f"pvecm qdevice setup {address}")[0] != 0
    assert somebody.fab("cluster.qdevice-setup", address, "--plan", "--json").findings == [
        ("QNT-E-0004", "pve01"),
        *(("QNT-W-0012", name) for name in four.names),
    ]
    four.install("pve01", "corosync-qdevice")

    running = Changing(somebody.hosts, tmp_path / "one", "cluster.qdevice-setup", address, "--yes")
    run = running.until_waiting("qdevice/setup")["run"]
    running.kill()
    steps = changed(somebody, tmp_path / "two", "run.resume", run)

    assert steps == {"qdevice/clean": "done", "qdevice/setup": "done"}
    seen = somebody.fab("cluster.qdevice-status", "--json")
    assert (seen.exit, seen.findings) == (0, [])
    assert [(row["state"], row["votes"], row["reaches"]) for row in seen.document["nodes"]] == [
        ("Connected", True, True)
    ] * 4
    assert seen.document["server"]["clusters"] == ["lab"]


def test_it_votes_again_once_corosync_was_restarted(four: Lab, somebody: Operator, tmp_path: Path) -> None:
    """Its daemon ends with corosync: the node is done when it is connected again."""
    assert changed(somebody, tmp_path, "-H", "pve02", "cluster.restart-corosync") == {"restart/pve02": "done"}
    assert somebody.fab("cluster.qdevice-status").exit == 0


@pytest.mark.story("cluster.qdevice-remove")
def test_it_is_removed_and_the_service_that_nobody_uses_any_more_with_it(
    four: Lab, somebody: Operator, tmp_path: Path
) -> None:
    shell = Shell(four)

    steps = changed(somebody, tmp_path, "cluster.qdevice-remove", "--purge-host")

    assert steps == {"qdevice/remove": "done", "qdevice/purge": "done"}
    assert shell.out("pve01", "corosync-quorumtool -s | grep Expected").split() == ["Expected", "votes:", "4"]
    assert not shell.ok("qnetd", "command -v corosync-qnetd")


@pytest.mark.timeout(600)
def test_it_makes_way_for_nodes_that_join_and_is_set_up_again(
    tmp_path_factory: pytest.TempPathFactory, tmp_path: Path
) -> None:
    """Two nodes and a QDevice become four and a QDevice: votes 3, 2, 3, 4, 5. Twice a join has broken off before."""

    def start() -> Lab:
        folder = tmp_path_factory.mktemp("two")
        return Lab.up(folder, nodes=4, guests=0, block=free_block(FIRST_BLOCK), blank=True, tied=True)

    lab = shared("two-that-grow", start)
    operator, shell, address = Operator(lab.hosts_toml), Shell(lab), lab.qnetd()
    key = shell.out("pve01", "cat /root/.ssh/id_rsa.pub").strip()
    shell.out("qnetd", f"echo '{key}' >>/root/.ssh/authorized_keys")
    shell.out("pve01", f"ssh-keyscan -t ed25519 {address} >>/root/.ssh/known_hosts")
    answers = tmp_path / "answers.toml"
    answers.write_text(f'nodes = ["pve01", "pve02"]\nfirst = "pve01"\nqdevice = "{address}"\n')
    code, _, err = Changing(operator.hosts, tmp_path, "cluster.wizard", "--answers", str(answers), "--yes").end()
    assert code == 0, err
    joining = ("-H", "pve03,pve04", "cluster.join")
    breaks_off = "pvecm addnode pve03 --apiversion 1 --link0 10.77.0.3 --link1 10.78.0.3"

    shell.out("pve01", breaks_off)
    assert changed(operator, tmp_path, "cluster.remove", "pve03", "--confirm", "remove pve03")["tidy"] == "done"
    assert operator.fab("cluster.qdevice-status").exit == 0, "it is for two nodes, and stays"
    shell.out("pve01", breaks_off)
    refused = operator.fab(*joining, "--plan", "--json", PVEFLEET_STATE=str(tmp_path))
    code, lines, err = Changing(operator.hosts, tmp_path, *joining, "--redo-qdevice", "--yes").end()

    assert (refused.exit, refused.document["refusals"]) == (3, ["PFL-E-0021:lab"])
    assert code == 0, (err, lines[-1:])
    assert "Total votes:      5" in shell.out("pve04", "corosync-quorumtool -s")
    assert operator.fab("cluster.qdevice-status").exit == 0
    again = operator.fab("cluster.wizard", "--answers", str(answers), "--yes")
    assert (again.exit, "There is nothing to do" in again.out) == (0, True), again.err
