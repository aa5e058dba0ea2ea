"""The steps of a plan, and the lanes that order them. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass

from pvefleet.cluster.verdict import Check
from pvefleet.core.advice import Fix, NextStep
from pvefleet.engine.commands import Command
from pvefleet.engine.consequences import Consequences, QuorumGain
from pvefleet.engine.expected_findings import Expected
from pvefleet.engine.targets import Target
from pvefleet.engine.transfer_watch import Transfers
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads


@dataclass(frozen=True, slots=True)
class Remedy:
    """Commands that may complete a step whose checks have timed out. They run only if the *gate* holds."""

    title: str
    gate: tuple[Check, ...]
    act: tuple[Command, ...]


@dataclass(frozen=True, slots=True)
class VerboseRetry:
    """A second attempt at commands that say why they fail only in verbose mode. It must pass the step's gate again.

    After a poll of *reads*, *select* returns the verbose form of those commands of the step that need it. *succeeded*
    is reported if the second attempt completes the step.
    """

    reads: Reads
    select: Callable[[ClusterFacts, Sequence[Command]], tuple[Command, ...]]
    succeeded: str


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """How to explain a failed step. After a poll of *reads*, *find* returns the cause and its fix, or no steps.

    *guests* are the VMIDs that *find* examines.
    """

    reads: Reads
    find: Callable[[ClusterFacts], Fix]
    guests: tuple[int, ...] = ()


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
        act: the commands, in order. If one fails or its outcome is unknown, the remaining commands are skipped; in a
            ``parallel`` step, those of its node.
        done: checks for the step's own lasting effect, independent of events elsewhere. They alone decide a skip.
        timeout: seconds to wait for ``done`` and ``settled`` after acting.
        transfers: the operations, such as migrations, that the step waits for. Their progress is shown, and
            restarts ``timeout``.
        gate_transfers: the same for the gate and ``gate_timeout``.
        targets: the guests, snapshots and jobs that the commands act on. The engine checks their identity in the gate.
        stops_node: the node that the commands reboot or power off.
        consequences: what the commands change for HA or the replication scheduler. The engine refuses the step, or
            skips it in a revert, if a later migration or replication would then overwrite unreplicated data.
        gives_quorum: set if the commands can make /etc/pve writable on a node. The engine lists the guests that start
            then, and refuses the plan and the step unless those starts pass their checks.
        unlisted_loss: what the commands discard besides their ``targets``. A resume cannot check whether that data has
            changed, so it needs the typed confirmation again.
        data_checks: for a step that reverts a setting, the checks that protect data. If one fails, the step is
            skipped and reported with its ``repair``, and the lane continues.
        reads: the sections of facts that the checks need, besides the base facts.
        allow_cached_facts: the gate may use a poll from a moment ago. Set this only if the commands are harmless or
            repeat the check themselves, or if the previous step ends by polling everything that the gate needs.
        parallel: the nodes act at the same time, each running its own commands in order.
        continues_after_failure: run the remaining commands after a failed one. Set this only if each command is safe
            without the earlier ones, such as one command per guest.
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
        verbose_retry: tried once if the step has acted and has failed.
        repair: the advice if the step has failed, or if a data check has skipped the step.
        diagnosis: if the step has failed, checks the prerequisites of its native operation.
        leftovers: if the step has acted but not completed, finds the damage that a retry cannot repair, in one more
            poll of ``reads``, and yields the steps that repair the damage.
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
    transfers: Transfers | None = None
    gate_transfers: Transfers | None = None
    targets: tuple[Target, ...] = ()
    stops_node: str = ""
    consequences: Consequences | None = None
    gives_quorum: QuorumGain | None = None
    unlisted_loss: str = ""
    data_checks: tuple[Check, ...] = ()
    reads: Reads = frozenset()
    allow_cached_facts: bool = False
    parallel: bool = False
    continues_after_failure: bool = False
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
    verbose_retry: VerboseRetry | None = None
    repair: Fix = ()
    diagnosis: Diagnosis | None = None
    leftovers: Callable[[ClusterFacts], Iterable[NextStep]] | None = None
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
