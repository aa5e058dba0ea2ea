"""Checks for offline storages. Full disks and hung mounts are among the findings of ``cluster.status``."""

from __future__ import annotations

from pvefleet.diagnosis.host_health.hung_mounts import offline_storage_findings, suspected_storage_findings
from pvefleet.facts.mounts import MOUNTS
from pvefleet.facts.room import ROOM
from pvefleet.facts.usage import ROOT_DISK
from pvefleet.status.health_check import HealthCheck

CHECKS = (
    HealthCheck(offline_storage_findings, reads=(ROOM,)),
    HealthCheck(suspected_storage_findings, reads=(ROOT_DISK, MOUNTS), optional=(ROOM,), area="STO"),
)
