"""The reports of ``runbook.list``, ``show``, ``print``, ``lint`` and ``rehearse``."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.core.report import ClusterReport
from pvefleet.core.task_call import TaskCall
from pvefleet.features.runbooks.filled import FilledRunbook


@dataclass(frozen=True, slots=True)
class RunbookRow:
    """One runbook in the list.

    Attributes:
        name: the runbook's name on the command line.
        when: when to use the runbook.
        touches: the possible impact, and what is affected.
        takes: the typical duration.
        own: True for a user's runbook, which is stored next to hosts.toml.
        fits: the messages of the findings that the runbook matches; empty if it matches none.
        command: the command that runs the runbook for the first of these findings; empty if it matches none.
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
    """The report of ``runbook.list``. Its findings are those of ``cluster.check``.

    Attributes:
        runbooks: all runbooks. Matching runbooks come first, ordered by the severity of their findings.
        unreadable: the error for each user's runbook that is invalid and therefore not listed.
    """

    runbooks: tuple[RunbookRow, ...]
    unreadable: tuple[str, ...]

    @property
    def next_command(self) -> str:
        """The command that runs the first matching runbook."""
        return self.runbooks[0].command if self.runbooks else ""

    @property
    def names(self) -> Iterator[str]:
        """The names that ``-o name`` prints."""
        return (runbook.name for runbook in self.runbooks)


@dataclass(frozen=True, slots=True)
class RunbookReport:
    """A filled-in runbook: the report of ``runbook.show``, and the plan of ``runbook.run``.

    Attributes:
        cluster: the cluster's name.
        taken_at: when the nodes were read, UTC ISO 8601.
        runbook: the runbook and its steps.
        findings: the current findings that the runbook matches.
        notes: what could not be read and is therefore not filled in.
        refusal: why a run would be refused; empty if no blocker is known.
        next_command: the command that runs the runbook.
        brief: True if only the titles of the steps are shown.
        exit_code: 0, or 3 for a plan that would be refused.
        file: the path of a user's runbook; empty for a shipped runbook.
    """

    cluster: str
    taken_at: str
    runbook: FilledRunbook
    findings: tuple[Finding, ...]
    notes: tuple[str, ...]
    refusal: str
    next_command: str
    brief: bool = False
    exit_code: ExitCode = ExitCode.OK
    file: str = ""

    def for_path(self, path: str) -> RunbookReport:
        """Return the report with *path* in its next command, because the bare name may select another runbook."""
        if not isinstance(self.next_command, TaskCall):
            return self
        name = self.runbook.name
        return replace(self, next_command=self.next_command.map(lambda word: path if word == name else word))


@dataclass(frozen=True, slots=True)
class NodeAddresses:
    """The addresses of a node.

    Attributes:
        name: the node's Proxmox VE name.
        login: ``user@host:port``; empty if hosts.toml was not read.
        links: the node's corosync addresses.
        bmc: the address of the node's BMC; empty if it has none.
    """

    name: str
    login: str
    links: tuple[str, ...]
    bmc: str


@dataclass(frozen=True, slots=True)
class GuestRow:
    """A guest in the list on a printed page.

    Attributes:
        vmid: the guest's ID.
        name: the guest's name; empty if it has none.
        node: the Proxmox VE name of the node that owns the guest.
        ha: whether HA manages the guest.
        running: whether the guest was seen running.
        replicas: the targets of its replication jobs.
    """

    vmid: str
    name: str
    node: str
    ha: bool
    running: bool
    replicas: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class PaperReport:
    """The report of ``runbook.print``.

    Attributes:
        cluster: the cluster's name.
        taken_at: when the nodes were read, UTC ISO 8601.
        nodes: the addresses of each node.
        copies: the runbook. If it concerns one node and that node is not known, there is one copy for each node.
        notes: what could not be read and is therefore not filled in.
        exit_code: 0.
        guests: the guests of the cluster.
    """

    cluster: str
    taken_at: str
    nodes: tuple[NodeAddresses, ...]
    copies: tuple[FilledRunbook, ...]
    notes: tuple[str, ...]
    exit_code: ExitCode = ExitCode.OK
    guests: tuple[GuestRow, ...] = ()


@dataclass(frozen=True, slots=True)
class LintReport:
    """The report of ``runbook.lint``.

    Attributes:
        cluster: the cluster in hosts.toml for which the runbooks were filled in.
        files: the number of files checked.
        mistakes: the errors, each with its file name.
        notes: what could not be checked.
        exit_code: 0, or 5 if there is an error.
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
        title: the step's title.
        phase: the step's last phase in the run journal.
        why: the reason recorded for that phase.
        seconds: the time since the end of the previous step; None if the run did not reach this step.
    """

    title: str
    phase: str
    why: str
    seconds: int | None


@dataclass(frozen=True, slots=True)
class RehearsalReport:
    """The report of ``runbook.rehearse``.

    Attributes:
        cluster: the cluster on which the lab was modeled.
        runbook: the runbook's name.
        settings: the parameters, each as ``NAME=VALUE``.
        steps: the steps in order.
        seconds: the duration of the run, excluding the time to build the lab.
        findings: the lab's faults at the end that did not exist before the fault was injected.
        unlike: how the lab differed from the cluster.
        exit_code: 0 if the run finished and left the lab healthy, otherwise 5.
    """

    cluster: str
    runbook: str
    settings: tuple[str, ...]
    steps: tuple[TimedStep, ...]
    seconds: int
    findings: tuple[Finding, ...]
    unlike: tuple[str, ...]
    exit_code: ExitCode
