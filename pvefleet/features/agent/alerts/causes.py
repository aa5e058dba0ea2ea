"""Decide which findings are consequences of another finding, so that one cause gives one alert."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.finding import Finding
from pvefleet.core.findings import (
    ceph,
    certificates,
    guests,
    ha,
    health,
    links,
    node,
    output,
    pmxcfs,
    quorum,
    replication,
)
from pvefleet.core.findings.backups import BACKUP_OLDER_THAN_RPO, BACKUP_RPO_UNKNOWN
from pvefleet.core.findings.drill import NO_COPY_ELSEWHERE, NODE_IS_NEEDED_FOR_QUORUM, SURVIVAL_UNKNOWN
from pvefleet.core.findings.kernel import TASK_STALLED
from pvefleet.core.findings.network import CUT_OFF_BY_FIREWALL, NODE_CUT_OFF
from pvefleet.core.findings.site import SITE_NOT_STARTED
from pvefleet.core.findings.storage import GUESTS_ON_HUNG_STORAGE, MOUNT_HANGS, STORAGE_MAY_HANG, STORAGE_NOT_ONLINE

NO_LOGIN = (
    *(node.UNREACHABLE_BUT_MEMBER, node.HOST_KEY_CHANGED, node.HOST_KEY_UNTRUSTED, node.LOGIN_REFUSED),
    *(node.LOGIN_HANGS, node.KEY_FILE_UNUSABLE, node.GATEWAY_FAILED, node.LOGIN_NOT_ROOT, node.RESPONSE_INCOMPLETE),
    node.PROCESSING_FAILED,
)
"""A node cannot observe these findings about itself."""
_CUT_OFF = (NODE_CUT_OFF, CUT_OFF_BY_FIREWALL)
_OUTAGES = (
    *_CUT_OFF,
    *(quorum.QUORUM_LOST, quorum.CLUSTER_PARTITIONED),
    *(node.NODE_DOWN, node.NOT_MEMBER_BUT_RESPONDS, node.NODE_STATE_UNKNOWN),
    *(quorum.COROSYNC_NOT_RUNNING, quorum.COROSYNC_UNRESPONSIVE, quorum.JUST_BOOTED),
    *(pmxcfs.PMXCFS_NOT_RUNNING, pmxcfs.PMXCFS_HANGS),
)
_RANKS: Mapping[str, int] = {code: rank for rank, code in enumerate((*_OUTAGES, node.NODE_OVERLOADED, *NO_LOGIN))}
"""The faults that make a node unusable or unreadable. Each explains only those after it, so there is no cycle."""

_UNREAD = (output.SOURCE_UNREAD, guests.GUEST_CONFS_UNREAD, replication.JOB_FROM_UNLISTED_NODE)
"""The findings about something that could not be read."""
_LESS_REDUNDANCY = (ha.HA_CANNOT_RECOVER, NO_COPY_ELSEWHERE, NODE_IS_NEEDED_FOR_QUORUM, SURVIVAL_UNKNOWN)
_LESS_CAPACITY = (
    *_LESS_REDUNDANCY,
    *(ha.RULE_VIOLATED, ha.RULE_WITHOUT_NODE, ha.NODE_WOULD_RUN_OUT_OF_MEMORY, ha.GUEST_BOUND_TO_ITS_NODE),
    *(ha.RULE_MOVES_GUEST_TO_UNFIT_NODE, replication.HA_NODE_WITHOUT_REPLICA),
)
"""The findings that only mean that the cluster has one node fewer."""
_FAILOVER_SECONDS = 300.0

_HUNG_STORAGE = (GUESTS_ON_HUNG_STORAGE, MOUNT_HANGS, STORAGE_MAY_HANG)
"""These make every source time out that lists the storages, and stall tasks."""

_FAILING_JOB = (replication.REPLICATION_KEEPS_FAILING, replication.REPLICATION_FAILED)
_SAME_SUBJECT: Mapping[str, tuple[str, ...]] = {
    replication.REPLICATION_FAILED: (replication.REPLICATION_KEEPS_FAILING,),
    replication.NO_REPLICA_YET: _FAILING_JOB,
    ceph.CEPH_FULL: (ceph.WRITES_BLOCKED,),
    replication.REPLICA_OLDER_THAN_RPO: (*_FAILING_JOB, replication.REPLICA_OLDER_THAN_TWICE_RPO),
    certificates.CERTIFICATE_EXPIRES_SOON: (certificates.CERTIFICATE_EXPIRED,),
    STORAGE_NOT_ONLINE: (GUESTS_ON_HUNG_STORAGE,),
    ha.HA_DISARMED: (SITE_NOT_STARTED,),
}
"""For each code, the codes that replace or cause it on the same subject."""
CAUSE_CODES = frozenset((*_RANKS, *_HUNG_STORAGE, links.LINK_DOWN, ha.IN_MAINTENANCE)).union(*_SAME_SUBJECT.values())


class _Codes(StrEnum):
    """The beginning of the codes that an outage causes. It is the code that decides, not a finding's severity."""

    CEPH = "CEP"
    GUEST_WARNINGS = "GST-W"
    HA = "HAV"
    LINKS = "LNK"
    PMXCFS = "PMX"
    PMXCFS_WARNINGS = "PMX-W"
    QDEVICE = "QDV"
    REPLICATION = "REP"
    SERVICES = "SVC"
    SNAPSHOTS = "SNP"


