"""Lend the lease of a stopped run to a change of other guests or of those that block the run, and return it afterwards.

The stopped run stays open. Its steps check their gates again when it is resumed, so a change to other guests in the
meantime is no different from one that an operator makes with the native commands. The same holds for the guests of a
node that is confirmed down: the run can no longer change them, and a rescue starts from what it finds on the disks.
The rescue then records in the run's journal what it has established, so that every workstation advises the abort.
A run that may still be active on another workstation is first stopped, if the operator agrees.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from pvefleet.core.advice import Ending, NextStep, pvefleet_step
from pvefleet.core.errors import NotNow
from pvefleet.core.formatting import listed
from pvefleet.core.node import Node
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import guard, journal_copies, lease
from pvefleet.engine.blockers import awaited_guests
from pvefleet.engine.journal import Entry, Header, last_epoch, run_state
from pvefleet.engine.journal_copies import HeldLease, KnownRun
from pvefleet.engine.lanes import steps_of
from pvefleet.engine.lease import Lease, LeaseHeld
from pvefleet.engine.object_states import targets_of
from pvefleet.engine.planning import Planned
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.run_endings import with_endings
from pvefleet.facts.agent import black_box
from pvefleet.facts.runs.detached import TASKS
from pvefleet.facts.runs.held_run import RESCUED_BY
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import assigned_by_any

_STOPPED = frozenset({RunState.STOPPED, RunState.STUCK, RunState.PAUSED})
"""The states that a run's last process has journaled before it exited."""
_LIST_TIMERS = f"{guard.SET_ENVIRONMENT}systemctl list-units --plain --no-legend --state=active 'pvefleet-*.timer'\n"
_LOST = "it has lost "
"""Part of the journal format, like :data:`RESCUED_BY`: a rescue has confirmed that these nodes of the run are down."""


@dataclass(frozen=True, slots=True)
class BorrowedLease:
    """The lease of a stopped run, and the nodes on which it was released.

    Attributes:
        is_awaited: the stopped run has asked for the change.
        down: the nodes of the stopped run that are confirmed down.
        entries: the journal of the stopped run.
        takes_guests: the change rescues guests of those nodes that the stopped run concerns.
    """

    lease: Lease
    holders: tuple[Node, ...]
    is_awaited: bool
    down: tuple[str, ...]
    entries: tuple[Entry, ...]
    takes_guests: bool


class LostRunMayBeActive(NotNow):
    """Only a process that may be alive on another workstation keeps a rescue from borrowing the lease of *run*.

    Attributes:
        leases: the run's leases, one on each of its nodes that is not *down*.
        down: the run's other nodes, which are confirmed down.
    """

    def __init__(
        self, message: str, hint: NextStep, run: KnownRun, leases: Sequence[HeldLease], down: Sequence[str]
    ) -> None:
        super().__init__(message, hint=hint)
        self.run, self.leases, self.down = run, tuple(leases), tuple(down)


