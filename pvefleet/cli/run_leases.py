"""The leases of earlier runs: which nodes must take part in a takeover, and how a lease is released without one."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from typing import Any, TypeVar

from pvefleet.cli.change import ChangeOptions, run_context_for
from pvefleet.cli.consent import require_consent
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.registry import call_feature
from pvefleet.cli.stored_run import stored_lanes, stored_procedure
from pvefleet.cli.views.present import present_note
from pvefleet.core.advice import Ending, Fix, Hint, pvefleet_step, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.evidence import OperatorStatement, off_statement
from pvefleet.core.node import Node
from pvefleet.core.statements import off_placeholder
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import journal_copies, lease, lease_storage, run_report, runs
from pvefleet.engine.journal import last_epoch, run_state, step_history
from pvefleet.engine.journal_copies import KnownRun, KnownRuns
from pvefleet.engine.lanes import steps_of
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunNoteReport, RunReport, RunState
from pvefleet.engine.reverts import abort_lanes
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.run_endings import with_endings
from pvefleet.engine.run_report import first_titles
from pvefleet.engine.split_brain import find_split_brain
from pvefleet.facts.observation import Unread
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.facts.runs.storage import RUN_STORAGE

_Report = TypeVar("_Report", RunReport, RunNoteReport)
_STATUS = suggest(TaskCall("cluster.status"))


def with_rescue_next(
    report: _Report, context: RunContext, nodes: Sequence[str], down: Sequence[str] = (), off: Sequence[str] = ()
) -> _Report:
    """Return the result of closing a run with the next command of the rescue of its *nodes*, if there is one.

    *off* has the values of ``--off``, which a failover from the nodes that are *down* needs too.
    """
    if report.exit_code:
        return report
    command: TaskCall | None = call_feature("rescue_after_run", context.observe, nodes, down)
    if not command:
        return report
    if command.task == "guest.failover":
        statements = (value.partition("=") for value in off)
        command = command.stating_off((node, how) for node, _, how in statements if node in down)
    if isinstance(report, RunReport):
        return with_endings(report, {Ending.RESCUE: (suggest(command),)})
    return replace(report, advice=(*(step for step in report.advice if not step.is_suggestion), suggest(command)))


def release_lease(
    fleet: Fleet, run: str, known: KnownRuns, options: ChangeOptions, held: Sequence[str]
) -> RunNoteReport:
    """Release an unneeded lease on the nodes in *held*, and change nothing else.

    The lease belongs to a process that died before it wrote its journal, to a closed run, or to another cluster.
    """
    context = run_context_for(fleet)
    nodes = sorted(set(held))
    foreign_run = next((foreign for foreign in known.foreign_runs if foreign.header.id == run), None)
    description = "is closed" if known.runs else "was never started"
    not_reverted: tuple[str, ...] = ()
    if foreign_run:
        description = f"is from another cluster: {foreign_run.judgement.reason}"
        not_reverted = run_report.unreverted_settings(foreign_run.entries, stored_lanes(foreign_run) or ())
    elif any(claim.run == run for claim in known.foreign_leases):
        description = "belongs to another cluster"
    if options.plan:
        return RunNoteReport(run, f"the run {description}, so the abort would only release its lease", tuple(nodes), ())
    question = f"Run {run} {description}. Release its lease on {', '.join(nodes)}?"
    require_consent(question, yes=options.yes, environment=fleet.environment)
    own_lease = lease.Lease(run, next_epoch(known, run, 0), context.owner)
    holders = [context.nodes[name] for name in nodes]
    lease.take(own_lease, holders, context.on_nodes, quorate=(), optional=nodes)
    all_nodes = [*holders, *(node for node in context.nodes.values() if node.name not in nodes)]
    still_held = lease.release(own_lease, all_nodes, context.on_nodes)
    released = tuple(name for name in nodes if name not in still_held)
    message = f"lease released; not reverted: {'; '.join(not_reverted)}" if not_reverted else "lease released"
    report = RunNoteReport(run, message, released, tuple(name for name in nodes if name in still_held), (_STATUS,))
    if known.runs and not still_held:
        report = replace(report, advice=_unfinished_work(context, known.runs[0]) or report.advice)
    return with_rescue_next(report, context, nodes)


def _unfinished_work(context: RunContext, run: KnownRun) -> Fix:
    """Return the advice of a failed run whose node has returned, unless a later run has changed the cluster.

    The run has ended while the node was down, so its own report could not see what it had left there.
    """
    lanes = stored_lanes(run)
    if lanes is None or run_state(run.entries) is not RunState.PARTLY:
        return ()
    if later_change(run, journal_copies.read_runs(context)):
        return ()
    try:
        report = run_report.build_run_report(
            run.header, run.entries, lanes, stored_procedure(run), observe=cache(context.observe)
        )
    except Unread:
        return ()
    last = next((step for step in report.advice if step.command and step.command == report.next_command), None)
    others = (step for step in report.advice if not step.is_suggestion and step.command != report.next_command)
    return (*others, last) if last else ()


def later_change(run: KnownRun, known: KnownRuns) -> KnownRun | None:
    """Return a run that has acted since *run* was started."""
    later = (other for other in known.runs if other.header.id != run.header.id and not other.is_runbook)
    return next(
        (other for other in later if other.header.started >= run.header.started and step_history(other.entries).acted),
        None,
    )


def next_epoch(known: KnownRuns, run: str, journalled: int) -> int:
    """Return an epoch above that of the run's journal and of all its leases."""
    return max([journalled, *(held.epoch for held in known.leases if held.run == run)]) + 1


