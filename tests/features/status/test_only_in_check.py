"""``cluster.status -o wide`` names every subject that only ``cluster.check`` examines."""

from __future__ import annotations

import io

from pvefleet.cli.views.console import console
from pvefleet.features.status.check import checked_sections
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from pvefleet.features.status.view import ONLY_IN_CHECK, print_status
from tests.support.in_memory.world import World

SUBJECTS = {
    "alert-status": {"alerts"},
    "backup-jobs": {"backups"},
    "backup-keys": {"backups"},
    "backup-list": {"backups"},
    "backup-tasks": {"backups"},
    "block-devices": {"storages"},
    "ceph": {"Ceph"},
    "certificates": {"TLS"},
    "disk-ages": {"lost data"},
    "ha-recoveries": {"lost data"},
    "task-history": {"power loss"},
    "recent-errors": {"host settings"},
    "disk-health": {"SMART"},
    "transfer-networks": {"network"},
    "firewall": {"firewall"},
    "guest-configs": {"guest configs", "snapshots", "replica coverage", "failover"},
    "guest-volumes": {"storages"},
    "health": {"host settings", "network"},
    "iscsi-sessions": {"SAN"},
    "kernel-log": {"kernel"},
    "log-disk": {"storages"},
    "md-raid": {"RAID"},
    "neighbors": {"failover"},
    "network": {"network"},
    "pool-errors": {"storages"},
    "preflight": {"topology"},
    "pressure": {"kernel"},
    "rebuild": {"guest configs"},
    "recent-boot-tasks": {"power loss"},
    "room": {"failover", "storages"},
    "silent-tasks": {"stalled tasks"},
    "zfs": {"failover"},
}
"""The subjects of each section that ``cluster.status`` does not always read."""


def test_the_status_footer_lists_every_subject_that_only_cluster_check_covers() -> None:
    omitted = checked_sections().difference(STATUS_SECTIONS)

    listed = ONLY_IN_CHECK.partition(": ")[2].removesuffix(".").split(", ")

    assert set(listed) == {subject for section in omitted for subject in SUBJECTS[section.name]}


def test_wide_status_prints_the_footer() -> None:
    out = io.StringIO()

    print_status(status_report(World(3).facts()), console(out, 300, wide=True))

    assert ONLY_IN_CHECK in out.getvalue()
