"""The checks of disks, pools and SAN paths. The state of ZFS pools is part of ``cluster.status``."""

from __future__ import annotations

from pvefleet.diagnosis.host_health.disks import disk_findings
from pvefleet.diagnosis.host_health.guests_at_risk import SECTIONS
from pvefleet.diagnosis.host_health.raid_arrays import raid_findings
from pvefleet.diagnosis.host_health.san_paths import path_findings
from pvefleet.diagnosis.host_health.thin_pools import thin_pool_findings
from pvefleet.diagnosis.host_health.zfs_pools import pool_error_findings
from pvefleet.facts.device_mapper import ISCSI_SESSIONS, MAPPED_DEVICES
from pvefleet.facts.disks import DISKS
from pvefleet.facts.raid_arrays import RAID_ARRAYS
from pvefleet.facts.zfs_pools import POOL_ERRORS, POOL_STATES
from pvefleet.status.health_check import HealthCheck

CHECKS = (
    # POOL_STATES is listed so that "--only DSK" reports when the states could not be read.
    HealthCheck(pool_error_findings, reads=(POOL_STATES, POOL_ERRORS), optional=SECTIONS, area="DSK"),
    HealthCheck(raid_findings, reads=(RAID_ARRAYS, MAPPED_DEVICES), optional=SECTIONS, area="DSK"),
    HealthCheck(disk_findings, reads=(DISKS, RAID_ARRAYS), optional=(*SECTIONS, POOL_STATES), area="DSK"),
    HealthCheck(thin_pool_findings, reads=(MAPPED_DEVICES,), optional=SECTIONS, area="DSK"),
    HealthCheck(path_findings, reads=(MAPPED_DEVICES, ISCSI_SESSIONS), optional=SECTIONS, area="DSK"),
)
