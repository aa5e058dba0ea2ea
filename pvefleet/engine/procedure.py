"""The words a procedure is written in: commands, steps, lanes. All data and pure functions."""

from __future__ import annotations

import shlex
from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, Generic, TypeVar

from pvefleet.cluster.run import GuestMove
from pvefleet.cluster.verdict import Check
from pvefleet.core.errors import Refused
from pvefleet.core.evidence import OperatorStatement
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads

P = TypeVar("P")


REFUSED = 75
"""Exit status by which a script of ours says that it has not acted, and why (its last line): EX_TEMPFAIL."""


class NothingToDo(Refused):
    """Raised by a premise where all is as wanted already: the message says what is."""


@dataclass(frozen=True, slots=True)
class Queued:
    """How a command is done that is one of many on its node, each a matter of seconds.

    It is begun ahead, goes on without us, and waits on the node for its turn: the next one begins at once where one
    ends. Only for commands whose exit status can be trusted, as that of ``qm`` and ``pct`` can.

    Attributes:
        name: by which the node's tasks tell of it: one that still runs is not begun again.
        seconds: it is stopped after so long.
        max_parallel: how many of such run there at the same time.
        unless: shell text: where it says something else at the turn than when the command was given, that is not run,
            and has ended with :data:`REFUSED` and these words.
        keep_record: is it to be seen afterwards that it was done, also where it ended well?
        revocable: is it as if it had never begun, where a pause was asked for before its turn, or the run is another
            process's or over by then?
        on_failure: argv of what is run where it fails, and decides how it has ended: it has the exit status as ``$said``.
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
    """One native command on one node. Its exit status is noted, never believed.

    The one exception is a script of ours that looks before it acts: it alone knows that it has not acted.

    Attributes:
        timeout: seconds until it is stopped on the node.
        stdin: secrets travel here; it is never shown or journalled.
        note: what an operator is shown in its place, where the argv says little.
        may_refuse: does exit status :data:`REFUSED` mean that the step has not acted? What stands before it in the step
            only prepares; what stands behind it is not run.
        stdin_prompt: a plain name, such as a password's, for what an operator types as its standard input. A journal has the
            name alone.
        queued: is it one of many, which wait on the node for their turn? It is begun behind all others of its step.
    """

    node: str
    argv: tuple[str, ...]
    timeout: float
    stdin: bytes = b""
    note: str = ""
    may_refuse: bool = False
    stdin_prompt: str = ""
    queued: Queued | None = None

    @property
    def shown(self) -> str:
        """The line a plan prints for it."""
        return self.note or shlex.join(self.argv)


@dataclass(frozen=True, slots=True)
class Remedy:
    """Commands that may complete a step whose checks have timed out. They run only if the *gate* holds."""

    title: str
    gate: tuple[Check, ...]
    act: tuple[Command, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """One change, with what must hold before and what proves it.

    Attributes:
        id: stable name, such as ``restart/pve02``: journal and resume match on it.
        reads: what its checks look at, beyond the base facts.
        gate_reads: what its gate looks at beyond that: once, before it acts, not while it is waited for.
        gate: safe to act now?
        allow_cached_facts: is what was seen a moment ago new enough for it? Only where the act cannot hurt, or looks once more
            itself, or where the step before ends with a look at all that the gate asks for.
        gate_timeout: seconds for which the gate is waited for, where it speaks of what passes; 0: it has to hold at once.
        parallel: do the nodes act side by side, each running its own commands in order?
        done: this step's own lasting effect, true whatever happens elsewhere; it alone decides to skip the step.
        settled: the cluster is well again; polled after acting, never a reason to skip.
        watch: commands, one for a node, that change nothing and end as soon as there may be something new to see: they
            run between two looks, which cost every node something, in the place of a pause.
        steady: what must not change while they are held, or None.
        timeout: seconds until ``done`` and ``settled`` must hold.
        stable_for: seconds they must then stay so.
        timed: is it run to learn how long that takes? Then a time is told even if the first look finds it done.
        undo: the step that takes this one back, or None.
        restored_by: id of the later step that puts back what this one sets for a time; empty for a lasting change.
        temporary: is it for a time, although no later step puts it back? ``run.clean`` does so by the undo.
        is_cleanup: is it there for what an earlier attempt may have left? It is told of only where there is such a thing.
        trust_journal: does it only see what later steps make untrue? Then the journal says whether it is done, not the world.
        atomic: is it done or as if never tried, and complete without the steps around it? A run that has got no further
            than through such steps is over, and keeps nobody out.
        verifies: the step has no commands and only checks the outcome of the earlier steps of its lane, which are
            complete at this point. If it fails, the run is over and releases its lease, even if more steps follow.
        cfs_locks: locks in /etc/pve/priv/lock to wait for, besides those that the step's native commands take.
        remedy: is tried once if the step has acted and its checks do not hold in time.
    """

    id: str
    title: str
    gate: tuple[Check, ...]
    act: tuple[Command, ...]
    done: tuple[Check, ...]
    timeout: float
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
    atomic: bool = False
    verifies: bool = False
    cfs_locks: tuple[str, ...] = ()
    remedy: Remedy | None = None


@dataclass(frozen=True, slots=True)
class Use:
    """Something that lanes use up, such as ``node:pve02`` or ``storage:tank``, and how many may at the same time."""

    name: str
    max_parallel: int = 1


@dataclass(frozen=True, slots=True)
class Lane:
    """Steps in order. Lanes run side by side as far as their uses allow. *ahead*: their tasks queue on the nodes.

    A *final* lane starts after all other lanes have ended, and only if none of them has stopped.
    """

    steps: tuple[Step, ...]
    uses: tuple[Use, ...] = ()
    ahead: bool = False
    final: bool = False


class Procedure(ABC, Generic[P]):
    """An ordered change: a frozen dataclass whose fields are the command's options.

    What has no default has to be said by each; the rest is for those that need it.
    """

    __slots__ = ()

    name: ClassVar[str]
    """What an operator types: ``cluster.restart-corosync``."""

    reads: ClassVar[Reads]
    """What findings and premise look at, beyond the base facts."""

    depends_on: ClassVar[tuple[str, ...]] = ()
    """Attributes of ``NodeFacts``, such as ``ha.watchdog``, without which the plan may be wrong although no check of
    the procedure refuses it. If one timed out on any node, the plan is refused until the operator accepts that."""

    safety_depends_on: ClassVar[tuple[str, ...]] = ()
    """The same for attributes without which the plan could lose data. A timeout cannot be accepted."""

    premise_type: ClassVar[type[Any]]
    """The dataclass that :meth:`premise` returns."""

    stops_all: ClassVar[bool] = True
    """Does one lane's failure stop the others? Else each is a matter of its own: all are played to their end."""

    keeps_backup: ClassVar[bool] = False
    """Does every node keep a backup of its configuration before the first step?"""

    members_alone: ClassVar[bool] = False
    """Is it about those who are in the cluster, whoever else hosts.toml lists to join it one day?"""

    per_guest_codes: ClassVar[frozenset[str]] = frozenset()
    """Codes of findings that keep single guests from it, and never the others."""

    status_command: ClassVar[str] = f"{PROGRAM} cluster.status"
    """What shows how things stand that it changes: it comes next where it was refused, or has failed."""

    told_once: ClassVar[frozenset[str]] = frozenset()
    """Codes of findings that a run which nobody attends tells when they are new, and then no more."""

    @property
    @abstractmethod
    def summary(self) -> str:
        """What it does, a clause that begins with a verb: ``restart corosync on every node``."""

    @abstractmethod
    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield what speaks against it. Critical ones refuse it, unless they are acceptable and accepted."""

    @abstractmethod
    def premise(self, facts: ClusterFacts) -> P:
        """Return the few facts that the plan rests on. They are journalled, and compared under the lock."""

    @abstractmethod
    def lanes(self, premise: P) -> Iterator[Lane]:
        """Yield the lanes: pure in options and premise, so that resume rebuilds the same steps anywhere."""

    def summary_of(self, premise: P) -> str:  # noqa: ARG002
        """Return the same where more is known: ``restart corosync on 3 nodes``."""
        return self.summary

    @property
    def nothing_to_do_reason(self) -> str:
        """Why nothing has to be done, a clause, where a plan has come to no step."""
        return ""

    @property
    def next_command(self) -> str:
        """The command that usually comes next, once it is through or has had nothing to do; empty for none."""
        return ""

    @property
    def repeated_as(self) -> str:
        """Which one it is of several that are run again and again."""
        return ""

    @property
    def confirmation(self) -> str:
        """The text that has to be typed; empty where a plain yes is enough: nothing is lost that is not accepted."""
        return ""

    def confirmation_text(self, premise: P) -> str:  # noqa: ARG002
        """Return the text that has to be typed where it is one of the plan's numbers."""
        return self.confirmation

    def alternative_confirmations(self, premise: P) -> tuple[str, ...]:  # noqa: ARG002
        """Return texts that are accepted besides the one that is shown: scripts still pass those of older releases."""
        return ()

    def impact(self, premise: P, facts: ClusterFacts) -> tuple[str, ...]:  # noqa: ARG002
        """Return up to four short lines on the affected guests and their downtime or worst-case data loss.

        They are printed directly above the prompt. Name guests with ``core.words.listed``, which shortens long lists.
        """
        return ()

    def diff(self, premise: P) -> tuple[str, ...]:  # noqa: ARG002
        """Return what would change in a file, line by line as ``diff -u`` has it."""
        return ()

    def guest_moves(self, facts: ClusterFacts) -> tuple[GuestMove, ...]:  # noqa: ARG002
        """Return what would become of each guest, for the plan."""
        return ()

    def moved(self, premise: P) -> tuple[GuestMove, ...]:  # noqa: ARG002
        """Return where the guests are, once it is through."""
        return ()

    def follow_up_notes(self, premise: P) -> tuple[str, ...]:  # noqa: ARG002
        """Return what the operator has to know and do from now on, once it is through."""
        return self.afterwards

    def measured(self, premise: P, observe: Callable[[Reads], ClusterFacts]) -> tuple[str, ...]:  # noqa: ARG002
        """Look at the cluster once more, and return what is to be said of it, once it is through."""
        return ()

    @property
    def afterwards(self) -> tuple[str, ...]:
        """The same as :meth:`follow_up_notes`, where the options alone say it."""
        return ()

    @property
    def after_undo(self) -> tuple[str, ...]:
        """What the operator has to know and do once it is taken back."""
        return ()

    def alternatives(self, step: str) -> tuple[str, ...]:  # noqa: ARG002
        """Return what else can be done where the step with this id is stuck, once ``run.clean`` has closed the run."""
        return ()

    def recovery(self, premise: P, acted: frozenset[str]) -> tuple[tuple[str, ...], str]:  # noqa: ARG002
        """Return notes on what an unfinished run has left behind, and the command that restores it, if there is one.

        *acted* holds the ids of the steps that have acted, or may have.
        """
        return (), ""

    @property
    def departing_nodes(self) -> tuple[str, ...]:
        """Nodes that are gone before it ends: they keep neither journal nor lease."""
        return ()

    @property
    def switched_off(self) -> tuple[str, ...]:
        """Nodes that are off in the end, and have given their lease up before."""
        return ()

    @property
    def optional_for_undo(self) -> tuple[str, ...]:
        """Nodes that do not have to answer for it to be taken back."""
        return ()

    @property
    def presumed_down(self) -> tuple[str, ...]:
        """Nodes that it takes for lost: a login is tried there only where evidence is asked for."""
        return ()

    @property
    def operator_statements(self) -> Mapping[str, OperatorStatement]:
        """What the operator states of nodes: that they are off."""
        return {}

    @property
    def secret_files(self) -> Mapping[str, str]:
        """The secrets that its commands need, and the files they are in."""
        return {}

    @property
    def qnetd_address(self) -> str:
        """The QNetd server that is looked at too."""
        return ""
