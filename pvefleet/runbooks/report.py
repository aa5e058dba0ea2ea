"""The reports of ``runbook.list``, ``show``, ``print``, ``lint`` and ``rehearse``."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from pvefleet.cluster.report import ClusterReport
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.runbooks.filled import Filled


@dataclass(frozen=True, slots=True)
class RunbookRow:
    """One runbook.

    Attributes:
        name: what an operator types.
        when: when to use it.
        touches: what it can cost, and whom.
        takes: how long it usually takes.
        own: is it one of those beside hosts.toml?
        fits: messages of the findings for which it is offered; empty where it is not.
        command: what runs it for the first of these; empty where it is not offered.
    """

    name: str
    when: str
    touches: str
    takes: str
    own: bool
    fits: tuple[str, ...]
    command: str


@dataclass(frozen=True, slots=True)
class RunbookListReport(ClusterReport):
    """The whole of ``runbook.list``; its findings are those of ``cluster.check``.

    Attributes:
        runbooks: those that fit first, by how bad their findings are.
        unreadable: why files of the operator's own are not among them.
    """

    runbooks: tuple[RunbookRow, ...]
    unreadable: tuple[str, ...]

    @property
    def advice(self) -> str:
        """What runs the first one that fits."""
        return self.runbooks[0].command if self.runbooks else ""

    @property
    def names(self) -> Iterator[str]:
        """What ``-o name`` prints."""
        return (one.name for one in self.runbooks)


@dataclass(frozen=True, slots=True)
class RunbookReport:
    """One runbook, filled in: ``runbook.show``, and the plan of ``runbook.run``.

    Attributes:
        cluster: the cluster's name.
        taken_at: when the nodes were read, UTC ISO 8601.
        runbook: its steps.
        findings: those of this minute for which it is offered.
        notes: what was not seen, and so is not filled in.
        refusal: why it would not be run; empty where nothing is known to speak against it.
        next_command: what runs it.
        brief: are the titles of its steps enough?
        exit_code: 0; of a plan 3 where it would be refused.
        file: the path of a user's runbook; empty for a shipped runbook.
    """

    cluster: str
    taken_at: str
    runbook: Filled
    findings: tuple[Finding, ...]
    notes: tuple[str, ...]
    refusal: str
    next_command: str
    brief: bool = False
    exit_code: ExitCode = ExitCode.OK
    file: str = ""


@dataclass(frozen=True, slots=True)
class NodeAddresses:
    """How a node is reached.

    Attributes:
        name: its own name.
        login: ``user@host:port``; empty where hosts.toml was not read.
        links: its addresses for corosync.
        bmc: that of its management controller; empty for none.
    """

    name: str
    login: str
    links: tuple[str, ...]
    bmc: str


@dataclass(frozen=True, slots=True)
class PaperReport:
    """The whole of ``runbook.print``.

    Attributes:
        cluster: the cluster's name.
        taken_at: when the nodes were read, UTC ISO 8601.
        nodes: how each is reached.
        copies: the runbook; once for each node where it is about one, and nothing says which.
        notes: what was not seen, and so is not filled in.
        exit_code: 0.
    """

    cluster: str
    taken_at: str
    nodes: tuple[NodeAddresses, ...]
    copies: tuple[Filled, ...]
    notes: tuple[str, ...]
    exit_code: ExitCode = ExitCode.OK


@dataclass(frozen=True, slots=True)
class LintReport:
    """The whole of ``runbook.lint``.

    Attributes:
        cluster: the one of hosts.toml that they were filled in for.
        files: how many were read.
        mistakes: each with its file.
        notes: what could not be looked at.
        exit_code: 0, or 5 with a mistake.
    """

    cluster: str
    files: int
    mistakes: tuple[str, ...]
    notes: tuple[str, ...]
    exit_code: ExitCode


@dataclass(frozen=True, slots=True)
class TimedStep:
    """A step of a rehearsal.

    Attributes:
        title: what it does.
        phase: the journal's last word on it.
        why: what was seen.
        seconds: from the end of the step before; None where the run did not come to it.
    """

    title: str
    phase: str
    why: str
    seconds: int | None


@dataclass(frozen=True, slots=True)
class RehearsalReport:
    """The whole of ``runbook.rehearse``.

    Attributes:
        cluster: the cluster that the lab was made like.
        runbook: its name.
        settings: its parameters, ``NAME=VALUE`` each.
        steps: in order.
        seconds: from the run's beginning to its end, without making the lab.
        findings: what was wrong with the lab in the end, and not before it was broken.
        unlike: in what the lab was not like the cluster.
        exit_code: 0 it has ended with a lab that is well; 5 not.
    """

    cluster: str
    runbook: str
    settings: tuple[str, ...]
    steps: tuple[TimedStep, ...]
    seconds: int
    findings: tuple[Finding, ...]
    unlike: tuple[str, ...]
    exit_code: ExitCode
