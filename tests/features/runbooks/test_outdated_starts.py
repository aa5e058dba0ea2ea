"""A runbook step that gives a node quorum with native commands first checks the starts that this releases."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from pvefleet.core.findings.quorum import STARTALL_WORKER
from pvefleet.features.runbooks.conditions import Conditions
from pvefleet.features.runbooks.grammar import parse_runbook
from pvefleet.features.runbooks.values import NodeValue
from tests.support.waiting import HANG_TIMEOUT_SECONDS

DIRECTORY = Path(__file__).parents[3] / "runbooks"
GIVES_QUORUM = re.compile(
    r"(?m)^\{\{ (\w+) }}# .*(pvecm expected|quorumtool -e|pmxcfs -l|systemctl (re)?start [^;&]*(corosync|pve-cluster))"
)
DISCARDS_DATABASE = re.compile(r"(mv .*|test ! -e \S*)config\.db")
"""The node then has no outdated guest configuration."""


@pytest.mark.slow
def test_every_runbook_step_that_gives_quorum_natively_checks_the_waiting_starts() -> None:
    files = [file for file in sorted(DIRECTORY.glob("*.md")) if not file.name.endswith(".fr.md")]
    checked, unchecked = [], []
    for file in files:
        for step in parse_runbook(file.read_text(), name=file.stem, language="en", file=file.name).steps:
            if (command := GIVES_QUORUM.search(step.native.text)) and not DISCARDS_DATABASE.search(step.native.text):
                has_check = any(f"no_outdated_start({command[1]})" in condition.text for condition in step.before)
                # pvefleet cannot test a node on whose console the operator has to type.
                if step.human.text:
                    has_check = f"# ! pgrep -af {STARTALL_WORKER}" in step.native.text[: command.start()]
                (checked if has_check else unchecked).append((file.stem, step.title.text))

    assert len(checked) > 8
    assert unchecked == []


@pytest.mark.parametrize(
    ("task", "configs", "is_met"),
    [
        ("ended", {110: "onboot: 1\n"}, True),
        ("queued", {110: "onboot: 1\n"}, False),
        ("waiting", {100: "onboot: 1\n", 110: "onboot: 0\n"}, True),
        ("waiting", {}, True),
        ("waiting", {100: "onboot: 1\n", 1100: "onboot: 1\n"}, False),
        ("waiting", None, False),
    ],
    ids=["no task", "queued", "own guest", "no guests", "guest of another node", "pmxcfs is down"],
)
def test_no_outdated_start_fails_only_if_a_task_waits_and_may_start_another_nodes_guest(
    tmp_path: Path, task: str, configs: dict[int, str] | None, is_met: bool
) -> None:
    node = NodeValue("pve03", "pve03", guests=[SimpleNamespace(id="100")])
    (condition,) = Conditions(str).no_outdated_start(node)
    if configs is not None:
        (directory := tmp_path / "local/qemu-server").mkdir(parents=True)
        for vmid, text in configs.items():
            (directory / f"{vmid}.conf").write_text(text)
    programs = f"pgrep() {{ [ {task} = waiting ]; }}; systemctl() {{ [ {task} = ended ]; }}"
    script = f"{programs}; {condition.test.line.replace('/etc/pve', str(tmp_path))}"

    result = subprocess.run(["sh", "-c", script], capture_output=True, timeout=HANG_TIMEOUT_SECONDS, check=False)

    assert (result.returncode == 0) is is_met
