"""What changes of many guests have in common: a lane for each, and a task of its own on its node, so many at once."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from pvefleet.engine.procedure import Command, Lane, Queued, Step, Use
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.guests.guest_inventory import Guest
from pvefleet.guests.guest_marks import WORDS
from pvefleet.guests.guest_storages import shared_storages

READS = frozenset({Section.GUEST_MARKS, Section.TASKS})
"""What the checks of such steps look at: it is read often, so it is little."""
TASK_SECONDS = 4 * 3600.0
"""A task may take so long. That it has failed is known at once, and nobody else waits for it."""
BEGIN_SECONDS = 20.0
_AHEAD = 100
"""So many tasks wait on their node for their turn: one begins where another ends, not when we have heard of that."""
PROGRAMS = {"qemu": "qm", "lxc": "pct"}


@dataclass(frozen=True, slots=True)
class Limits:
    """How many guests are worked on at the same time: on one *node*, and on one *storage* that nodes share."""

    node: int = 2
    storage: int = 8


@dataclass(frozen=True, slots=True)
class PlacedGuest:
    """A guest and where it is; *shared* are the storages of its disks that nodes share."""

    vmid: int
    type: str
    node: str
    shared: tuple[str, ...] = ()

    @property
    def shown(self) -> str:
        """What a plan calls it."""
        return f"{WORDS[self.type]} {self.vmid} on {self.node}"

    @property
    def task(self) -> str:
        """The name of what is done to it on its node: one thing at a time."""
        return f"guest-{self.vmid}"

    def command(self, *words: str, most: int) -> Command:
        """Return the command that starts ``qm`` or ``pct`` as a task of its own, *most* of them at once on the node."""
        argv = (PROGRAMS[self.type], words[0], str(self.vmid), *words[1:])
        return Command(self.node, argv, BEGIN_SECONDS, queued=Queued(self.task, TASK_SECONDS, most))

    def queue(self, argv: Sequence[str], *, most: int, mend: Sequence[str], note: str) -> Command:
        """Return the command that has this done to the guest as a task of its own, unless its run is paused before.

        An operator is shown *note* in place of *argv*. For *mend* see :class:`Queued`.
        """
        queued = Queued(self.task, TASK_SECONDS, most, revocable=True, on_failure=tuple(mend))
        return Command(self.node, tuple(argv), BEGIN_SECONDS, note=note, queued=queued)

    def lane(self, steps: Sequence[Step], limits: Limits, *, ahead: int = _AHEAD) -> Lane:
        """Return the lane of the guest's steps. *ahead* more than *limits* allow are played, and wait on the node."""
        storages = (Use(f"storage:{name}", limits.storage) for name in self.shared)
        return Lane(tuple(steps), (Use(f"node:{self.node}", limits.node + ahead), *storages), ahead=True)


def place_of(facts: ClusterFacts, guest: Guest) -> PlacedGuest:
    """Return where a guest is. *facts* hold REPLICATION."""
    return PlacedGuest(guest.vmid, guest.type, guest.node, shared_storages(facts, guest))
