"""The memberships that a node's corosync has formed, by its journal: since when is somebody away?

Survivors form new ones among themselves, on a busy machine again and again, so that the last one's time says little.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.corosync import REACH_SOURCES
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class Formation:
    """One membership.

    Attributes:
        since: when it was formed, in seconds since the epoch by the node's own clock.
        members: corosync's ids; empty where the journal begins later than it, so that nobody is named.
        joined: those that were not with the node just before. Who was missed for a moment is among them: nobody here
            knows whom it was with meanwhile.
    """

    since: float
    members: frozenset[int]
    joined: frozenset[int] = frozenset()


_JOURNAL = "journalctl -q --no-pager -o short-unix"
_MOST = 300
SOURCES = (
    # Newest first in any case: some releases of journalctl turn the order round where -g and -n come together.
    # A journal without such a line begins later than the last change: its first line's time is a limit as well.
    Source(
        "memberships",
        rf"{_JOURNAL} -u corosync -g 'starting up|new membership|Members\[' -r -n {_MOST} | grep . "
        f"|| {_JOURNAL} | head -n 1",
        # A long journal on a busy node: without an answer nobody could say since when the others are gone.
        10,
    ),
)
_LINE = re.compile(r"(\d+\.\d+) (.*)")
_JOINED = re.compile(r"A new membership .* joined:((?: \d+)+)")
_MEMBERS = re.compile(r"\[QUORUM\] Members\[\d+\]:((?: \d+)*)(\\?)")


def formations(answers: Answers) -> Seen[tuple[Formation, ...]]:
    """Return the memberships since corosync's last start that the journal knows, the oldest first; never none."""
    return answers.read("memberships", "journalctl -u corosync", lambda text: _formations(text, now=answers.ended))


def _formations(text: str, *, now: float) -> tuple[Formation, ...]:
    lines = [(float(match[1]), match[2]) for match in map(_LINE.match, reversed(text.splitlines())) if match]
    if not lines:
        raise ParseError("memberships", "no journal line has a timestamp", excerpt=text[:80])
    if lines[-1][0] > now:
        raise ParseError("memberships", "the last entry is in the future: the clock was set back", excerpt=text[:80])
    found: list[Formation] = []
    members: frozenset[int] = frozenset()
    joined: frozenset[int] = frozenset()
    speaks = False
    for when, said in lines:
        if "starting up" in said:
            # What a crash took from the journal's end, nobody knows.
            found, speaks = [], True
        elif come := _JOINED.search(said):
            joined, speaks = _ids(come[1]), True
        elif here := _MEMBERS.search(said):
            speaks = True
            members |= _ids(here[1])
            # A long list goes on in the next line.
            if not here[2]:
                found.append(Formation(when, members, joined))
                members = joined = frozenset()
    if not found and speaks:
        raise ParseError("memberships", "corosync has not formed a membership since it started", excerpt=text[:80])
    return tuple(found) or (Formation(lines[0][0], frozenset()),)


def _ids(text: str) -> frozenset[int]:
    return frozenset(map(int, text.split()))


EVIDENCE = ParsedSection("evidence", (*SOURCES, *REACH_SOURCES), formations)
"""The memberships that corosync has formed since it started, oldest first; they show when a node went offline.

A procedure that requests this section also gets :attr:`ClusterFacts.proofs`, gathered from every vantage point.
"""
