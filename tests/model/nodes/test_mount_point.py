"""Files in the directory /etc/pve keep pmxcfs from starting. The messages are those of libfuse 2 and pmxcfs."""

from __future__ import annotations

from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import SERVICE_SECTIONS
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World

JOURNAL = f"""\
unit pve-cluster
{NOW:.6f} pve02 systemd[1]: Starting pve-cluster.service...
{NOW:.6f} pve02 pmxcfs[812]: fuse: mountpoint is not empty
{NOW:.6f} pve02 pmxcfs[812]: [main] crit: fuse_mount error: File exists
{NOW:.6f} pve02 systemd[1]: pve-cluster.service: Failed with result 'exit-code'.
"""


def test_status_advises_moving_the_files_that_block_the_mount_point() -> None:
    world = World()
    world["pve02"].pmxcfs = "stopped"
    world["pve02"].overrides["unit-journals"] = (0, JOURNAL, "")

    (finding,) = status_report(world.facts(*SERVICE_SECTIONS)).findings

    (command,) = finding.commands
    assert finding.message.endswith("the directory /etc/pve contains files, so it cannot be mounted")
    assert "journal of pve-cluster: fuse: mountpoint is not empty" in finding.evidence
    assert command.startswith("mountpoint -q /etc/pve || mv ")
    assert command.endswith("systemctl start pve-cluster")