def borrow_lease(held: LeaseHeld, planned: Planned, context: RunContext) -> BorrowedLease:
    """Release the lease that is *held*, for the rescue that is *planned*. Raise NotNow if the run must keep it."""
    rescued = set(planned.procedure.rescued_guests(planned.premise))
    confirmed_down = {proof.node for proof in planned.facts.proofs if proof.suffices}
    if not (rescued or confirmed_down):
        raise held
    known = journal_copies.read_runs(context, held.run)
    if not known.runs:
        raise held
    stopped, leases = known.runs[0], [claim for claim in known.leases if claim.run == held.run]
    down = tuple(name for name in stopped.header.nodes if name in confirmed_down)
    holders = tuple(context.nodes[claim.node] for claim in leases)
    others = rescued - awaited_guests(stopped.entries)
    stranded = _guests_on(down, planned.facts)
    has_no_conflict = (
        (rescued or (down and planned.procedure.traits.is_rescue))
        # A resumed run takes the lease with a new epoch before it writes to the journal.
        and {claim.epoch for claim in leases} == {last_epoch(stopped.entries)}
        and not _mentions_any(stopped.header, others - stranded)
        and _are_idle(holders, context)
    )
    if has_no_conflict and _has_no_process(stopped, context, owner=leases[0].owner, down=down):
        borrowed = Lease(held.run, leases[0].epoch, leases[0].owner, leases[0].cluster)
        lease.release(borrowed, holders, context.on_nodes)
        changed = {target.vmid for _, target in targets_of(steps_of(planned.lanes))}
        takes_guests = _mentions_any(stopped.header, changed & stranded)
        return BorrowedLease(borrowed, holders, others != rescued, down, stopped.entries, takes_guests)
    if not down or journal_copies.is_active_locally(context.runs_dir, held.run):
        raise held
    abort = pvefleet_step(
        f"that run may still be active, but cannot finish without {listed(down)}. Abort it, and then repeat "
        f"{planned.procedure.name}",
        TaskCall("run.clean --run", held.run).stating_off(planned.procedure.special_hosts.stated_off),
    )
    covers_all_nodes = set(stopped.header.nodes) <= {*down, *(node.name for node in holders)}
    if has_no_conflict and covers_all_nodes and not stopped.closed:
        raise LostRunMayBeActive(held.message, abort, stopped, leases, down) from held
    raise NotNow(held.message, hint=abort) from held


def stop_lost_run(blocker: LostRunMayBeActive, context: RunContext) -> None:
    """Take over the run as an abort would, so that the nodes reject its process, and journal that it has stopped.

    The run stays open and keeps its lease. It is left alone if it has made progress since the *blocker* was found.
    """
    run, held = blocker.run.header.id, blocker.leases[0]
    known = journal_copies.read_runs(context, run)
    if known.leases != blocker.leases or known.runs != (blocker.run,):
        return
    new_lease = Lease(run, held.epoch + 1, held.owner, held.cluster)
    holders = [context.nodes[claim.node] for claim in blocker.leases]
    lease.take(new_lease, holders, context.on_nodes, quorate=())
    if any(current.closed for current in journal_copies.read_runs(context, run).runs):
        # The run has ended just before the takeover. An entry of a later epoch would open it again.
        lease.release(new_lease, holders, context.on_nodes)
        return
    entry = Entry(new_lease.epoch, 1, context.time.timestamp(), "", RunState.STOPPED, f"{_LOST}{listed(blocker.down)}")
    context.run_script(holders, guard.append_script([entry.line]), *new_lease.arguments(2))


def return_lease(borrowed: BorrowedLease, context: RunContext, *, quorate: Sequence[str]) -> bool:
    """Restore a borrowed lease. Return False if no node accepts it, because another run holds the lease now."""
    locker = next((node for node in borrowed.holders if node.name in quorate), None)
    outcomes = context.on_nodes(
        lambda node: lease.request(borrowed.lease, node, cluster_lock=node is locker),
        borrowed.holders,
        lease.REQUEST_TIMEOUT,
    )
    return any(outcome.value is not None and outcome.value.exit == guard.GuardStatus.OK for outcome in outcomes)


def journal_stop(borrowed: BorrowedLease, report: RunReport, context: RunContext) -> None:
    """Journal that a run which has lost a node has no process, and whether the change *report* has taken its guests.

    A failure to write is ignored: the status then advises ``run.show``, as for any open run.
    """
    entries, epoch = borrowed.entries, borrowed.lease.epoch
    was_killed = run_state(entries) is RunState.RUNNING
    if _has_taken_guests(borrowed, report):
        why = f"{RESCUED_BY}{report.id}"
    elif borrowed.down and (was_killed or not has_held_up_rescue(entries)):
        why = f"{_LOST}{listed(borrowed.down)}"
    else:
        return
    number = max(entry.number for entry in entries if entry.epoch == epoch) + 1
    entry = Entry(
        epoch, number, context.time.timestamp(), "", RunState.STOPPED if was_killed else run_state(entries), why
    )
    context.run_script(borrowed.holders, guard.append_script([entry.line]), *borrowed.lease.arguments(2))


