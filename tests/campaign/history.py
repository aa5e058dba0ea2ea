"""Derive a failure history from a seed: the guests, the operation in progress, what fails when, and what
an operator then changes manually.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from random import Random
from typing import NamedTuple

HOME, PARTNER, THIRD = "pve02", "pve03", "pve01"
"""All guests start on HOME and have a replica on PARTNER. Some have a second replica on THIRD."""
TOOL = "pvefleet"
SNAPSHOT = "manual"
"""The name of the snapshot that a history takes or rolls back to."""
CRASHES = (
    ("replication", HOME),
    ("migration", HOME),
    ("failover", TOOL),
    ("failback", PARTNER),
    ("snapshot", HOME),
    ("salvage", TOOL),
    ("first replication", HOME),
    ("migration", PARTNER),
    ("failback", HOME),
    ("failover", PARTNER),
    ("replication", PARTNER),
    ("salvage", HOME),
    ("migration", TOOL),
    ("failback", TOOL),
    ("snapshot", TOOL),
)
"""What is in progress, and the victim. Consecutive seeds up to LAST_PLAIN_SEED go through all of them."""
LAST_PLAIN_SEED = 40


class Partition(StrEnum):
    """How the isolation of the victim ends."""

    HEALS = "the network returns"
    FORCED_QUORUM = "an operator forces quorum on the node, and then the network returns"
    POWER_OFF = "the operator powers the node off"


class ManualAction(StrEnum):
    """What a colleague does to the subject while the run is stopped. The guest runs and writes afterwards."""

    FINISH_MOVE = "move the guest to the run's target"
    REVERSE_MOVE = "move the guest to the run's source"
    MOVE_ELSEWHERE = "move the guest to the third node"
    ROLL_BACK = "finish the rollback"
    RESTART = "restart the guest"
    RETAKE_SNAPSHOT = "take a new snapshot with the same name"
    REUSE_VMID = "replace the guest by another with the same VMID"
    DISABLE_JOBS = "disable the replication jobs"


class Incident(NamedTuple):
    """The fields of a :class:`History` that are not random."""

    activity: str
    victim: str
    manual_action: ManualAction | None = None
    closing: str = "run.resume"
    partition: Partition | None = None


INCIDENTS = (
    Incident("rollback", TOOL, ManualAction.ROLL_BACK),
    Incident("migration", TOOL, ManualAction.REVERSE_MOVE),
    Incident("failover", TOOL, ManualAction.FINISH_MOVE),
    Incident("snapshot", TOOL, ManualAction.RETAKE_SNAPSHOT, "run.undo"),
    Incident("migration", PARTNER, ManualAction.RESTART, partition=Partition.HEALS),
    Incident("failover", TOOL, ManualAction.MOVE_ELSEWHERE, "run.clean"),
    Incident("failback", TOOL, ManualAction.FINISH_MOVE, "run.undo"),
    Incident("replication", HOME, partition=Partition.POWER_OFF),
    Incident("rollback", TOOL, ManualAction.REUSE_VMID),
    Incident("migration", TOOL, ManualAction.MOVE_ELSEWHERE, "run.undo"),
    Incident("failover", TOOL, ManualAction.FINISH_MOVE, "run.undo"),
    Incident("migration", HOME, partition=Partition.FORCED_QUORUM),
    Incident("salvage", TOOL, ManualAction.MOVE_ELSEWHERE),
    Incident("failback", HOME, ManualAction.DISABLE_JOBS, "run.clean", Partition.HEALS),
    Incident("snapshot", HOME, ManualAction.RETAKE_SNAPSHOT, partition=Partition.HEALS),
    Incident("migration", HOME, partition=Partition.POWER_OFF),
    Incident("failback", TOOL, ManualAction.REVERSE_MOVE),
    Incident("rollback", TOOL, ManualAction.RESTART),
    Incident("failover", PARTNER, ManualAction.MOVE_ELSEWHERE, partition=Partition.HEALS),
    Incident("migration", TOOL, ManualAction.REUSE_VMID, "run.undo"),
)
"""The incidents with a manual action or a partition. Consecutive seeds after LAST_PLAIN_SEED go through all of them."""


@dataclass(frozen=True)
class Guest:
    vmid: int
    container: bool
    disks: int
    thick: bool
    ha: bool
    replicas: tuple[str, ...]

    @property
    def program(self) -> str:
        return "pct" if self.container else "qm"

    @property
    def sid(self) -> str:
        return f"{'ct' if self.container else 'vm'}:{self.vmid}"

    @property
    def datasets(self) -> list[str]:
        prefix = f"rpool/{'thick' if self.thick else 'data'}/{'subvol' if self.container else 'vm'}-{self.vmid}"
        return [f"{prefix}-disk-{number}" for number in range(self.disks)]

    @property
    def jobs(self) -> list[str]:
        return [f"{self.vmid}-{number}" for number in range(len(self.replicas))]


@dataclass(frozen=True)
class History:
    """One history of the campaign.

    Attributes:
        subject: the guest whose replication is in progress when a node fails, and that is changed by hand.
        progress: how far the activity gets before the kill, from 0 to 1.
        expiry: when dead connections expire: ``before the operator``, ``after the failover``, or ``at the end``.
        closing: the command with which the operator first tries to close the interrupted run.
        partition: if set, the victim is isolated from the other nodes instead of losing power.
    """

    seed: int
    guests: tuple[Guest, ...]
    activity: str
    victim: str
    subject: Guest
    progress: float
    expiry: str
    manual_action: ManualAction | None = None
    closing: str = "run.resume"
    partition: Partition | None = None

    @property
    def has_ha(self) -> bool:
        return any(guest.ha for guest in self.guests)


def history_of(seed: int) -> History:
    random = Random(seed)
    if seed <= LAST_PLAIN_SEED:
        incident = Incident(*CRASHES[(seed - 1) % len(CRASHES)])
    else:
        incident = INCIDENTS[(seed - LAST_PLAIN_SEED - 1) % len(INCIDENTS)]
    # The watchdog resets an isolated node with an HA guest, so such a partition does not simply heal.
    with_ha = random.random() < 0.35 and incident.partition in (None, Partition.POWER_OFF)
    needs_third = incident.activity == "first replication" or incident.manual_action is ManualAction.MOVE_ELSEWHERE
    guests = tuple(
        Guest(
            vmid,
            container=random.random() < 0.5,
            disks=random.choice((1, 2)),
            thick=random.random() < 0.5,
            ha=with_ha and vmid == 201,
            replicas=(PARTNER, THIRD)[: 2 if needs_third else random.choice((1, 2))],
        )
        for vmid in (200, 201)
    )
    subject = guests[1] if with_ha else random.choice(guests)
    if incident.manual_action:
        # This guest is never an HA resource, so native commands act on it at once.
        subject = guests[0]
    expiries = ("after the failover", "after the failover", "at the end", *(("before the operator",) * with_ha))
    progress, expiry = round(random.random(), 2), random.choice(expiries)
    return History(seed, guests, subject=subject, progress=progress, expiry=expiry, **incident._asdict())
