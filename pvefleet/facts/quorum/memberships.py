"""The corosync memberships in a node's journal, which show since when another node has been offline.

The time of the latest membership is not enough: the surviving nodes form new ones among themselves, repeatedly on a
busy node.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.quorum.corosync import REACH_SOURCES
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class Formation:
    """One corosync membership.

    Attributes:
        since: when it was formed, in seconds since the epoch by the node's clock.
        members: corosync node IDs; empty if the journal begins after the membership was formed.
        joined: the members that were not in the previous membership. This includes a node that was missing only
            briefly, because its membership in the meantime is unknown.
    """

    since: float
    members: frozenset[int]
    joined: frozenset[int] = frozenset()


_JOURNAL = "journalctl -q --no-pager -o short-unix"
_MAX_LINES = 300
# Always sort newest first: some releases of journalctl reverse the order if -g and -n are combined. A journal without
# a matching line begins after the last change, so the time of its first line is a bound too. That does not hold if the
# search has failed. With -g, exit status 1 without an error message means that nothing matched.
_READ = rf"""
output=$({_JOURNAL} -u corosync -g 'starting up|new membership|Members\[' -r -n {_MAX_LINES} 2>&1)
case $?:$output in
[01]:) {_JOURNAL} | head -n 1 ;;
0:*) printf '%s\n' "$output" ;;
*) printf '%s\n' "$output" >&2; exit 1 ;;
esac
"""
# Allow for a long journal on a busy node: no other source shows since when a node has been offline.
SOURCES = (Source("memberships", _READ, 10),)

_LINE = re.compile(r"(\d+\.\d+) (.*)")
_JOINED = re.compile(r"A new membership .* joined:((?: \d+)+)")
_MEMBERS = re.compile(r"\[QUORUM\] Members\[\d+\]:((?: \d+)*)(\\?)")


def parse_formations(answers: Answers) -> Seen[tuple[Formation, ...]]:
    """Return the journal's memberships since corosync last started, oldest first. The tuple is never empty."""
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
    corosync_logged = False
    for when, message in lines:
        if "starting up" in message:
            # Discard earlier memberships: a crash may have lost the end of the journal.
            found, corosync_logged = [], True
        elif joined_match := _JOINED.search(message):
            joined, corosync_logged = _ids(joined_match[1]), True
        elif members_match := _MEMBERS.search(message):
            corosync_logged = True
            members |= _ids(members_match[1])
            # A long list continues on the next line.
            if not members_match[2]:
                found.append(Formation(when, members, joined))
                members = joined = frozenset()
    if not found and corosync_logged:
        raise ParseError("memberships", "corosync has not formed a membership since it started", excerpt=text[:80])
    return tuple(found) or (Formation(lines[0][0], frozenset()),)


def _ids(text: str) -> frozenset[int]:
    return frozenset(map(int, text.split()))


EVIDENCE = ParsedSection("evidence", (*SOURCES, *REACH_SOURCES), parse_formations)
"""The memberships that corosync has formed since it started, oldest first; they show when a node went offline.

A procedure that requests this section also gets :attr:`ClusterFacts.proofs`, gathered from every vantage point.
"""
