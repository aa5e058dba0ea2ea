"""The types that define a change: a procedure has lanes, a lane has steps, and a step has commands. No I/O."""

from __future__ import annotations

import shlex
from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Generic, TypeVar

from pvefleet.cluster.package_report import NodePackages
from pvefleet.cluster.run import GuestMove, RunReport
from pvefleet.cluster.verdict import Check
from pvefleet.core.errors import Refused
from pvefleet.core.evidence import OperatorStatement
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine.expected_findings import Expected
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.targets import Target
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads

P = TypeVar("P")


REFUSED = 75
"""Exit status (EX_TEMPFAIL) with which a pvefleet script reports that it made no change. Its last line says why."""


class NothingToDo(Refused):
    """Raised by :meth:`Procedure.premise` if the goal already holds. The message describes the current state."""


class SafetyCritical(str):
    """An entry of ``Procedure.depends_on`` without which the plan could lose data. Its timeout cannot be accepted."""


@dataclass(frozen=True, slots=True)
class Queued:
    """Options for a short command that is one of many on its node.

    The command is submitted in advance and waits in a queue on the node, which starts it as soon as a slot is free,
    even if pvefleet has exited. Use it only if the exit status is reliable, as it is for ``qm`` and ``pct``.

    Attributes:
        name: the task's name on the node. A task that is still running is not submitted again.
        seconds: the timeout, after which the command is stopped.
        max_parallel: how many queued commands may run on the node at the same time.
        unless: a shell command. If its output changes between submission and start, the command is not run, and the
            task ends with :data:`REFUSED` and the new output.
        keep_record: keep the task's record on the node even if the command succeeds.
        revocable: drop the task without a trace if, before it starts, the run is paused, taken over or closed.
        on_failure: argv to run if the command fails. It gets the exit status in ``$said`` and decides the result.
    """

    name: str
    seconds: float
    max_parallel: int
    unless: str = ""
    keep_record: bool = False
    revocable: bool = False
    on_failure: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Command:
    """One native command on one node.

    Its exit status is recorded, but the step's checks decide about success. The only exception is ``may_refuse``.

    Attributes:
        timeout: seconds after which the command is stopped on the node.
        stdin: standard input, which is never shown or journaled. Pass secrets here.
        note: text to show in the plan instead of an argv that is hard to read.
        may_refuse: the command is a pvefleet script that checks before it acts, and exit status :data:`REFUSED` means
            that the step made no change. The step's earlier commands must only prepare; later ones are skipped.
        stdin_prompt: the name of a secret, such as a password, that the operator enters and that becomes the standard
            input. Only the name is journaled.
        queued: run the command through the node's queue. It is submitted after the step's other commands.
        delayed: the command only schedules its effect, such as a reboot. If the run is interrupted in this step,
            ``run.undo`` waits for the effect before it reverts the earlier steps.
    """

    node: str
    argv: tuple[str, ...]
    timeout: float
    stdin: bytes = b""
    note: str = ""
    may_refuse: bool = False
    stdin_prompt: str = ""
    queued: Queued | None = None
    delayed: bool = False

    @property
    def shown(self) -> str:
        """The text that a plan prints for this command."""
        return self.note or shlex.join(self.argv)


@dataclass(frozen=True, slots=True)
class Remedy:
    """Commands that may complete a step whose checks have timed out. They run only if the *gate* holds."""

    title: str
    gate: tuple[Check, ...]
    act: tuple[Command, ...]


