"""``snapshot.apply``: a series of hosts.toml gets its next snapshot, and then loses what no rule keeps any more."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from typing import ClassVar

from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine.procedure import Lane
from pvefleet.engine.recurring import RecurringProcedure
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.findings.config import MEMBER_NOT_IN_INVENTORY
from pvefleet.findings.snapshots import (
    DISKS_LACK_SNAPSHOT,
    MEMORY_STOPS_REPLICATION,
    NO_SNAPSHOT_POSSIBLE,
    STORAGE_NEARLY_FULL,
    STORAGE_ROOM_UNKNOWN,
)
from pvefleet.guests.guest_storages import without_room
from pvefleet.snapshots import create_snapshots, delete_snapshots
from pvefleet.snapshots.create_snapshots import CreateSnapshots
from pvefleet.snapshots.delete_snapshots import PruneSnapshots
from pvefleet.snapshots.snapshot_guests import held_back, not_known
from pvefleet.snapshots.snapshot_memory import saved_memory, spoiling
from pvefleet.snapshots.snapshot_names import label_of


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on.

    Attributes:
        held: guests that take no snapshot, by number, each with why: how full a storage is differs at every look.
    """

    taken: create_snapshots.Premise
    pruned: delete_snapshots.Premise
    held: tuple[tuple[int, str], ...] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True)
class ApplySnapshots(RecurringProcedure[Premise]):
    """Take the next snapshot of each guest, then prune it. Where taking fails, its old ones stay.

    Nobody is there to accept a risk: one that is about single guests keeps these, by name, and never the others.
    """

    name: ClassVar[str] = "snapshot.apply"
    reads: ClassVar[frozenset[Section]] = CreateSnapshots.reads | PruneSnapshots.reads
    stops_all: ClassVar[bool] = False
    premise_type: ClassVar[type[Premise]] = Premise
    status_command: ClassVar[str] = f"{PROGRAM} guest.list"
    per_guest_codes: ClassVar[frozenset[str]] = frozenset(
        {
            STORAGE_NEARLY_FULL,
            STORAGE_ROOM_UNKNOWN,
            DISKS_LACK_SNAPSHOT,
            MEMORY_STOPS_REPLICATION,
            MEMBER_NOT_IN_INVENTORY,
        }
    )
    """Findings that keep single guests from it, and never the others."""
    told_once: ClassVar[frozenset[str]] = frozenset({NO_SNAPSHOT_POSSIBLE})

    create: CreateSnapshots
    prune: PruneSnapshots
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        """What it does."""
        return f"take the next {self.repeated_as} snapshots and prune the old ones"

    @property
    def next_command(self) -> str:
        """What comes next."""
        return f"{PROGRAM} snapshot.list"

    @property
    def repeated_as(self) -> str:
        """The label."""
        return label_of(self.create.snapshot) or ""

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield what is to be known, once."""
        yield from dict.fromkeys((*self.create.findings(facts), *self.prune.findings(facts)))

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return what is taken and what goes. Where no guest runs of those that have to, that is nothing."""
        meant = self.create.meant(facts)
        never = self.create.impossible(facts, (*meant.guests, *meant.unclear))
        memory = saved_memory(facts, meant.guests) if self.create.ram else {}
        held = without_room(facts, meant.guests, percent=self.create.full, accepted=self.accepted, memory=memory)
        held |= {
            guest.vmid: f"old snapshots could not be pruned: {why}"
            for guest in meant.guests
            if (why := not_known(guest))
        }
        held |= {guest.vmid: f"it is unknown whether guest {guest.vmid} is running" for guest in meant.unclear}
        if self.create.ram:
            held |= spoiling(facts, meant.guests, accepted=self.accepted)
        # They keep their old ones, and no night fails for them.
        taking = [guest for guest in (*meant.guests, *meant.unclear) if guest.vmid not in never]
        pruned = replace(self.prune, accepted=self.accepted).premise(facts)
        return Premise(
            self.create.premise_of(facts, taking),
            replace(pruned, going=tuple(one for one in pruned.going if one.place.vmid not in never)),
            tuple((vmid, why) for vmid, why in held.items() if vmid not in never),
        )

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield a lane for each guest: the new snapshot first, then what goes."""
        losing = [going.place.vmid for going in premise.pruned.going]
        pruning = dict(zip(losing, self.prune.lanes(premise.pruned), strict=True))
        held = dict(premise.held)
        for place, lane in zip(premise.taken.guests, self.create.lanes(premise.taken), strict=True):
            take, *others = lane.steps
            if why := held.get(place.vmid):
                take = replace(take, gate=(partial(held_back, why=why),))
            after = pruning.pop(place.vmid, None)
            yield Lane((take, *others, *(after.steps if after else ())), lane.uses)
        yield from pruning.values()