def has_held_up_rescue(entries: Sequence[Entry]) -> bool:
    """Check that a rescue from a dead node has borrowed the lease of the run with these journal *entries*."""
    return any(not entry.step and entry.why.startswith((_LOST, RESCUED_BY)) for entry in entries)


def _has_taken_guests(borrowed: BorrowedLease, report: RunReport) -> bool:
    return borrowed.takes_guests and report.state is RunState.DONE


def with_stopped_run(report: RunReport, borrowed: BorrowedLease, *, returned: bool) -> RunReport:
    """Return the report of the change that has *borrowed* the lease, with advice that leads back to the stopped run."""
    run, state = borrowed.lease.run, "still open" if returned else "still open, but no longer holds the lease"
    if borrowed.is_awaited and report.state is RunState.DONE:
        resume = pvefleet_step(
            f"run {run} has waited for this change and is {state}; resume it", TaskCall("run.resume", run)
        )
        return with_endings(report, {Ending.WAITING_RUN: (resume,)})
    if _has_taken_guests(borrowed, report):
        text = f"run {run} has lost {listed(borrowed.down)} and is {state}; abort it"
        return replace(report, advice=(pvefleet_step(text, TaskCall("run.clean --run", run)), *report.advice))
    if borrowed.down:
        subject = f"run {run} has lost {listed(borrowed.down)} and"
    else:
        subject = f"run {run}" if borrowed.is_awaited else f"run {run} concerns other guests and"
    show = pvefleet_step(f"{subject} is {state}; show it", TaskCall("run.show", run))
    return replace(report, advice=(show, *report.advice))


def _has_no_process(run: KnownRun, context: RunContext, *, owner: str, down: Collection[str]) -> bool:
    """Check that the last process of *run* has exited. Its *owner* is ``user@host``.

    Only its own workstation can prove that a process was killed, unless that host is a node that is *down*. From
    anywhere else, it may be waiting between two steps, and would then act on facts that it has read before the rescue.
    """
    state, folder = run_state(run.entries), context.runs_dir
    if state is not RunState.RUNNING:
        return state in _STOPPED
    if owner.rpartition("@")[2].partition(".")[0] in down:
        return True
    is_local = journal_copies.last_local_epoch(folder, run.header.id) == last_epoch(run.entries)
    return is_local and journal_copies.was_killed_locally(folder, run.header.id)


def _guests_on(nodes: Collection[str], cluster: Cluster) -> set[int]:
    """Return the guests that *nodes* own."""
    quorate = [node for node in cluster.responding_nodes if node.is_known_quorate]
    return {vmid for node in nodes for vmid in assigned_by_any(cluster, quorate, node)}


def _mentions_any(header: Header, guests: Collection[int]) -> bool:
    """Check whether a VMID of *guests* occurs in the run's options or premise. An unrelated number counts too."""
    numbers = re.findall(r"[0-9]+", f"{header.options} {header.premise}")
    return not set(map(str, guests)).isdisjoint(numbers)


def _are_idle(holders: Sequence[Node], context: RunContext) -> bool:
    """Check that *holders* are known to have no running task of pvefleet and no armed revert timer."""
    tasks = {node.name: node[TASKS].or_none for node in context.observe(frozenset({TASKS})).nodes if node.has(TASKS)}
    if any((found := tasks.get(node.name)) is None or any(task.running for task in found) for node in holders):
        return False
    return all(
        outcome.value is not None
        and outcome.value.exit == 0
        and all(line.startswith(f"{black_box.UNIT}.timer") for line in outcome.value.text.splitlines())
        for outcome in context.run_script(holders, _LIST_TIMERS)
    )
