"""The base class and shared rows of all reports about a cluster."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum

from pvefleet.core.advice import Fix, run_next
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.core.stored_names import NOT_STORED


class SuiteOutcome(StrEnum):
    """The result of a test in the acceptance suite."""

    PASSED = "passed"
    FAILED = "failed"
    SKIPPED = "skipped"


@dataclass(frozen=True, slots=True)
class SuiteTest:
    """One test of the acceptance suite on one node.

    Attributes:
        node: the name in hosts.toml; empty for a test that covers all nodes.
        name: a description of the test.
        outcome: see :class:`SuiteOutcome`.
        why: the first line of the test's message if it did not pass.
    """

    node: str
    name: str
    outcome: SuiteOutcome
    why: str


class LinkState(StrEnum):
    """The state of a link in one direction, as its source node reports it."""

    CONNECTED = "connected"
    DOWN = "down"
    UNKNOWN = "unknown"
    """The source node was not read or does not list the link."""


@dataclass(frozen=True, slots=True)
class LinkAddress:
    """A node's address on one corosync link."""

    link: int
    address: str


@dataclass(frozen=True, slots=True)
class LinkRow:
    """A link from one node to another, as the source node reports it."""

    link: int
    source: str
    target: str
    state: LinkState
    source_address: str
    target_address: str
    mtu: int | None


@dataclass(frozen=True, slots=True)
class QdeviceNode:
    """The QDevice state on one node: ``Connected``, ``Connecting``, ``Connect failed``, or why it is unknown."""

    node: str
    state: str
    is_known: bool = field(default=True, metadata=NOT_STORED)


@dataclass(frozen=True, slots=True)
class QdeviceRow:
    """The QDevice.

    Attributes:
        host: the QNetd server, with its port if a node reported it.
        algorithm: ``ffsplit`` or ``lms``.
        votes: the number of votes that the QDevice can cast; None if unknown.
        votes_cast: the number of votes that it casts for the main partition; None if unknown.
        connected: the nodes on which the QDevice is connected.
        others: the responding nodes on which it is not connected.
    """

    host: str
    algorithm: str
    votes: int | None
    votes_cast: int | None
    connected: tuple[str, ...]
    others: tuple[QdeviceNode, ...]


@dataclass(frozen=True, slots=True)
class QuorumRow:
    """The quorum state of the main partition: the quorate one, or else the largest one that was read.

    Attributes:
        quorate: whether the partition is quorate; None if no node reported it.
        total, expected, highest_expected, needed: numbers of votes.
        flags: the votequorum flags.
        qdevice_votes: the votes that the QDevice casts now; None if there is no QDevice.
        seen_by: the nodes that report this state.
        standalone: whether no node is in a cluster, so that quorum does not apply.
    """

    quorate: bool | None
    total: int | None
    expected: int | None
    highest_expected: int | None
    needed: int | None
    flags: tuple[str, ...]
    qdevice_votes: int | None
    seen_by: tuple[str, ...]
    standalone: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterReport:
    """The result of one poll of a cluster's nodes. Each command's report adds its own fields.

    Attributes:
        cluster: the cluster's name.
        taken_at: when the nodes were read, in UTC and ISO 8601.
        here: the local node if only that node was read; empty if all nodes were polled.
        nodes_total, nodes_read: the number of nodes, and the number that responded.
        findings: the findings, the most severe first.
        exit_code: the command's exit code.
    """

    cluster: str
    taken_at: str
    here: str
    nodes_total: int
    nodes_read: int
    findings: tuple[Finding, ...]
    exit_code: ExitCode
    is_config_only: bool = field(default=False, metadata=NOT_STORED)
    """Whether a saved configuration was read, and no node. *here* is then the node that it was saved on."""
    guests_known: bool = field(default=True, metadata=NOT_STORED)
    """Whether a guest list was read. If not, a report without guests does not mean that there are none."""

    @property
    def scope(self) -> str:
        """The part of the cluster that the report checks, to which its "OK" is limited. Empty for the whole cluster."""
        return ""

    @property
    def result(self) -> str:
        """What the headline says instead of "no problems found", if the report does not look for problems."""
        return ""

    @property
    def task(self) -> str:
        """The task of the report, if the fix of a finding leads there for details."""
        return ""

    @property
    def other_problem(self) -> str:
        """A clause that describes a problem that no finding reports."""
        return ""

    @property
    def next_command(self) -> str:
        """The command to run next, if it is not the command of the most severe finding."""
        return ""

    def last_steps(self) -> Fix:
        """Return the steps for the last line, if they are not those of the most severe finding."""
        return run_next(self.next_command)