def unreachable_holders(context: RunContext, known: KnownRuns, run: KnownRun) -> list[str]:
    """Return the nodes of the run that did not respond, or are not in hosts.toml."""
    return [name for name in run.header.nodes if name in dict(known.unread) or name not in context.nodes]


def lease_holders(
    context: RunContext, known: KnownRuns, found: KnownRun, *, optional_nodes: Sequence[str]
) -> tuple[Node, ...]:
    """Return the reachable nodes of the run. Refuse if a lease holder is unreachable and not in *optional_nodes*."""
    unread = dict(known.unread)
    unreachable = unreachable_holders(context, known, found)
    missing = [name for name in unreachable if name not in optional_nodes]
    if missing:
        reason = unread.get(missing[0], "the node is not in hosts.toml")
        raise Refused(
            f"{missing[0]} holds the run's lease but is unreachable: {reason}",
            hint=pvefleet_step(
                f"an earlier process of this run may still be making changes on {missing[0]}. Restore access to "
                "the node. If it is down, abort the run",
                TaskCall("run.clean --run", found.header.id),
            ),
        )
    return tuple(context.nodes[name] for name in found.header.nodes if name not in unreachable)


def require_down(fleet: Fleet, run: str, names: Sequence[str], off: Sequence[str]) -> None:
    """Refuse unless the lease holders *names* are confirmed down, by a BMC, by ``--off`` or by an earlier rescue."""
    from pvefleet.cli.evidence.command import gather_evidence, parse_off_statements, required_level
    from pvefleet.cli.evidence.statement_journal import read_standing_statements
    from pvefleet.model.evidence.checks import evaluate_evidence

    stated = {node: OperatorStatement(off_statement(node), how) for node, how in parse_off_statements(fleet, off)}
    # A node that has been removed from hosts.toml cannot be probed, and has left the cluster.
    entries = [entry for entry in fleet.entries if entry.name in names]
    if not entries:
        return
    cluster, listed = fleet.facts(HA, EVIDENCE), [entry.name for entry in entries]
    unstated = [name for name in listed if name not in stated]
    for node, standing in read_standing_statements(fleet, cluster, unstated).items():
        stated[node] = OperatorStatement(off_statement(node), standing.how)
        present_note(standing.description)
    evidence = gather_evidence(fleet, listed, statements_by_node=stated, facts=cluster)
    for entry in entries:
        proof = evaluate_evidence(evidence[entry.name], required_level(fleet, entry))
        if proof.suffices:
            continue
        hint: Hint = proof.findings[0].advice
        if not (proof.alive or entry.bmc or entry.name in stated):
            statements = (off_placeholder(entry.name) for entry in entries if not entry.bmc)
            hint = pvefleet_step(
                "verify on site that the node is powered off, then",
                TaskCall("run.clean --run", run).stating_off(statements),
            )
        raise Refused(f"{entry.name} holds the run's lease and is unreachable: {proof.findings[0].message}", hint=hint)


def postponed_reverts(
    context: RunContext, known: KnownRuns, run: KnownRun, procedure: Procedure[Any], down: Sequence[str]
) -> list[str]:
    """Return the titles of the run's revert steps if they have to wait for a repair, which the lease would block.

    They wait while the lease holders *down* are offline, during a split brain, and while a node on which they act is
    unreachable or has a full or read-only disk.
    """
    steps = steps_of(abort_lanes(runs.lanes_of(run.header, procedure), run.entries))
    titles = [step.title for step in steps]
    acting = lease_storage.acting_nodes(steps)
    # A shutdown of the whole cluster has no node that waits for a repair.
    is_shutdown = set(run.header.nodes) <= set(procedure.special_hosts.switched_off)
    if not titles or down or (not is_shutdown and acting.intersection(unreachable_holders(context, known, run))):
        return titles
    cluster = context.observe(frozenset({RUN_STORAGE}))
    unwritable = lease_storage.blocking_findings(cluster, acting)
    return titles if unwritable or find_split_brain(cluster) else []


def release_open_run(
    context: RunContext, known: KnownRuns, run: KnownRun, holders: Sequence[Node], pending: Sequence[str]
) -> RunNoteReport:
    """Release the lease of an open run, so that a recovery can start before its temporary settings are reverted."""
    run_id = run.header.id
    epoch = next_epoch(known, run_id, last_epoch(run.entries))
    own_lease = lease.Lease(run_id, epoch, context.owner, run.header.fingerprint)
    lease.take(own_lease, holders, context.on_nodes, quorate=(), optional=run.header.nodes)
    still_held = lease.release(own_lease, holders, context.on_nodes)
    message = f"lease released, so that you can recover the cluster; still to do: {first_titles(pending)}"
    complete = pvefleet_step("Complete the abort afterwards", TaskCall("run.clean --run", run_id))
    reached = tuple(node.name for node in holders if node.name not in still_held)
    return RunNoteReport(run_id, message, reached, still_held, (complete, _STATUS))