@dataclass(frozen=True, slots=True)
class Repair:
    """Advice for a step that has failed halfway: a *note* on the damage, and the *command* that repairs it."""

    note: str
    command: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """One change to the cluster, with the checks that allow it and the checks that prove its success.

    A check is a pure function from facts (the data read from the nodes in one poll) to a ``Verdict``. The engine:

    1. polls the nodes, and skips the step if all ``done`` checks already pass;
    2. evaluates the ``gate``, the pre-checks for this step. If the gate fails, the step is *refused* and runs nothing;
    3. writes its intent to the run journal and runs the commands in ``act``;
    4. polls until ``done`` and ``settled`` pass. The step is then *done*, or *stuck* if ``timeout`` expires first.

    A refused or stuck step stops its lane. On resume, a step that was interrupted while acting starts at 4, because its
    commands may still be running, and goes back to 1 if that fails. A finished step never acts again. If its effect
    is gone, the resume stops at the next step of the lane that has commands.

    Attributes:
        id: a name such as ``restart/pve02`` that identifies the step in the journal. It must never change.
        title: the description in the plan and in the progress output.
        gate: checks that must pass immediately before the commands run.
        act: the commands, in order.
        done: checks for the step's own lasting effect, independent of events elsewhere. They alone decide a skip.
        timeout: seconds to wait for ``done`` and ``settled`` after acting.
        targets: the guests, snapshots and jobs that the commands act on. The engine checks their identity in the gate.
        unlisted_loss: what the commands discard besides their ``targets``. A resume cannot check whether that data has
            changed, so it needs the typed confirmation again.
        data_checks: for a step that reverts a setting, the checks that protect data. If one fails, the step is
            skipped and reported with its ``repair``, and the lane continues.
        reads: the sections of facts that the checks need, besides the base facts.
        allow_cached_facts: the gate may use a poll from a moment ago. Set this only if the commands are harmless or
            repeat the check themselves, or if the previous step ends by polling everything that the gate needs.
        parallel: the nodes act at the same time, each running its own commands in order.
        gate_timeout: seconds to wait for a transient gate failure to clear. 0 fails immediately.
        gate_reads: further sections that only the gate needs. They are read before acting, not during verification.
        settled: checks that the cluster is healthy again. They are polled after acting and never cause a skip.
        watch: read-only commands, one per node, that exit as soon as another poll may show something new. They replace
            the pause between two polls, because polls put load on every node.
        steady: returns a value that must not change during ``stable_for``. A change restarts that period.
        stable_for: seconds for which ``done`` and ``settled`` must keep passing.
        timed: the step is a measurement, so its duration is reported even if the first poll finds it done.
        undo: the step that ``run.undo`` runs to revert this one, or None.
        restored_by: the id of the later step that reverts this step's temporary setting. Empty for a lasting change.
        temporary: the setting is temporary although no later step reverts it. ``run.clean`` reverts it with ``undo``.
        is_cleanup: the step removes leftovers of an earlier attempt. It is shown only if there are any.
        trust_journal: on resume, do not check the effect of the finished step, because later steps invalidate it.
        independent: later steps do not need this step's effect, so a resume only reports if it is gone.
        repeatable: the step makes a harmless temporary setting, which a resume makes again if it is gone and needed.
        atomic: the step either completes or has no effect, and is complete without its neighbors. A run in which only
            such steps have acted is closed after a failure and does not block other runs.
        verifies: the step has no commands and only checks the outcome of the earlier steps of its lane, which are
            complete at this point. If it fails, the run is closed and releases its lease, even if more steps follow.
        cfs_locks: locks in /etc/pve/priv/lock to wait for, besides those that the step's native commands take.
        remedy: tried once if the step has acted and its checks do not pass in time.
        repair: shown if the step has failed, and then advised once the run is undone or aborted. Also shown if a data
            check has skipped the step.
        leftovers: if the step has acted but not completed, finds the damage that a retry cannot repair, in one more
            poll of ``reads``. Each note is an instruction that introduces its command.
        expects: the findings that the step causes, for which the agent sends no alert until ``timeout`` expires.
        skip_if: makes this a decision without commands. Once its gate passes, the step is *skipped* if this check is
            met. The decision is journaled and not made again.
        skipped_with: the id of an earlier decision in the lane. If that was skipped, this step is skipped too.
    """

    id: str
    title: str
    gate: tuple[Check, ...]
    act: tuple[Command, ...]
    done: tuple[Check, ...]
    timeout: float
    targets: tuple[Target, ...] = ()
    unlisted_loss: str = ""
    data_checks: tuple[Check, ...] = ()
    reads: Reads = frozenset()
    allow_cached_facts: bool = False
    parallel: bool = False
    gate_timeout: float = 0.0
    gate_reads: Reads = frozenset()
    settled: tuple[Check, ...] = ()
    watch: tuple[Command, ...] = ()
    steady: Callable[[ClusterFacts], Hashable] | None = None
    stable_for: float = 0.0
    timed: bool = False
    undo: Step | None = None
    restored_by: str = ""
    temporary: bool = False
    is_cleanup: bool = False
    trust_journal: bool = False
    independent: bool = False
    repeatable: bool = False
    atomic: bool = False
    verifies: bool = False
    cfs_locks: tuple[str, ...] = ()
    remedy: Remedy | None = None
    repair: Repair | None = None
    leftovers: Callable[[ClusterFacts], Iterable[Repair]] | None = None
    expects: tuple[Expected, ...] = ()
    skip_if: Check | None = None
    skipped_with: str = ""


@dataclass(frozen=True, slots=True)
class Use:
    """A resource that lanes share, such as ``node:pve02`` or ``storage:tank``, and how many may use it at once."""

    name: str
    max_parallel: int = 1


