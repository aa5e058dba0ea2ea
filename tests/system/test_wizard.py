"""Tests that build a cluster with cluster.wizard, from an answers file and in a French dialogue."""

from __future__ import annotations

import os
import pty
import select
import subprocess
import sys
import time
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.captures import Shell
from tests.support.fab_process import FabProcess
from tests.support.labs import shared_lab
from tests.system.conftest import FIRST_BLOCK, ROOT, Operator

pytestmark = [pytest.mark.lab, pytest.mark.chained, pytest.mark.timeout(240)]


@pytest.fixture(scope="module")
def blank(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """Four standalone nodes."""

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("blank"), nodes=4, block=free_block(FIRST_BLOCK), blank=True, tied=True)

    return shared_lab("wizard", start)


def converse(
    operator: Operator, directory: Path, answers: dict[str, str], *argv: str, seconds: float = 180
) -> tuple[int, str]:
    """Run ``fab`` on a terminal and type each answer when its question appears. Return the exit code and the output."""
    controller, terminal = pty.openpty()
    environment = os.environ | {"PVEFLEET_HOSTS": str(operator.hosts), "PVEFLEET_STATE": str(directory), "TERM": "dumb"}
    tool = Path(sys.executable).with_name("fab")
    running = subprocess.Popen(
        [tool, *argv], cwd=ROOT, env=environment, stdin=terminal, stdout=terminal, stderr=terminal
    )
    os.close(terminal)
    shown, open_questions, end = "", dict(answers), time.monotonic() + seconds
    try:
        while time.monotonic() < end:
            if not select.select([controller], [], [], 1)[0]:
                continue
            try:
                shown += os.read(controller, 65536).decode(errors="replace")
            except OSError:
                break
            for question in [prompt for prompt in open_questions if prompt in shown]:
                os.write(controller, f"{open_questions.pop(question)}\n".encode())
    finally:
        os.close(controller)
        running.kill() if time.monotonic() >= end else None
    return running.wait(timeout=10), shown


def run_change(operator: Operator, state: Path, *argv: str) -> None:
    """Run a change, and assert that it succeeds."""
    code, lines, err = FabProcess(operator.hosts, state, *argv).end()
    assert code == 0, (err, lines[-1:])


def test_cluster_wizard_plan_from_an_answers_file_lists_commands_and_changes_nothing(
    blank: Lab, tmp_path: Path
) -> None:
    answers = tmp_path / "answers.toml"
    answers.write_text('nodes = ["pve01", "pve02"]\nfirst = "pve01"\n')

    result = Operator(blank.hosts_toml).fab("cluster.wizard", "--answers", str(answers), "--plan", "--json")

    assert result.exit == 0, result.err
    commands = [entry["stage"]["command"] for entry in result.document["stages"]]
    assert commands == ["fab -H pve01 cluster.create lab", "fab -H pve02 cluster.join"]
    assert all(point["well"] for point in result.document["checklist"])
    assert blank.exec("pve01", ["test", "-e", "/etc/pve/corosync.conf"])[0] != 0


def test_cluster_wizard_refuses_a_qdevice_on_a_node_before_any_change(blank: Lab, tmp_path: Path) -> None:
    answers = tmp_path / "answers.toml"
    answers.write_text('nodes = ["pve01", "pve02"]\nfirst = "pve01"\nqdevice = "10.77.0.3"\n')

    result = Operator(blank.hosts_toml).fab("cluster.wizard", "--answers", str(answers), "--yes", "--json")

    assert result.exit == 3, result.err
    assert ("QNT-E-0008", "10.77.0.3") in result.findings
    assert blank.exec("pve01", ["test", "-e", "/etc/pve/corosync.conf"])[0] != 0


def test_cluster_wizard_creates_a_three_node_cluster_in_a_french_dialogue(blank: Lab, tmp_path: Path) -> None:
    operator = Operator(blank.hosts_toml)
    answers = {"Quels nœuds": "pve01,pve02,pve03", "Sur quel nœud faut-il créer": ""}
    answers |= {"Combien de liens": "", "Saisissez vos corrections": "", "Exécuter ces commandes ?": "oui"}

    code, shown = converse(operator, tmp_path, answers, "cluster.wizard", "--language", "fr")

    assert code == 0, shown
    assert "[x] aucun nœud ne conserve la configuration d'un autre cluster" in shown
    assert operator.status().document["quorum"]["total"] == 3

    file = tmp_path / "answers.toml"
    file.write_text('nodes = ["pve01", "pve02", "pve03"]\n')
    again = operator.fab("cluster.wizard", "--answers", str(file), PVEFLEET_STATE=str(tmp_path))
    assert (again.exit, "There is nothing to do" in again.out) == (0, True), again.err


@pytest.mark.timeout(900)
def test_cluster_wizard_adds_a_node_and_a_qdevice_and_the_cluster_shrinks_to_one_node(
    blank: Lab, tmp_path: Path
) -> None:
    """This test depends on the previous one, which created the three-node cluster. It uses only ``fab``."""
    operator, shell = Operator(blank.hosts_toml), Shell(blank)
    address = blank.qnetd()
    trusted = operator.fab("-H", "pve01", "cluster.trust", "--qnetd", address, "--yes")
    assert trusted.exit == 0, trusted.err
    answers = tmp_path / "answers.toml"
    answers.write_text(f'nodes = ["pve01", "pve02", "pve03", "pve04"]\nqdevice = "{address}"\n')

    run_change(operator, tmp_path, "cluster.wizard", "--answers", str(answers), "--yes")

    assert operator.status().document["quorum"]["total"] == 5
    run_change(operator, tmp_path, "cluster.qdevice-remove", "--yes")
    for name in ("pve04", "pve03", "pve02"):
        run_change(operator, tmp_path, "cluster.remove", name, "--confirm", f"remove {name}")
    assert shell.out("pve01", "ls /etc/pve/nodes") == "pve01\n"
    assert "Total votes:      1" in shell.out("pve01", "corosync-quorumtool -s")
