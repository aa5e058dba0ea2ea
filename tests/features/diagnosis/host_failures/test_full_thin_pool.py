"""A thin pool that has run out of metadata space."""

from __future__ import annotations

from pvefleet.core.program import PROGRAM
from tests.support.disk_faults import disk_findings, host_with_disks, set_thin_pool_usage


def test_full_thin_pool_metadata_is_reported_although_data_space_is_free() -> None:
    world = host_with_disks()
    set_thin_pool_usage(world, data=61, metadata=100, mode="ro")
    (finding,) = disk_findings(world)

    assert finding.message == "thin pool vm-ssd/fast-pool on pve01 has run out of metadata space"
    assert finding.evidence == ("data 61.0%, metadata 100.0%, mode ro", "guests at risk: 101 (storage thin)")
    assert finding.commands == (f"{PROGRAM} runbook.show thin-pool-full --set node=pve01 --set pool=vm-ssd/fast-pool",)
