"""Derive a failure history from a seed: the guests, the operation in progress, and what is killed when."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

HOME, PARTNER, THIRD = "pve02", "pve03", "pve01"
"""All guests start on HOME and have a replica on PARTNER. Some have a second replica on THIRD."""
TOOL = "pvefleet"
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
"""What is in progress, and the victim. Consecutive seeds go through all of them."""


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
        subject: the guest whose replication is in progress when a node fails.
        progress: how far the activity gets before the kill, from 0 to 1.
        expiry: when dead connections expire: ``before the operator``, ``after the failover``, or ``at the end``.
    """

    seed: int
    guests: tuple[Guest, ...]
    activity: str
    victim: str
    subject: Guest
    progress: float
    expiry: str

    @property
    def has_ha(self) -> bool:
        return any(guest.ha for guest in self.guests)


def history_of(seed: int) -> History:
    random = Random(seed)
    activity, victim = CRASHES[(seed - 1) % len(CRASHES)]
    with_ha = random.random() < 0.35
    guests = tuple(
        Guest(
            vmid,
            container=random.random() < 0.5,
            disks=random.choice((1, 2)),
            thick=random.random() < 0.5,
            ha=with_ha and vmid == 201,
            replicas=(PARTNER, THIRD)[: 2 if activity == "first replication" else random.choice((1, 2))],
        )
        for vmid in (200, 201)
    )
    subject = guests[1] if with_ha else random.choice(guests)
    expiries = ("after the failover", "after the failover", "at the end", *(("before the operator",) * with_ha))
    return History(seed, guests, activity, victim, subject, round(random.random(), 2), random.choice(expiries))
