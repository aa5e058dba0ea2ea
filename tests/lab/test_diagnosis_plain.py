"""Test the diagnosis file that is written when a lab fails to start."""

from __future__ import annotations

import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from lab import diagnosis
from lab.errors import LabError


@dataclass
class Node:
    """A stub of a lab node, with only the members that the diagnosis uses."""

    root: Path
    state: str = "running"
    spec: Any = field(default_factory=lambda: SimpleNamespace(name="pve03"))

    def run(self, argv: list[str], *, timeout: float) -> subprocess.CompletedProcess[bytes]:
        if self.state == "off":
            raise LabError("pve03 is off")
        return subprocess.CompletedProcess(argv, 0, b"ActiveState=failed\n", b"Cannot initialize CMAP service\n")


def write_diagnosis(tmp_path: Path, node: Node) -> str:
    site: Any = SimpleNamespace(machines={"pve03": node})
    file = tmp_path / "diagnosis.txt"
    assert diagnosis.write_report(site, file) == f"the nodes' status and logs are in {file}"
    return file.read_text()


def test_lab_diagnosis_contains_the_unit_states_and_the_last_log_lines(tmp_path: Path) -> None:
    logs = tmp_path / "root/var/log/pvelab"
    logs.mkdir(parents=True)
    (logs / "corosync.log").write_text(
        "".join(f"{n}.000000 <6> corosync[4]: line {n}\n" for n in range(100, 130)), encoding="utf-8"
    )

    text = write_diagnosis(tmp_path, Node(tmp_path / "root"))

    assert "== pve03: running" in text
    assert "ActiveState=failed" in text
    assert "Cannot initialize CMAP service" in text
    assert "129.000 corosync: line 129" in text
    assert "line 117\n" not in text


def test_lab_diagnosis_reports_a_node_that_is_powered_off(tmp_path: Path) -> None:
    assert "pve03 is off" in write_diagnosis(tmp_path, Node(tmp_path / "root", state="off"))
