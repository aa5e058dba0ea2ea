"""Records for the pre-checks of creating or joining a cluster: the nodes involved and their connectivity."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.finding import Severity
from pvefleet.core.findings.preflight import NO_QUORUM_UNTIL_SECOND_NODE
from pvefleet.core.report import ClusterReport, LinkAddress, SuiteTest
from pvefleet.core.task_call import TaskCall
from pvefleet.model.nodes.standing import Standing

SLOW_LINK_MS = 5.0
"""The round-trip time in milliseconds from which a link is too slow for corosync."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A node that is going to join or create a cluster.

    Attributes:
        links: pairs of link number and the node's address on that link, sorted by link number.
    """

    name: str
    links: tuple[tuple[int, str], ...]
    votes: int = 1


@dataclass(frozen=True, slots=True)
class LinkEnd:
    """A node's endpoint on one link.

    Attributes:
        mtu: the MTU of the interface that has the address.
        port: the UDP port that corosync uses on this link.
    """

    link: int
    address: str
    mtu: int
    port: int


@dataclass(frozen=True, slots=True)
class Participant:
    """A node that takes part in the connectivity tests, as both source and target.

    Attributes:
        host: the address of the node's hostname, at which other nodes reach its SSH server and its API.
        member: whether the node is already in the cluster. Between members, corosync reports whether packets arrive.
    """

    name: str
    pve_name: str
    host: str
    ends: tuple[LinkEnd, ...]
    member: bool


@dataclass(frozen=True, slots=True)
class Path:
    """The connectivity from one node to another over one link.

    Attributes:
        link: the link number.
        address: the target's address.
        latency_ms: the median round-trip time of a few pings; None if there was no reply.
        mtu: the MTU of the source's interface.
        whole: whether packets of that size arrive unfragmented; None if there was no reply.
        heard: whether UDP datagrams reach the corosync port; None if unknown.
        lost: the number of pings without a reply.
        sent: the number of pings sent.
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
    """The connectivity from one node to another. The opposite direction is a separate pair.

    Attributes:
        source, target: the names in hosts.toml.
        resolves: the addresses to which the source resolves the target's name; None if unknown.
        ssh, api: whether the target accepts connections on TCP ports 22 and 8006; None if unknown.
        trusted: whether root on the source can log in to the target by key without a prompt; None if unknown.
        paths: one entry for each link that both nodes have.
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
        silent: the nodes that could not be tested, each with the reason.
    """

    all: tuple[Pair, ...]
    silent: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class PreflightRow:
    """A node in hosts.toml.

    Attributes:
        name: the name in hosts.toml.
        standing: see :class:`Standing`.
        comes: whether the node is one of the candidates that the command checks.
        version: the pve-manager version.
        clock_offset_seconds: the node's clock minus the local clock.
        addresses: the node's current or planned link addresses.
        guests: the number of guest configurations that the node would bring; None if unknown or if it is a member.
    """

    name: str
    standing: Standing
    comes: bool
    version: str | None
    clock_offset_seconds: float | None
    addresses: tuple[LinkAddress, ...]
    guests: int | None


@dataclass(frozen=True, slots=True)
class PreflightReport(ClusterReport):
    """The report of ``cluster.preflight``.

    Attributes:
        founder: the node that would create the cluster; empty if the cluster exists.
        nodes: the members and the candidates.
        pairs: the connectivity from each of these nodes to each other one.
        suite: the results of the acceptance suite; empty if it was not requested.
    """

    scope = "the join pre-checks"

    founder: str
    nodes: tuple[PreflightRow, ...]
    pairs: tuple[Pair, ...]
    suite: tuple[SuiteTest, ...]

    @property
    def next_command(self) -> str:
        """The command that the pre-checks were for, unless they have found a problem that can be avoided."""
        problems = {finding.code for finding in self.findings if finding.severity is not Severity.INFO}
        joiners = ",".join(row.name for row in self.nodes if row.comes)
        if not joiners or problems - {NO_QUORUM_UNTIL_SECOND_NODE.code}:
            return ""
        if self.founder:
            return TaskCall("-H", self.founder, "cluster.create", self.cluster)
        return TaskCall("-H", joiners, "cluster.join")
