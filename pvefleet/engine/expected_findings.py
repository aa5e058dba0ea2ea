"""The findings that a step is expected to cause. The agent sends no alert for them while the step runs."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.findings import (
    ceph,
    certificates,
    config,
    ha,
    health,
    links,
    node,
    output,
    pmxcfs,
    quorum,
    replication,
)
from pvefleet.core.findings.joining import NODE_REINSTALLED, NODE_SEPARATED
from pvefleet.core.findings.storage import STORAGE_NOT_ONLINE

END_OF_RUN = "end of run"
"""A value of :attr:`Expected.until` that is no step's id."""
_LOG_WINDOW = 3600.0
"""Seconds for which link flaps and retransmits in corosync's log are reported."""
_CATCH_UP = 600.0
"""Seconds in which a failed replication job is retried, and NTP synchronizes after a boot."""


@dataclass(frozen=True, slots=True)
class Expected:
    """Findings that are expected from the moment a step acts until it ends or times out.

    Attributes:
        subject: the node that the findings concern, or their exact subject. Empty for any subject.
        until: the id of a later step that reverts the cause. The findings stay expected until that step is complete.
        lingers: seconds for which the findings stay expected after the step has succeeded, even if the run has ended.
    """

    codes: tuple[str, ...]
    subject: str = ""
    until: str = ""
    lingers: float = 0.0


_MEMBERSHIP = (
    *(quorum.COROSYNC_NOT_RUNNING, quorum.COROSYNC_UNRESPONSIVE, quorum.QUORUM_LOST, quorum.CLUSTER_PARTITIONED),
    *(quorum.QDEVICE_NOT_CONNECTED, quorum.QDEVICE_NOT_RUNNING, quorum.QDEVICE_WITHOUT_VOTE),
    *(pmxcfs.PMXCFS_READ_ONLY, pmxcfs.PMXCFS_DISCONNECTED, links.LINK_DOWN, links.LINK_LOW_MTU),
    *(ha.LRM_LOST_LOCK, ha.LRM_UNRESPONSIVE, ha.IDLE_LRM_UNRESPONSIVE, ha.WATCHDOG_WITHOUT_QUORUM),
)
_SERVICES = (
    *(pmxcfs.PMXCFS_NOT_RUNNING, health.SERVICE_DOWN, output.SOURCE_UNREAD, certificates.NO_CERTIFICATE_SERVED),
    *(ha.LRM_STOPPING, ha.HA_DAEMON_DOWN, ha.HA_GUESTS_FROZEN, ha.LRM_WITHOUT_WATCHDOG),
)
_OFFLINE = (
    *(node.NODE_DOWN, node.NOT_MEMBER_BUT_RESPONDS, node.UNREACHABLE_BUT_MEMBER, node.NODE_STATE_UNKNOWN),
    *(node.RESPONSE_INCOMPLETE, node.LOGIN_HANGS, node.LOGIN_REFUSED, quorum.JUST_BOOTED),
    *(ceph.OSD_DOWN, ceph.MONITOR_DOWN, STORAGE_NOT_ONLINE),
)
_CEPH_STOPPED = (ceph.NO_MONITOR_QUORUM, ceph.NO_MANAGER, ceph.PGS_INACTIVE)
_DELAYED_JOBS = (replication.REPLICATION_FAILED, replication.REPLICATION_OVERDUE, replication.REPLICATION_STALLED)
_CONF_RELOAD = (config.CONF_VERSIONS_DIFFER, config.CONF_NOT_LOADED, config.CONF_COPIES_DIFFER)
_QDEVICE = (quorum.QDEVICE_NOT_CONNECTED, quorum.QDEVICE_NOT_RUNNING, quorum.QDEVICE_WITHOUT_VOTE)


def corosync_restart(name: str) -> tuple[Expected, ...]:
    """Return what is expected while the node *name* leaves the corosync membership and joins it again."""
    return (
        Expected(_MEMBERSHIP, name),
        Expected((links.LINK_FLAPPED,), name, lingers=_LOG_WINDOW),
        Expected((links.RETRANSMITS,), lingers=_LOG_WINDOW),
        Expected(_DELAYED_JOBS, name, lingers=_CATCH_UP),
    )


def service_restarts(name: str) -> tuple[Expected, ...]:
    """Return what is expected while the Proxmox VE services of a node restart."""
    return (*corosync_restart(name), Expected(_SERVICES, name))


