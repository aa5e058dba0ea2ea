"""Full storages, root disks and backup servers."""

from __future__ import annotations

from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from tests.support.in_memory.state.default_usage import GIB, root_disk, statistics
from tests.support.in_memory.world import World


def test_a_pool_full_of_snapshots_is_named_with_its_guests() -> None:
    world = World()
    world.vm(200, "pve01", "scsi0: local-zfs:vm-200-disk-0\n", status="running")
    world["pve01"].overrides["statistics"] = statistics(world["pve01"], {"local-zfs": (900 * GIB, 900 * GIB)})
    (finding,) = status_report(world.facts(*STATUS_SECTIONS, GUEST_CONFIGS)).findings
    assert finding.message == "pve01: storage local-zfs is 100% full"
    assert finding.evidence == ("guests at risk: 200 (storage local-zfs)",)


def test_a_full_root_pool_is_named_while_pvestatd_publishes_nothing() -> None:
    world = World()
    world["pve01"].overrides |= {"root-disk": root_disk(total=9 * GIB, free=0), "statistics": (0, "", "")}
    (finding,) = status_report(world.facts(*STATUS_SECTIONS, GUEST_CONFIGS)).findings
    assert finding.message == "pve01: the root disk has only 0 B free (100% full)"


def test_status_reports_a_full_backup_server_datastore() -> None:
    """File systems that a failed backup has left frozen in a VM are not detected."""
    world = World()
    for node in world.nodes.values():
        node.overrides["replication-storages"] = (0, "pbs: backups\n\tserver 192.0.2.9\n\tdatastore main\n", "")
    world["pve02"].overrides["statistics"] = statistics(world["pve02"], {"backups": (900 * GIB, 899 * GIB)})
    (finding,) = status_report(world.facts(*STATUS_SECTIONS, GUEST_CONFIGS)).findings
    assert finding.message == "pve02: storage backups is 100% full"