_AFTER_LOST_QUORUM = (
    *(_Codes.HA, _Codes.REPLICATION, _Codes.QDEVICE, _Codes.PMXCFS_WARNINGS),
    *(*_UNREAD, guests.GUEST_CONFS_DIFFER, ceph.NO_MONITOR_QUORUM),
)
_AFTER_OUTAGE_OF_ITS_NODE = (
    *_Codes,
    *(certificates.CERTIFICATE_MISSING, certificates.NO_CERTIFICATE_SERVED),
    *(*_UNREAD, STORAGE_NOT_ONLINE, health.NTP_NOT_SYNCHRONIZED),
)
_AFTER_ANY_OUTAGE = (
    *(ceph.OSDS_DOWN_WITH_NODE, guests.GUEST_CONFS_DIFFER, links.RETRANSMITS, BACKUP_RPO_UNKNOWN),
    *_LESS_REDUNDANCY,
)
"""The findings that the outage of one node causes on other nodes, or for the whole cluster."""
_NEEDS_OWN_ACTION = (
    *(ha.FENCING_OVERDUE, ha.HA_GUEST_IN_ERROR),
    *(replication.POWER_ON_OVERWRITES_DATA, replication.ONLY_REPLICAS_REMAIN),
)
"""An outage may trigger these findings, but they mean that recovery has failed or that data is at risk."""


@dataclass(frozen=True, slots=True)
class Located:
    """A finding with the nodes that it concerns, such as both ends of a link. Empty for the whole cluster."""

    finding: Finding
    nodes: frozenset[str] = frozenset()

    @property
    def key(self) -> str:
        """Identifies the finding from one check to the next, on whichever node the check runs."""
        code = self.finding.code
        if code == health.CLOCK_OUT_OF_SYNC:
            # A node with a wrong clock sees the clocks of all other nodes as wrong.
            return code
        return " ".join((code, self.finding.subject, *(self.finding.affected if code == health.SERVICE_DOWN else ())))

    def is_about(self, names: Collection[str]) -> bool:
        """Check that a fault of the nodes in *names* is enough to cause the finding."""
        if self.finding.code.startswith((_Codes.LINKS, _Codes.REPLICATION)):
            # Either end breaks a link or a replication job.
            return not self.nodes.isdisjoint(names)
        return bool(self.nodes) and self.nodes.issubset(names)


def explains(cause: Located, effect: Located, *, cause_age: float) -> bool:
    """Check that *effect* is a consequence of *cause*, which has lasted for *cause_age* seconds."""
    cause_code, code = cause.finding.code, effect.finding.code
    if cause_code in _SAME_SUBJECT.get(code, ()):
        return cause.finding.subject == effect.finding.subject
    if cause_code == ha.IN_MAINTENANCE:
        return code in _LESS_CAPACITY
    if cause_code in _HUNG_STORAGE:
        return code in (output.SOURCE_UNREAD, TASK_STALLED) and effect.is_about(cause.nodes)
    if cause_code == links.LINK_DOWN:
        return is_logged_after(cause, effect)
    if cause_code not in _RANKS or code in _NEEDS_OWN_ACTION:
        return False
    if code in _RANKS:
        return _explains_node_fault(cause, effect)
    if cause_code in _OUTAGES:
        return _outage_explains(cause, effect, cause_age)
    # The node is running, but is overloaded or refuses the login.
    return code in _UNREAD and effect.is_about(cause.nodes)


def _explains_node_fault(cause: Located, effect: Located) -> bool:
    """Decide between two faults that make a node unusable or unreadable."""
    cause_code, code = cause.finding.code, effect.finding.code
    if cause_code in _CUT_OFF and code in (quorum.QUORUM_LOST, node.NODE_STATE_UNKNOWN):
        # The cut-off node's own view is that all other nodes are missing.
        return effect.is_about(cause.nodes) or effect.nodes.isdisjoint(cause.nodes)
    if _RANKS[cause_code] >= _RANKS[code]:
        return False
    return code == quorum.CLUSTER_PARTITIONED or effect.is_about(cause.nodes)


def _outage_explains(cause: Located, effect: Located, cause_age: float) -> bool:
    code = effect.finding.code
    if code.startswith(_AFTER_OUTAGE_OF_ITS_NODE) and effect.is_about(cause.nodes):
        return True
    if cause.finding.code == quorum.QUORUM_LOST and code.startswith(_AFTER_LOST_QUORUM):
        return True
    if code in (ha.NO_CRM_MASTER, ha.CRM_COMMANDS_NOT_PROCESSED, quorum.RING_IDS_DIFFER):
        # These are normal while the remaining nodes take over.
        return cause_age < _FAILOVER_SECONDS
    return code in _LESS_CAPACITY or code in _AFTER_ANY_OUTAGE


def is_unknown_given(located: Located, present: Iterable[Located]) -> bool:
    """Check that one of the *present* findings says that *located* could not be checked."""
    return located.finding.code == BACKUP_OLDER_THAN_RPO and any(
        other.finding.code == BACKUP_RPO_UNKNOWN for other in present
    )


def is_logged_after(cause: Located, effect: Located) -> bool:
    """Check that *effect* only reports the traces that *cause* leaves in corosync's log for an hour."""
    if cause.finding.code not in (*_OUTAGES, links.LINK_DOWN):
        return False
    is_flap = effect.finding.code == links.LINK_FLAPPED and (not cause.nodes or effect.is_about(cause.nodes))
    return is_flap or effect.finding.code == links.RETRANSMITS


def cause_rank(cause: Located) -> int:
    """Return a sort key that puts the most fundamental cause first."""
    return _RANKS.get(cause.finding.code, len(_RANKS))
