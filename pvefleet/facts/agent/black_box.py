"""The agent on a node, and its black box's records of nodes that cannot be read now."""

from __future__ import annotations

import json
import shlex
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source, expecting

FOLDER = "/var/lib/pvefleet/agent"
PEERS = f"{FOLDER}/peers.json"
LAST_SEEN = f"{FOLDER}/last-seen"
"""Holds, for each node, the last poll that read it successfully (``NAME.zip``) and a summary (``NAME.json``)."""
LAST_HEALTHY = f"{FOLDER}/last-healthy.zip"
CHANGE_RECORD = "/var/lib/pvefleet/changes"
"""The directory of :mod:`pvefleet.features.changes.sources.journal_on_node`."""
UNIT = "pvefleet-blackbox"
KEY_COMMENT_PREFIX = "pvefleet-agent:"
"""Prefixes the node name in the comment of root's key, so that the agent can tell its lines from an operator's."""
_FORMAT = 1


@dataclass(frozen=True, slots=True)
class Agent:
    """An installed agent. *age* is the seconds since the last black box write or, before that, since installation."""

    version: str
    age: float


@dataclass(frozen=True, slots=True)
class LastReplica:
    """A replication job and the time of its replica, in seconds since the epoch; 0 if the time is unknown."""

    job: str
    target: str
    of: int


@dataclass(frozen=True, slots=True)
class LastGuest:
    """A guest as its node last reported it.

    Attributes:
        awaited_since: if the guest has not run since its node's recent boot, when it was last seen running; else 0.
    """

    vmid: int
    name: str
    state: str
    copies: tuple[LastReplica, ...]
    awaited_since: float = 0.0

    @property
    def was_running(self) -> bool:
        """Whether the guest was running, or had yet to return after its node's boot."""
        return self.state == "running" or self.awaited_since > 0


@dataclass(frozen=True, slots=True)
class RunningGuests:
    """The guests that a record from the time *at* counts as running: each VMID with when it was last seen running."""

    at: float
    guests: tuple[tuple[int, float], ...]


@dataclass(frozen=True, slots=True)
class LastSeen:
    """The last known state of a node.

    Attributes:
        node: the node's name in the cluster.
        at: when the node was read, in seconds since the epoch.
        fingerprint: identifies the cluster that the node was in.
        boot_id, uptime: the node's boot at that time; empty and 0 if release 0.2.0 or older wrote the record.
        before_boot: what the node's last record from before that boot counted as running.
    """

    node: str
    at: float
    fingerprint: str
    guests: tuple[LastGuest, ...]
    boot_id: str = ""
    uptime: float = 0.0
    before_boot: RunningGuests | None = None

    @property
    def running(self) -> RunningGuests:
        """The guests that count as running if the node has failed since this record."""
        seen = ((guest.vmid, guest.awaited_since or self.at) for guest in self.guests if guest.was_running)
        return RunningGuests(self.at, tuple(seen))

    @property
    def line(self) -> str:
        """The JSON line that the black box stores."""
        return json.dumps({"format": _FORMAT, **asdict(self)}) + "\n"


_AGENT = f"""\
[ -s {FOLDER}/version ] && {{ read -r version <{FOLDER}/version; }} 2>/dev/null || return 0
[ -e {FOLDER}/blackbox.zip ] && file=blackbox.zip || file=version
echo "$version $(stat -c %Y "{FOLDER}/$file")"
"""
SOURCES = (Source("agent", _AGENT, 2, quick=True, inline=True),)


def last_seen_source(names: Sequence[str]) -> Source:
    """Return a source for the summaries of these nodes. It is large and rarely needed, so a follow-up poll runs it."""
    files = shlex.join(f"{LAST_SEEN}/{name}.json" for name in names)
    return Source("last-seen", f'for file in {files}; do [ ! -e "$file" ] || cat "$file"; done', 2)


def parse_agent(answers: Answers) -> Agent | None:
    """Return the node's agent, or None if none was found."""

    def parse(text: str) -> Agent | None:
        version, _, written = text.strip().partition(" ")
        return Agent(version, answers.ended - int(written)) if written.isdecimal() else None

    return answers.read("agent", FOLDER, parse).or_none


def parse_last_seen(answers: Answers) -> Seen[tuple[LastSeen, ...]] | None:
    """Return the black box's records of other nodes, or None if they were not requested."""
    return answers.read_if_requested("last-seen", LAST_SEEN, lambda text: tuple(map(parse_summary, text.splitlines())))


def parse_summary(line: str) -> LastSeen:
    """Parse the JSON line that :attr:`LastSeen.line` returns."""
    with expecting("last-seen", "the record is corrupt", line):
        record = json.loads(line)
        if record["format"] != _FORMAT:
            raise ParseError("last-seen", f"the record was written by a newer pvefleet (format {record['format']})")
        guests = tuple(
            LastGuest(
                int(guest["vmid"]),
                str(guest["name"]),
                str(guest["state"]),
                tuple(LastReplica(str(copy["job"]), str(copy["target"]), int(copy["of"])) for copy in guest["copies"]),
                float(guest.get("awaited_since", 0)),
            )
            for guest in record["guests"]
        )
        before_boot = None
        if before := record.get("before_boot"):
            seen = tuple((int(vmid), float(at)) for vmid, at in before["guests"])
            before_boot = RunningGuests(float(before["at"]), seen)
        boot = str(record.get("boot_id", "")), float(record.get("uptime", 0)), before_boot
        return LastSeen(str(record["node"]), float(record["at"]), str(record["fingerprint"]), guests, *boot)


BLACK_BOX = ParsedSection("black-box", SOURCES, parse_last_seen, notes_only=True)
"""The agent and, after a follow-up poll, its black box's records of nodes that cannot report their guests now."""
