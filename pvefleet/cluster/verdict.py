"""What a check says, and how several are asked."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from pvefleet.facts.cluster_facts import ClusterFacts


@dataclass(frozen=True, slots=True)
class Verdict:
    """What a check says.

    Attributes:
        met: does it hold?
        why: what was seen instead, one clause an operator understands; where it holds, empty or how soon it did.
        final: will it not hold however long one waits? A native task that has failed is such a thing.
        undone: has what was tried come to nothing, and left nothing behind?
        transient: is the reason one that passes, so that it may be tried again?
        needs_second_poll: does it take two looks to be sure? One is not of one moment: it may show the end of a task, and not what
            came of it right then.
    """

    met: bool
    why: str = ""
    final: bool = False
    undone: bool = False
    transient: bool = False
    needs_second_poll: bool = False


MET = Verdict(True)
"""The verdict of a check that holds."""

Check = Callable[[ClusterFacts], Verdict]
"""A pure question to the facts. What was not seen never meets it."""


def unmet(why: str) -> Verdict:
    """Return the verdict of a check that does not hold, and why."""
    return Verdict(False, why)


def failed_permanently(why: str, *, undone: bool = False, transient: bool = False) -> Verdict:
    """Return the verdict of a check that does not hold and will not: nobody needs to wait for it."""
    return Verdict(False, why, final=True, undone=undone, transient=transient)


def first_unmet(checks: tuple[Check, ...], facts: ClusterFacts) -> Verdict:
    """Return the verdict of the first check that does not hold, a final one before the others, or :data:`MET`."""
    first = MET
    for check in checks:
        verdict = check(facts)
        if not verdict.met and (verdict.final or first.met):
            first = verdict
        if first.final:
            break
    return first
