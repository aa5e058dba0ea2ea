"""Before a cluster is made or grows: who is to be in it, and what the nodes found out about one another."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.cluster.report import ClusterReport
from pvefleet.cluster.standing_checks import Standing as Standing
from pvefleet.cluster.status import LinkAddress

SLOW_MS = 5.0
"""A round trip from which on a link is slow for corosync."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A node that is to join a cluster, or to begin one.

    Attributes:
        links: link number and the node's address on it, in the order of the numbers.
    """

    name: str
    links: tuple[tuple[int, str], ...]
    votes: int = 1


@dataclass(frozen=True, slots=True)
class LinkEnd:
    """A node's end of one link.

    Attributes:
        mtu: of the interface that has the address.
        port: the UDP port that corosync uses there.
    """

    link: int
    address: str
    mtu: int
    port: int


@dataclass(frozen=True, slots=True)
class Participant:
    """A node that is asked what it reaches, and is to be reached.

    Attributes:
        host: the address by which other nodes reach its SSH and its API: that of its name.
        member: is it in the cluster already? Between members corosync itself says whether its packets arrive.
    """

    name: str
    pve_name: str
    host: str
    ends: tuple[LinkEnd, ...]
    member: bool


@dataclass(frozen=True, slots=True)
class Path:
    """What goes from one node to another over one link.

    Attributes:
        link: its number.
        address: the far end.
        latency_ms: of the round trip, the median of a few pings; None without any reply.
        mtu: of the interface at the near end.
        whole: do packets of that size arrive in one piece? None without any reply.
        heard: do datagrams arrive that are for corosync's port? None where that was not seen.
        lost: pings without a reply.
        sent: pings.
    """

    link: int
    address: str
    latency_ms: float | None
    mtu: int
    whole: bool | None
    heard: bool | None
    lost: int
    sent: int


@dataclass(frozen=True, slots=True)
class Pair:
    """What one node finds out about another; the other way round is a pair of its own.

    Attributes:
        source, target: names in hosts.toml.
        resolves: what the target's name resolves to at the source; None where that was not seen.
        ssh, api: does the target take connections to TCP port 22, and to 8006? None where that was not seen.
        trusted: would root of the source get into the target by key, without a question? None where that was not seen.
        paths: one for each link that both have.
    """

    source: str
    target: str
    resolves: tuple[str, ...] | None
    ssh: bool | None
    api: bool | None
    trusted: bool | None
    paths: tuple[Path, ...]


@dataclass(frozen=True, slots=True)
class Pairs:
    """Every pair of nodes in both directions.

    Attributes:
        silent: names of nodes that could not be, each with the reason.
    """

    all: tuple[Pair, ...]
    silent: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class PreflightRow:
    """One node of hosts.toml.

    Attributes:
        name: its name there.
        standing: see :class:`Standing`.
        comes: is it one of those that the command is about?
        version: of pve-manager.
        clock_offset_seconds: its clock minus ours.
        addresses: on the links that it has or is to have.
        guests: how many configurations of guests it would bring; None where that was not seen, or it is a member.
    """

    name: str
    standing: Standing
    comes: bool
    version: str | None
    clock_offset_seconds: float | None
    addresses: tuple[LinkAddress, ...]
    guests: int | None


class SuiteOutcome(StrEnum):
    """What became of a test of the acceptance suite."""

    PASSED = "passed"
    FAILED = "failed"
    SKIPPED = "skipped"


@dataclass(frozen=True, slots=True)
class SuiteTest:
    """One test of the acceptance suite on one node.

    Attributes:
        node: its name in hosts.toml; empty for a test that is about all of them.
        name: what it says, in words.
        outcome: see :class:`SuiteOutcome`.
        why: the first line of what it says where it has not passed.
    """

    node: str
    name: str
    outcome: SuiteOutcome
    why: str


@dataclass(frozen=True, slots=True)
class PreflightReport(ClusterReport):
    """The whole of ``cluster.preflight``.

    Attributes:
        founder: the node that would begin it; empty where there is one.
        nodes: the members, and those that are to join.
        pairs: what each of them finds out about each other one.
        suite: what the acceptance suite says; empty where it was not asked for.
    """

    about = "the join pre-checks"

    founder: str
    nodes: tuple[PreflightRow, ...]
    pairs: tuple[Pair, ...]
    suite: tuple[SuiteTest, ...]