def outage(*names: str) -> tuple[Expected, ...]:
    """Return what is expected while nodes shut down, are offline, or boot."""
    return tuple(
        expected
        for name in names
        for expected in (
            *service_restarts(name),
            Expected(_OFFLINE, name),
            Expected((ceph.PGS_DEGRADED,), until=END_OF_RUN),
            Expected((health.NTP_NOT_SYNCHRONIZED,), name, lingers=_CATCH_UP),
        )
    )


def cluster_shutdown(*names: str) -> tuple[Expected, ...]:
    """Return what is expected from the moment that these nodes are powered off until the last node is."""
    offline = (Expected(_OFFLINE, name, END_OF_RUN) for name in names)
    return (*outage(*names), *offline, Expected((quorum.QUORUM_LOST, *_CEPH_STOPPED), until=END_OF_RUN))


def upgrade(name: str) -> tuple[Expected, ...]:
    """Return what is expected while a node is upgraded. The versions differ until the last node has been upgraded."""
    versions = (health.PVE_VERSIONS_DIFFER, health.COROSYNC_VERSIONS_DIFFER)
    return (*service_restarts(name), Expected(versions, until=END_OF_RUN))


def maintenance(name: str, *, until: str = "") -> tuple[Expected, ...]:
    """Return what is expected while a node is in maintenance mode, and while HA moves its guests away or back."""
    return (Expected((ha.IN_MAINTENANCE,), name, until), Expected((ha.RULE_VIOLATED,), until=until))


def migration(source: str) -> tuple[Expected, ...]:
    """Return what is expected while a guest leaves *source*, which holds up and then reverses its replication jobs."""
    return (Expected((replication.REPLICATION_OVERDUE, replication.GUEST_NOT_AT_JOB_SOURCE), source),)


def disabled_jobs(*jobs: str, until: str) -> tuple[Expected, ...]:
    """Return what is expected while replication jobs are disabled, if the step *until* enables them again."""
    return tuple(Expected((replication.JOB_DISABLED,), job, until) for job in jobs if until)


def link_outage(name: str, *, until: str = "") -> tuple[Expected, ...]:
    """Return what is expected while a corosync link of a node is down, or of every node if *name* is empty."""
    return (
        Expected((links.LINK_DOWN, links.LINK_LOW_MTU), name, until),
        Expected((links.LINK_FLAPPED,), name, lingers=_LOG_WINDOW),
        Expected((links.RETRANSMITS,), lingers=_LOG_WINDOW),
    )


def nodelist_change(name: str) -> tuple[Expected, ...]:
    """Return what is expected while a node joins or leaves the cluster. The number of votes is in flux."""
    outside = (config.NODE_WITHOUT_CLUSTER, config.NOT_IN_NODELIST, config.REMOVED_NODE_DIRECTORY)
    return (
        *service_restarts(name),
        Expected((*_OFFLINE, *outside, NODE_REINSTALLED, NODE_SEPARATED, node.HOST_KEY_UNTRUSTED), name, END_OF_RUN),
        Expected((*_CONF_RELOAD, quorum.EXPECTED_VOTES_SET_MANUALLY)),
    )


def certificate_change(name: str) -> tuple[Expected, ...]:
    """Return what is expected while pveproxy on a node loads a new certificate."""
    return (Expected((certificates.NO_CERTIFICATE_SERVED, certificates.SERVED_CERTIFICATE_DIFFERS), name),)


CONF_CHANGE = (Expected(_CONF_RELOAD), *link_outage(""))
"""While all nodes load a new corosync.conf."""
NEW_CA = (Expected((certificates.CERTIFICATE_NOT_SIGNED_BY_CA,), until=END_OF_RUN),)
"""Until every node has a certificate from the new cluster CA."""
QDEVICE_CHANGE = (Expected((*_CONF_RELOAD, *_QDEVICE, quorum.EXPECTED_VOTES_SET_MANUALLY)),)
"""While the QDevice is set up or removed."""
HA_DISARMED = (Expected((ha.HA_DISARMED,), until="ha/arm"),)
"""From disarming HA until it is armed again."""
HA_ARMING = (Expected((ha.HA_DISARMED, ha.NO_CRM_MASTER, ha.IDLE_LRM_UNRESPONSIVE, ha.LRM_UNRESPONSIVE)),)
"""While the CRM and the LRMs take their locks again."""
CLUSTER_START = (*outage(""), *HA_DISARMED, Expected(_CEPH_STOPPED, until=END_OF_RUN))
"""While all nodes boot and form the cluster."""
