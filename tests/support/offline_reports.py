"""Reports on a saved configuration, and what they show for the healthy /etc/pve of :mod:`tests.support.etc_pve`."""

from __future__ import annotations

import subprocess
from pathlib import Path

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.on_node import recorded_fleet
from pvefleet.core.report import ClusterReport
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.transport.environment import current_environment

NOT_CHECKED = "OUT-W-0003"
RECOVERIES = [(100, "ha", "pve03"), (101, "ha", "pve03"), (102, "failover", "pve02"), (103, "backup", "")]


def shell(command: str, directory: Path) -> None:
    subprocess.run(["sh", "-ec", command], cwd=directory, check=True)


def fleet_of(path: Path) -> Fleet:
    return recorded_fleet(current_environment(), {"offline": str(path)})


def check(path: Path, *only: str) -> ClusterReport:
    return check_report(fleet_of(path).facts(*checked_sections()), only=only)


def codes(report: ClusterReport) -> list[str]:
    return [finding.code for finding in report.findings]