@dataclass(frozen=True, slots=True)
class Lane:
    """A sequence of steps that run in order. The lanes of a run proceed in parallel, for example one per guest.

    Attributes:
        uses: resources that the lane occupies while it runs. It starts when all of them have a free slot.
        queued: the lane's commands wait in queues on the nodes, so the engine can poll less often.
        final: start only after all other lanes have ended, and only if none of them has stopped.
        wave: start only after all lanes with a lower number have ended, even if they have stopped. An undo runs the
            waves in reverse.
    """

    steps: tuple[Step, ...]
    uses: tuple[Use, ...] = ()
    queued: bool = False
    final: bool = False
    wave: int = 0


class Procedure(ABC, Generic[P]):
    """The definition of one command that changes the cluster: a frozen dataclass whose fields are its options.

    A procedure performs no I/O. It describes the change, and the engine executes it as a *run*:

    1. Poll the nodes for the facts in ``reads``. :meth:`findings` are the pre-checks, which can refuse the change.
    2. :meth:`premise` extracts the *premise*: the few facts that the plan depends on, such as the guests to move.
    3. :meth:`lanes` builds the plan from the premise. A *lane* is a sequence of steps; lanes run in parallel.
    4. Show the plan and get the operator's consent. ``--plan`` stops before the prompt.
    5. Take the *lease*, a lock on every node, and plan again. If the premise has changed, nothing runs.
    6. Write the options and the premise to the run journal, then execute each :class:`Step` and journal its result.
    7. Release the lease, unless the run has stopped with work half done.

    From the journal, any host can rebuild the steps to resume the run (``run.resume``), revert it (``run.undo``) or
    abort it and revert only its temporary settings (``run.clean``).

    A subclass must define ``name``, ``reads``, ``premise_type`` and the abstract members. The rest is optional.
    """

    __slots__ = ()

    name: ClassVar[str]
    """The command's name, such as ``cluster.restart-corosync``."""

    reads: ClassVar[Reads]
    """The sections of facts that :meth:`findings` and :meth:`premise` need, besides the base facts."""

    depends_on: ClassVar[tuple[str, ...]] = ()
    """Attributes of ``NodeFacts``, such as ``ha.watchdog``, without which the plan may be wrong although no check of
    the procedure refuses it. If one timed out on any node, the plan is refused until the operator accepts that."""

    premise_type: ClassVar[type[Any]]
    """The dataclass that :meth:`premise` returns."""

    stops_all: ClassVar[bool] = True
    """Whether a failed lane stops the other lanes. If False, the lanes are independent and each runs to its end."""

    keeps_backup: ClassVar[bool] = False
    """Whether every node backs up its configuration before the first step."""

    is_rescue: ClassVar[bool] = False
    """Whether to leave out a node with a full or read-only disk if no step acts there, as for ``rescued_guests``."""

    members_only: ClassVar[bool] = False
    """Whether to ignore nodes that hosts.toml lists but that have not joined the cluster yet."""

    per_guest_codes: ClassVar[frozenset[str]] = frozenset()
    """Codes of findings that exclude only the affected guest instead of refusing the whole change."""

    status_command: ClassVar[str] = f"{PROGRAM} cluster.status"
    """The command that shows the state of what this procedure changes. It is suggested after a refusal or failure."""

    resume_repairs: ClassVar[bool] = False
    """Whether ``run.resume`` repairs what a failed step has left, and is suggested instead of ``status_command``."""

    @property
    @abstractmethod
    def summary(self) -> str:
        """The change as a clause that begins with a verb: ``restart corosync on every node``."""

    @abstractmethod
    def premise(self, facts: ClusterFacts) -> P:
        """Return the facts that the plan depends on. Raise :class:`NothingToDo` if the goal already holds."""

    @abstractmethod
    def lanes(self, premise: P) -> Iterator[Lane]:
        """Yield the lanes. They must depend only on the options and *premise*, so that any host can rebuild them."""

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:  # noqa: ARG002
        """Yield the pre-check results. A critical finding refuses the change unless it is acceptable and accepted."""
        return iter(())

    def late_findings(self, facts: ClusterFacts) -> Iterator[Finding]:  # noqa: ARG002
        """Yield the findings that can first appear during the run, and that ``run.resume --accept`` may accept."""
        return iter(())

    def detailed_summary(self, premise: P) -> str:  # noqa: ARG002
        """Return :attr:`summary` with details from the premise: ``restart corosync on 3 nodes``."""
        return self.summary

    @property
    def nothing_to_do_reason(self) -> str:
        """A clause that explains why a plan has no steps."""
        return ""

    @property
    def next_command(self) -> str:
        """The command to suggest after success or if there was nothing to do. Empty for none."""
        return ""

    def next_command_for(self, facts: ClusterFacts) -> str:  # noqa: ARG002
        """Return the command to suggest if there was nothing to do. By default, that is :attr:`next_command`."""
        return self.next_command

    def confirmation_text(self, premise: P | None) -> str:  # noqa: ARG002
        """Return the text that the operator must type, or an empty string if a plain "yes" is enough.

        A plain "yes" is enough if nothing is lost beyond the risks that the operator has accepted. *premise* is None
        for a plan that has none, because it was refused or there is nothing to do.
        """
        return ""

    def alternative_confirmations(self, premise: P) -> tuple[str, ...]:  # noqa: ARG002
        """Return texts that are accepted besides the one that is shown: scripts still pass those of older releases."""
        return ()

    def impact(self, premise: P, facts: ClusterFacts) -> tuple[str, ...]:  # noqa: ARG002
        """Return up to four short lines on the affected guests and their downtime or worst-case data loss.

        They are printed directly above the prompt. Shorten long lists of guests with ``core.formatting.listed``.
        """
        return ()

    def diff(self, premise: P) -> tuple[str, ...]:  # noqa: ARG002
        """Return the planned changes to a file as the lines of a unified diff."""
        return ()

    def guest_moves(self, facts: ClusterFacts) -> tuple[GuestMove, ...]:  # noqa: ARG002
        """Return the planned outcome for each guest, which the plan shows as a table."""
        return ()

    def planned_packages(self, facts: ClusterFacts) -> tuple[NodePackages, ...]:  # noqa: ARG002
        """Return the pending package changes on each node, which the plan shows as a table."""
        return ()

    def moved(self, premise: P) -> tuple[GuestMove, ...]:  # noqa: ARG002
        """Return the location of each guest after a successful run."""
        return ()

    def follow_up_notes(self, premise: P) -> tuple[str, ...]:  # noqa: ARG002
        """Return what the operator needs to know or do after the change has been made."""
        return ()

    def notes_from_journal(self, premise: P, results: Mapping[str, Sequence[str]]) -> tuple[str, ...]:  # noqa: ARG002
        """Return notes for every report of the run. *results* has the journaled output of each step that has begun."""
        return ()

    def measure_result(self, premise: P, observe: Callable[[Reads], ClusterFacts]) -> tuple[str, ...]:  # noqa: ARG002
        """Poll once more with *observe* after a successful run, and return notes on the result."""
        return ()

    def leftover_notes(self, premise: P, observe: Callable[[Reads], ClusterFacts]) -> tuple[str, ...]:  # noqa: ARG002
        """Poll once more after any attempt, undo or abort, and return notes on what failed commands have left."""
        return ()

    def amend_report(self, report: RunReport, premise: P, observe: Callable[[Reads], ClusterFacts]) -> RunReport:  # noqa: ARG002
        """Return *report* with results that only a poll can show. This is also called for a run that has stopped."""
        return report

    def after_undo(self, premise: P, acted: frozenset[str]) -> tuple[str, ...]:  # noqa: ARG002
        """Return what an undo leaves behind, and how to remove it. *acted* is as for :meth:`recovery`."""
        return ()

    def alternatives(self, step: str) -> tuple[str, ...]:  # noqa: ARG002
        """Return what else to try if the step with id *step* is stuck, once ``run.clean`` has closed the run."""
        return ()

    @property
    def retry_command(self) -> str:
        """The command to suggest instead of :attr:`status_command` after a run that closed without success, if any."""
        return ""

    def recovery(self, premise: P, acted: frozenset[str]) -> tuple[tuple[str, ...], str]:  # noqa: ARG002
        """Return notes on what an unfinished run has left behind, and the command that restores it, if there is one.

        *acted* holds the ids of the steps that have acted, or may have.
        """
        return (), ""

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

    @property
    def switched_off(self) -> tuple[str, ...]:
        """Nodes that the run powers off. They release their lease before they go down."""
        return ()

    @property
    def optional_for_undo(self) -> tuple[str, ...]:
        """Nodes that do not need to be reachable for an undo."""
        return ()

    @property
    def operator_statements(self) -> Mapping[str, OperatorStatement]:
        """The operator's statements that nodes are powered off, by node name."""
        return {}

    @property
    def secret_files(self) -> Mapping[str, str]:
        """The file from which to read each secret that the commands need, by the secret's name."""
        return {}

    @property
    def secret_readers(self) -> Mapping[str, Callable[[bool], bytes]]:
        """The function that produces each other secret, such as a part of a backup. Its argument allows a prompt."""
        return {}
