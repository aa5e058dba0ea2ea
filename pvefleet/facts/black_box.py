"""BLACK_BOX: the agent on a node, and what it has kept of nodes that cannot speak for themselves now."""

from __future__ import annotations

import json
import shlex
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

FOLDER = "/var/lib/pvefleet/agent"
PEERS = f"{FOLDER}/peers.json"
LAST_SEEN = f"{FOLDER}/last-seen"
"""For each node the last look at the cluster in which it was well read, ``NAME.zip``, and the gist, ``NAME.json``."""
UNIT = "pvefleet-blackbox"
KEY_MARK = "pvefleet-agent:"
"""With a node's name, the comment of its root's key: by that the agent tells its own lines from an operator's."""
_FORMAT = 1


@dataclass(frozen=True, slots=True)
class Agent:
    """An installed agent, and the seconds since its black box was written; since its installation before the first."""

    version: str
    age: float


@dataclass(frozen=True, slots=True)
class LastCopy:
    """A replication job, and the moment that its copy is of, in seconds since the epoch; 0 where none is known."""

    job: str
    target: str
    of: int


@dataclass(frozen=True, slots=True)
class LastGuest:
    """A guest as its node last told of it."""

    vmid: int
    name: str
    state: str
    copies: tuple[LastCopy, ...]


@dataclass(frozen=True, slots=True)
class LastSeen:
    """A node, by its name in the cluster, as it was *at* so many seconds since the epoch, in which cluster."""

    node: str
    at: float
    fingerprint: str
    guests: tuple[LastGuest, ...]

    @property
    def line(self) -> str:
        """As a black box keeps it."""
        return json.dumps({"format": _FORMAT, **asdict(self)}) + "\n"


_AGENT = f"""\
cd {FOLDER} 2>/dev/null && [ -s version ] && read -r version <version || exit 0
[ -e blackbox.zip ] && file=blackbox.zip || file=version
echo "$version $(stat -c %Y "$file")"
"""
SOURCES = (Source("agent", _AGENT, 2, quick=True),)


def last_seen_source(names: Sequence[str]) -> Source:
    """Return what reads the gist of these nodes: for a second look, as it is not small and seldom needed."""
    files = shlex.join(f"{LAST_SEEN}/{name}.json" for name in names)
    return Source("last-seen", f'for file in {files}; do [ ! -e "$file" ] || cat "$file"; done', 2)


def agent(answers: Answers) -> Agent | None:
    """Return the node's agent; None where none was seen."""

    def parse(text: str) -> Agent | None:
        version, _, written = text.strip().partition(" ")
        return Agent(version, answers.ended - int(written)) if written.isdecimal() else None

    return answers.read("agent", FOLDER, parse).value


def last_seen(answers: Answers) -> Seen[tuple[LastSeen, ...]] | None:
    """Return what the node's black box has of others; None where it was not asked."""
    if "last-seen" not in answers.by_name:
        return None
    return answers.read("last-seen", LAST_SEEN, lambda text: tuple(map(_gist, text.splitlines())))


def _gist(line: str) -> LastSeen:
    try:
        kept = json.loads(line)
        if kept["format"] != _FORMAT:
            raise ParseError("last-seen", f"the record was written by a newer pvefleet (format {kept['format']})")
        guests = tuple(
            LastGuest(
                int(one["vmid"]),
                str(one["name"]),
                str(one["state"]),
                tuple(LastCopy(str(copy["job"]), str(copy["target"]), int(copy["of"])) for copy in one["copies"]),
            )
            for one in kept["guests"]
        )
        return LastSeen(str(kept["node"]), float(kept["at"]), str(kept["fingerprint"]), guests)
    except (json.JSONDecodeError, KeyError, TypeError, RecursionError) as error:
        raise ParseError("last-seen", "the record is corrupt", excerpt=line[:80]) from error


BLACK_BOX = ParsedSection("black-box", SOURCES, last_seen, notes_only=True)
"""The agent and, after a follow-up poll, its black box's records of nodes that cannot report their guests now."""
