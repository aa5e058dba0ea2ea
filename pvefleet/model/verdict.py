"""Checks and their results. A check is a pure function from the cluster's facts to a :class:`Verdict`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from pvefleet.core.advice import Fix
from pvefleet.facts.observation import Unread
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.standing import restrict_to_nodelist


@dataclass(frozen=True, slots=True)
class Blocker:
    """How the operator gets a run past a gate that cannot pass by itself.

    Attributes:
        guests: the guests that the fix changes. The stopped run lends its lease for them.
        find_fix: returns the fix from a new poll. Its last step is the run's next command. If there is none, or
            if that step has a condition, the next command aborts the run, so that the change can be planned again.
    """

    guests: tuple[int, ...] = ()
    find_fix: Callable[[Cluster], Fix] | None = None


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of evaluating one check, such as "pve01 has quorum", on one poll of the cluster.

    Checks decide whether a step may start (its gate) and whether it has succeeded. A verdict is one of three kinds:

    - :data:`MET`: the condition is true.
    - :func:`unmet`: the condition is false or unknown now. If the engine is waiting for it, polling continues until
      the timeout.
    - :func:`failed_permanently`: waiting cannot help, so the engine stops polling at once. :func:`blocked` also says
      what can help.

    Attributes:
        met: whether the condition is true.
        why: if not met, what was observed instead, as one clause for the operator. If met, empty or the time that the
            condition took to become true.
        final: the condition will not become true however long the engine waits, for example because the Proxmox VE
            task has failed.
        undone: the failed action had no effect and left nothing behind, so its step counts as refused, not as stuck.
        transient: the cause is temporary, such as a lock, so another attempt may succeed. A step that has a
            ``gate_timeout`` then runs its commands again, and a gate is evaluated once more on fresh facts. It can
            be combined with ``final``: this attempt has failed, but the next one may not.
        needs_second_poll: accept a final verdict only if the next poll confirms it. A poll is not an atomic snapshot:
            it can show that a task has ended and still miss the task's result.
        blocker: what the operator can do if the verdict is that of a gate.
    """

    met: bool
    why: str = ""
    final: bool = False
    undone: bool = False
    transient: bool = False
    needs_second_poll: bool = False
    blocker: Blocker | None = field(default=None, compare=False)


MET = Verdict(True)
"""The verdict of a check whose condition is true."""

Check = Callable[[Cluster], Verdict]
"""A pure function that evaluates one condition on the facts. It needs no guard for an unread source: see evaluate()."""

Question = Callable[[Cluster], object]
"""Any pure function of the cluster. The engine polls what it asks."""


class CheckWrapper(Protocol):
    """A check that evaluates other *checks*, and may pass although they fail."""

    def __call__(self, cluster: Cluster, /, *, checks: tuple[Check, ...]) -> Verdict: ...


def unmet(why: str) -> Verdict:
    """Return the verdict for a condition that is not true now, but may become true."""
    return Verdict(False, why)


def failed_permanently(why: str, *, undone: bool = False, transient: bool = False) -> Verdict:
    """Return the verdict for a condition that will not become true by waiting."""
    return Verdict(False, why, final=True, undone=undone, transient=transient)


def blocked(why: str, blocker: Blocker | None = None) -> Verdict:
    """Return the verdict for a condition that only the operator can make true. By default, a new plan is needed."""
    return Verdict(False, why, final=True, needs_second_poll=True, blocker=blocker or Blocker())


def evaluate(check: Check, cluster: Cluster) -> Verdict:
    """Return the verdict of *check*. A check that needs an unread source is not met."""
    try:
        return check(cluster)
    except Unread as error:
        return unmet(cluster.explain(error))


def first_unmet(checks: tuple[Check, ...], cluster: Cluster) -> Verdict:
    """Evaluate *checks* in order. Return the first final failure, else the first failure, else :data:`MET`."""
    first = MET
    for check in checks:
        verdict = evaluate(check, cluster)
        if not verdict.met and (verdict.final or first.met):
            first = verdict
        if first.final:
            break
    return first


def is_blocked(_cluster: Cluster, *, reason: str) -> Verdict:
    """Fail permanently, for a guest that the plan had to skip. The run continues, but does not report success."""
    return failed_permanently(reason)


def check_cluster_nodes(cluster: Cluster, *, check: Check) -> Verdict:
    """Run *check* on only the nodes that belong to the cluster."""
    return check(restrict_to_nodelist(cluster))


def passes_or_is_obsolete(cluster: Cluster, *, checks: tuple[Check, ...], later: Check) -> Verdict:
    """Check a step whose effect a later event ends, such as a reboot. The step counts as done after that event."""
    return MET if later(cluster).met else first_unmet(checks, cluster)
