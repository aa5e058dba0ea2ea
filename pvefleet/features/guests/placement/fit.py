"""The answer of :mod:`.guests.placement.node_fit`: yes, no with obstacles, or unknown with unread sources."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from enum import Enum, auto

from pvefleet.core.advice import Fix, accept_step, manual_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.failover import TARGET_NOT_VERIFIED
from pvefleet.core.task_call import TaskCall
from pvefleet.model.replicas.unavailable_pools import POOL_IS_LOST, UnavailablePool

_MAX_NAMED = 10


class Need(Enum):
    """The kind of requirement that an obstacle or a doubt is about. A failover can work around some kinds."""

    OTHER = auto()
    DEVICE = auto()
    FILE = auto()
    """A hookscript, a cloud-init snippet or the source of a raw mount entry."""
    MEDIUM = auto()
    """An ISO image in a drive."""
    KEY = auto()
    """The encryption key of a ZFS dataset."""
    MEMORY = auto()
    POOL_SPACE = auto()
    BRIDGE = auto()
    STORAGE = auto()
    CPU_COUNT = auto()
    CPU_TYPE = auto()
    QEMU_VERSION = auto()
    PVE_VERSION = auto()
    LOCK = auto()
    SHUTDOWN = auto()
    """The operation works only while the VM is stopped."""
    SNAPSHOT = auto()
    """A snapshot that cannot be migrated."""
    LOCAL_DISK = auto()
    """A disk that cannot be migrated from its local storage."""
    VOLUME = auto()
    """A disk that the guest's own node does not have."""
    HOST_PATH = auto()
    """A disk or mount point that is a path on the host."""


_MAY_CLEAR = frozenset({Need.OTHER, Need.FILE, Need.MEMORY, Need.POOL_SPACE, Need.STORAGE, Need.LOCK, Need.VOLUME})
"""The obstacles that can end without an operator, when a task ends, a guest leaves or a storage is mounted."""


@dataclass(frozen=True, slots=True)
class Obstacle:
    """A requirement that is known to be unmet.

    Attributes:
        names: the missing bridges, storages or files; or else the options of the guest that cause the obstacle.
        fix: how to remove the obstacle, if the general remedy for its *need* does not apply.
        error, summary: the native error that *why* quotes, if any, and *why* without that error.
    """

    why: str
    need: Need = Need.OTHER
    names: tuple[str, ...] = ()
    fix: Fix = ()
    error: str = ""
    summary: str = ""

    def as_cause_of(self, error: str) -> str:
        """Return the line of evidence for a finding that quotes *error*. The line does not repeat the error."""
        return f"cause: {self.summary if error and error == self.error else self.why}"


@dataclass(frozen=True, slots=True)
class Doubt:
    """A requirement that could not be checked, because *source* was not read on *node*.

    Attributes:
        essential: no safe plan can be made without the source, so the operator cannot accept the doubt.
        pool: the unavailable pool that is the cause, if any.
    """

    node: str
    source: str
    need: Need = Need.OTHER
    essential: bool = False
    pool: UnavailablePool | None = None

    @property
    def why(self) -> str:
        """The doubt as a clause."""
        return f"could not read {self.source} on {self.node}"


