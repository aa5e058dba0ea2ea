"""A procedure: the definition of one command that changes the cluster. No I/O."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import ClassVar, Generic, TypeVar

from pvefleet.core.advice import NextStep
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.reports.runs import Details
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.steps import ActionStep
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster

P = TypeVar("P")
Secrets = Mapping[str, str | Callable[[bool], bytes]]
"""By the name of a secret: the path of its file, or a function that reads it. The argument allows a prompt."""


class NothingToDo(Refused):
    """Raised by :meth:`Procedure.premise` if the goal already holds.

    The message describes the current state. A hint from ``suggest`` becomes the next command.
    """


class SafetyCritical(str):
    """An entry of ``Traits.depends_on`` without which the plan could lose data. Its timeout cannot be accepted."""


@dataclass(frozen=True, slots=True)
class Confirmation:
    """The *text* that the operator must type, and the *broader* texts that consent to more and are accepted too."""

    text: str = ""
    broader: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Traits:
    """The constant properties of a procedure.

    Attributes:
        depends_on: sources without which the plan may be wrong although no pre-check refuses it, as paths for
            ``NodeFacts.part``, such as ``quorum`` or ``ha.watchdog``. If one timed out on any node, the plan is refused
            until the operator accepts that.
        stops_all: a failed lane stops the other lanes. If False, the lanes are independent and each runs to its end.
        keeps_backup: every node backs up its configuration before the first step.
        is_rescue: leave out a node with a full or read-only disk if no step acts there, as for ``rescued_guests``.
        edits_cluster_files: every node on which a step acts must be able to write to /etc/pve. If False, as for a
            rescue, only the nodes that change or receive a guest must.
        members_only: ignore nodes that hosts.toml lists but that have not joined the cluster yet.
        step_guard: returns an action with the further gates that it needs in this cluster, before each attempt.
            Its other arguments are the cluster, and the accepted risks as ``CODE:SUBJECT``.
        per_guest_codes: codes of findings that exclude only the affected guest instead of refusing the whole change.
        status_task: the report that shows what the procedure changes; advised after a failure.
        next_task: the default next command after success, or if there is nothing to do; empty for none.
    """

    depends_on: tuple[str, ...] = ()
    stops_all: bool = True
    keeps_backup: bool = False
    is_rescue: bool = False
    edits_cluster_files: bool = True
    members_only: bool = False
    step_guard: Callable[[ActionStep, Cluster, Collection[str]], ActionStep] | None = None
    per_guest_codes: frozenset[str] = frozenset()
    status_task: str = "cluster.status"
    next_task: str = ""

    @property
    def status_command(self) -> TaskCall:
        """The command line of *status_task*."""
        return TaskCall(self.status_task)

    @property
    def next_command(self) -> str:
        """The command line of *next_task*; empty for none."""
        return self.next_task and TaskCall(self.next_task)


class Procedure(ABC, Generic[P]):
    """The definition of one command that changes the cluster: a frozen dataclass whose fields are its options.

    A procedure performs no I/O. It describes the change, and the engine executes it as a *run*:

    1. Poll the nodes for what the plan asks. :meth:`findings` are the pre-checks, which can refuse the change.
    2. :meth:`premise` extracts the *premise*: the few facts that the plan depends on, such as the guests to move.
    3. :meth:`lanes` builds the plan from the premise. A *lane* is a sequence of steps; lanes run in parallel.
    4. Show the plan and get the operator's consent. ``--plan`` stops before the prompt.
    5. Take the *lease*, a lock on every node, and plan again. If the premise has changed, nothing runs.
    6. Write the options and the premise to the run journal, then execute each :class:`Step` and journal its result.
    7. Release the lease, unless the run has stopped with work half done.

    From the journal, any host can rebuild the steps to resume the run (``run.resume``), revert it (``run.undo``) or
    abort it and revert only its temporary settings (``run.clean``).

    A subclass of ``Procedure[PREMISE]`` must define ``name`` and the abstract members. The rest is optional.
    """

    __slots__ = ()

    name: ClassVar[str]
    """The command's name, such as ``cluster.restart-corosync``."""

    extra_reads: ClassVar[Reads] = frozenset()
    """What the plan cannot ask for: QUORUM as a cheaper base, other clusters, and what it uses only ``if_polled``."""

    traits: ClassVar[Traits] = Traits()

    @property
    @abstractmethod
    def summary(self) -> str:
        """The change as a clause that begins with a verb: ``restart corosync on every node``."""

    @abstractmethod
    def premise(self, cluster: Cluster) -> P:
        """Return the facts that the plan depends on. Raise :class:`NothingToDo` if the goal already holds."""

    @abstractmethod
    def lanes(self, premise: P) -> Iterator[Lane]:
        """Yield the lanes. They must depend only on the options and *premise*, so that any host can rebuild them."""

    def findings(self, cluster: Cluster) -> Iterator[Finding]:  # noqa: ARG002
        """Yield the pre-check results. A critical finding refuses the change unless it is acceptable and accepted."""
        return iter(())

    def late_findings(self, cluster: Cluster) -> Iterator[Finding]:  # noqa: ARG002
        """Yield the findings that can first appear during the run, and that ``run.resume --accept`` may accept."""
        return iter(())

    def detailed_summary(self, premise: P) -> str:  # noqa: ARG002
        """Return :attr:`summary` with details from the premise: ``restart corosync on 3 nodes``."""
        return self.summary

    @property
    def nothing_to_do_reason(self) -> str:
        """A clause that explains why a plan has no steps."""
        return ""

    def confirmation(self, premise: P | None) -> Confirmation:  # noqa: ARG002
        """Return the text that the operator must type. Without a text, a plain "yes" is enough.

        That applies if nothing is lost beyond the risks that the operator has accepted. *premise* is None for a plan
        that has none, because it was refused or there is nothing to do.
        """
        return Confirmation()

    def impact(self, premise: P, cluster: Cluster) -> tuple[str, ...]:  # noqa: ARG002
        """Return a few short lines on the affected guests and their downtime or worst-case data loss.

        They are printed directly above the prompt. Shorten long lists of guests with ``core.formatting.listed``.
        """
        return ()

    def plan_details(self, premise: P | None, cluster: Cluster) -> Details:  # noqa: ARG002
        """Return the tables and the diff that the plan shows. *premise* is as for :meth:`confirmation`."""
        return Details()

    def run_details(self, outcome: Outcome[P]) -> Details:  # noqa: ARG002
        """Return the tables and the notes that the report of the run shows."""
        return Details()

    def advice(self, outcome: Outcome[P]) -> Iterator[NextStep]:  # noqa: ARG002
        """Yield what the operator needs to know or do next.

        The first step from ``suggest`` becomes the report's next command. While the run is open, its lease blocks other
        changes, so the engine keeps only a suggestion to resume or abort the run.
        """
        return iter(())

    def record_of_refusal(self, cluster: Cluster) -> ActionStep | None:  # noqa: ARG002
        """Return a step that a refused command still performs, without a run. It may write only our own records."""
        return None

    def rescued_guests(self, premise: P) -> tuple[int, ...]:  # noqa: ARG002
        """Return the VMIDs of a rescue command, which a stopped run that concerns other guests must not block."""
        return ()

    @property
    def allowed_in_split_brain(self) -> bool:
        """Whether the run may start or resume while two partitions are quorate. It may only stop guests or nodes."""
        return False

    @property
    def special_hosts(self) -> SpecialHosts:
        """The hosts that the run does not treat as ordinary cluster members."""
        return SpecialHosts()

    def with_statements(self, off: tuple[tuple[str, str], ...]) -> Procedure[P] | None:  # noqa: ARG002
        """Return the procedure with further statements that nodes are off, or None if only ``--off`` may give them.

        A rescue overrides this. It then uses the statements of earlier runs, and asks on a terminal.
        """
        return None

    @property
    def secrets(self) -> Secrets:
        """The source of each secret that the commands need and that the operator does not type."""
        return {}
