"""The checks of ``diagnosis.host_health`` that ``cluster.check`` runs, with the sections that each check reads."""

from __future__ import annotations

from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.host.firewall import FIREWALL
from pvefleet.facts.host.network import NETWORK
from pvefleet.facts.host.usage import ROOT_DISK
from pvefleet.facts.storage.device_mapper import MAPPED_DEVICES
from pvefleet.features.diagnosis.host_health.disk_space import log_disk_findings
from pvefleet.features.diagnosis.host_health.disks import disk_findings
from pvefleet.features.diagnosis.host_health.firewall import firewall_findings
from pvefleet.features.diagnosis.host_health.hung_mounts import offline_storage_findings, suspected_storage_findings
from pvefleet.features.diagnosis.host_health.kernel_log import kernel_log_findings
from pvefleet.features.diagnosis.host_health.network import network_findings
from pvefleet.features.diagnosis.host_health.pressure import pressure_findings
from pvefleet.features.diagnosis.host_health.raid_arrays import raid_findings
from pvefleet.features.diagnosis.host_health.san_paths import path_findings
from pvefleet.features.diagnosis.host_health.stalled_tasks import stalled_task_findings
from pvefleet.features.diagnosis.host_health.thin_pools import thin_pool_findings
from pvefleet.features.diagnosis.host_health.zfs_pools import pool_error_findings
from pvefleet.features.diagnosis.sources.disks import DISKS
from pvefleet.features.diagnosis.sources.iscsi_sessions import ISCSI_SESSIONS
from pvefleet.features.diagnosis.sources.kernel_log import KERNEL_LOG
from pvefleet.features.diagnosis.sources.log_disk import LOG_DISK
from pvefleet.features.diagnosis.sources.mounts import MOUNTS
from pvefleet.features.diagnosis.sources.pool_health import POOL_ERRORS, POOL_STATES
from pvefleet.features.diagnosis.sources.pressure import PRESSURE
from pvefleet.features.diagnosis.sources.raid_arrays import RAID_ARRAYS
from pvefleet.features.diagnosis.sources.silent_tasks import SILENT_TASKS
from pvefleet.features.status.health_check import HealthCheck

NETWORK_CHECKS = (
    HealthCheck(network_findings, reads=(NETWORK,), area="NET"),
    HealthCheck(firewall_findings, reads=(NETWORK, FIREWALL), area="NET"),
)
"""The checks of each node's network and firewall."""

STORAGE_CHECKS = (
    HealthCheck(offline_storage_findings, reads=(ROOM,)),
    HealthCheck(suspected_storage_findings, reads=(ROOT_DISK, MOUNTS), area="STO"),
    HealthCheck(log_disk_findings, reads=(LOG_DISK,), area="STO"),
)
"""Checks for offline storages and a full /var/log. ``cluster.status`` reports the other full disks."""


KERNEL_CHECKS = (
    HealthCheck(kernel_log_findings, reads=(KERNEL_LOG,), area="KRN"),
    HealthCheck(pressure_findings, reads=(PRESSURE,), area="KRN"),
    HealthCheck(stalled_task_findings, reads=(SILENT_TASKS,), area="TSK"),
)
"""The checks of the kernel log, of memory and I/O pressure, and of stalled tasks."""

DISK_CHECKS = (
    # POOL_STATES is listed so that "--only DSK" reports when the states could not be read.
    HealthCheck(pool_error_findings, reads=(POOL_STATES, POOL_ERRORS), area="DSK"),
    HealthCheck(raid_findings, reads=(RAID_ARRAYS, MAPPED_DEVICES), area="DSK"),
    HealthCheck(disk_findings, reads=(DISKS, RAID_ARRAYS), area="DSK"),
    HealthCheck(thin_pool_findings, reads=(MAPPED_DEVICES,), area="DSK"),
    HealthCheck(path_findings, reads=(MAPPED_DEVICES, ISCSI_SESSIONS), area="DSK"),
)
"""The checks of disks, pools and SAN paths. The state of ZFS pools is part of ``cluster.status``."""
