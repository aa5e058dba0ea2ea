"""Replay the status of Proxmox VE 9.2 with OpenZFS 2.3 after an HA recovery.

pve03 lost its power while pvesr was sending the disk of VM 100, and HA started the VM on pve01. The recording is
unchanged, except that the mount of the lab's cache was removed.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

from pvefleet.cli.on_node import replay_fleet
from pvefleet.features.status.command import cluster_status
from pvefleet.transport.environment import current_environment

RECORDING = Path(__file__).parents[2] / "fixtures/pve-9.2/recordings/ha-recovery.tar.gz"


def test_status_reports_the_pending_import_and_the_unreplicated_data(tmp_path: Path) -> None:
    subprocess.run(["tar", "-C", tmp_path, "-xf", RECORDING], check=True)

    report = cluster_status(replay_fleet(current_environment(), tmp_path / "recording"))

    assert [finding.code for finding in report.findings] == ["NOD-E-0001", "GST-E-0048", "REP-W-0027"]
    first_command = next(step for step in report.findings[0].advice if step.command)
    assert first_command.arguments == ("replication.disable", "100-0")