@dataclass(frozen=True, slots=True)
class Fit:
    """Whether a guest fits a node: no with any obstacle, otherwise unknown with any doubt, otherwise yes."""

    obstacles: tuple[Obstacle, ...] = ()
    doubts: tuple[Doubt, ...] = ()

    @classmethod
    def of(cls, reasons: Iterable[Obstacle | Doubt]) -> Fit:
        """Sort *reasons* into obstacles and doubts, without duplicates."""
        unique = dict.fromkeys(reasons)
        return cls(
            tuple(reason for reason in unique if isinstance(reason, Obstacle)),
            tuple(reason for reason in unique if isinstance(reason, Doubt)),
        )

    @property
    def reasons(self) -> tuple[Obstacle | Doubt, ...]:
        """The obstacles, then the doubts."""
        return (*self.obstacles, *self.doubts)

    @property
    def why(self) -> str:
        """The first obstacle, otherwise the most serious doubt; empty if the answer is yes."""
        if self.obstacles:
            return self.obstacles[0].why
        return max(self.doubts, key=lambda doubt: doubt.essential).why if self.doubts else ""

    @property
    def all_obstacles(self) -> str:
        """Every obstacle, as one clause."""
        return "; ".join(obstacle.why for obstacle in self.obstacles)

    @property
    def may_try(self) -> bool:
        """Whether the guest may go to the node once the operator has accepted the doubts."""
        return not self.obstacles and not any(doubt.essential for doubt in self.doubts)

    @property
    def is_lasting_refusal(self) -> bool:
        """Whether the answer is no, and waiting cannot change it."""
        return any(obstacle.need not in _MAY_CLEAR for obstacle in self.obstacles)

    def without(self, *needs: Need) -> Fit:
        """Return the answer for a guest that does not have these kinds of requirement."""
        return Fit.of(reason for reason in self.reasons if reason.need not in needs) if self.reasons else self


def unmet_needs(obstacles: Iterable[Obstacle]) -> list[Obstacle]:
    """Return the first few *obstacles*, without those that follow from an earlier one about the same object."""
    found: list[Obstacle] = []
    for obstacle in obstacles:
        if all(set(earlier.names).isdisjoint(obstacle.names) and earlier.why != obstacle.why for earlier in found):
            found.append(obstacle)
    return found[:_MAX_NAMED]


def joined_obstacle(obstacles: Iterable[Obstacle]) -> Obstacle | None:
    """Return one obstacle with all :func:`unmet_needs` and their repairs, in order; None if all needs are met."""
    if not (found := unmet_needs(obstacles)):
        return None
    first, others = found[0], "".join(f"; {obstacle.why}" for obstacle in found[1:])
    fix = tuple(dict.fromkeys(step for obstacle in found for step in obstacle.fix))
    return replace(first, why=first.why + others, summary=first.summary + others, fix=fix)


def doubt_findings(doubts: Mapping[int, Iterable[Doubt]], *, report: bool = False) -> Iterator[Finding]:
    """Yield one finding for each node with an unread source.

    Args:
        doubts: the doubts by guest ID.
        report: the findings are for a report, which has no ``--accept``.
    """
    guests: dict[str, set[int]] = defaultdict(set)
    sources: dict[str, set[str]] = defaultdict(set)
    pools: dict[str, UnavailablePool] = {}
    for vmid, guest_doubts in doubts.items():
        for doubt in guest_doubts:
            guests[doubt.node].add(vmid)
            sources[doubt.node].add(doubt.source)
            if doubt.pool:
                pools[doubt.node] = doubt.pool
    fix = (
        (
            manual_step("Run the command again"),
            pvefleet_step("check it", TaskCall("cluster.check"), condition="If the node is still slow"),
        )
        if report
        else ()
    )
    for node, vmids in sorted(guests.items()):
        named = ", ".join(map(str, sorted(vmids)[:_MAX_NAMED]))
        more = f" and {len(vmids) - _MAX_NAMED} more" if len(vmids) > _MAX_NAMED else ""
        message = (
            f"could not read {', '.join(sorted(sources[node]))} on {node}, so it is unknown where "
            f"{'guests' if len(vmids) > 1 else 'guest'} {named}{more} can run"
        )
        if pool := pools.get(node):
            accept = accept_step("FOV-W-0026:{subject}", condition=POOL_IS_LOST)
            yield TARGET_NOT_VERIFIED.finding(
                node, message, (pool.why,), fix=pool.fix if report else (accept, *pool.fix)
            )
        else:
            yield TARGET_NOT_VERIFIED.finding(node, message, fix=fix)
