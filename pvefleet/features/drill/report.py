"""The report of ``runbook.drill``."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum

from pvefleet.core.report import ClusterReport
from pvefleet.core.stored_names import NOT_STORED


class DrillMethod(StrEnum):
    """How a guest would be recovered after the loss of its node or site."""

    HA = "ha"
    """HA restarts the guest automatically."""
    FAILOVER = "failover"
    """``guest.failover`` starts the guest from a replica or from shared storage."""
    BACKUP = "backup"
    """The guest must be restored from a backup."""
    NONE = "none"
    """The guest cannot be recovered."""
    UNKNOWN = "unknown"
    """The facts that decide the method could not be read."""


@dataclass(frozen=True, slots=True)
class RestoreTest:
    """The last conclusive ``guest.restore --test`` of a guest.

    Attributes:
        at: when the test ended, UTC ISO 8601.
        passed: whether the test guest ran and, if it has a guest agent, the agent answered.
        backup: the backup that was restored.
        node, storage: where the test guest was restored.
        restore_seconds: the time from the start of the restore to the guest's start; None if it never started.
        agent_seconds: the further time until the guest agent answered; None if there is no agent or no answer.
        reason: why the test failed; empty if it passed.
    """

    at: str
    passed: bool
    backup: str
    node: str
    storage: str
    restore_seconds: int | None
    agent_seconds: int | None
    reason: str


@dataclass(frozen=True, slots=True)
class GuestDrill:
    """The predicted recovery of one guest after the loss of its node or site.

    Attributes:
        vmid: the guest's VMID.
        name: the guest's name; empty if it has none.
        node: the guest's current node; empty if it belongs to a lost site that could not be read.
        way: the recovery method; see :class:`DrillMethod`.
        target: the node on which the guest would start; empty if there is none.
        moment: the time of the replica or backup that the guest would start from, in seconds since the epoch; None on
            shared storage, or if there is no replica or backup.
        age_seconds: the age of that data; 0 on shared storage, None if there is no replica or backup.
        backup: the backup that would be restored; empty for the other methods.
        obstacles: what would block the recovery.
        recovery_seconds: the time from the failure to the guest's start, excluding operator response and boot time;
            None if the recovery is blocked. For a lost site, this is the sum of the restore times of the guest
            and of all guests before it.
        measured: True if that time was measured in a rehearsal or a restore test, False if it is an estimate.
        proven_at: when the guest was last recovered by this method, in a failover, a rehearsal or a restore test, UTC
            ISO 8601; empty if never.
        restore_test: the guest's last restore test, whatever its recovery method; None if none is known.
        start: whether the recovery would start the guest with its default options; None if that is unknown or depends
            on how the operator resolves the obstacles.
    """

    vmid: int
    name: str
    node: str
    way: DrillMethod
    target: str = ""
    moment: int | None = None
    age_seconds: int | None = None
    backup: str = ""
    obstacles: tuple[str, ...] = ()
    recovery_seconds: int | None = None
    measured: bool = False
    proven_at: str = ""
    restore_test: RestoreTest | None = None
    start: bool | None = None
    is_unprotected: bool = field(default=False, metadata=NOT_STORED)
    """No job protects the guest against the loss of its node, but a manual backup may exist."""


class GuestListSource(StrEnum):
    """What shows which guests a lost site has."""

    NODES = "nodes"
    """The site's own nodes."""
    CONFIG_BACKUP = "config-backup"
    """A file from ``cluster.backup``."""
    BACKUPS = "backups"
    """Only the guests' backups, so a guest without a backup is not listed."""


@dataclass(frozen=True, slots=True)
class LostSite:
    """The other cluster that a standby would replace.

    Attributes:
        backups: the standby's storage with the backups of that cluster; empty if none is named.
        guests_from: see :class:`GuestListSource`.
        guests_at: the time of that list of guests, UTC ISO 8601; empty if only the backups are known.
    """

    backups: str
    guests_from: GuestListSource
    guests_at: str = ""


@dataclass(frozen=True, slots=True)
class DrillReport(ClusterReport):
    """The report of ``runbook.drill``.

    Attributes:
        lost: the node or cluster that is assumed to be lost; empty if the loss of each node is assumed in turn.
        rpo_seconds, rto_seconds: the objectives from hosts.toml; None if not set. For a lost cluster, the RPO is its
            backup_rpo_seconds, and there is no RTO.
        guests: all guests except templates, grouped by node. The guests of a lost cluster are in startup order,
            followed by those that cannot be restored.
        site: None unless *lost* is a cluster.
        config_only: True if only a saved configuration was read. Each guest then has the recovery that is configured
            for it, which may not work.
    """

    scope = "recovery"

    lost: str
    rpo_seconds: float | None
    rto_seconds: float | None
    guests: tuple[GuestDrill, ...]
    site: LostSite | None = None
    config_only: bool = False
