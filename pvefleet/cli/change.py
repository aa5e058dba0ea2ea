"""Plan, confirm and run a change. Every task that returns a procedure goes through this module."""

from __future__ import annotations

import shlex
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial, reduce
from pathlib import Path
from typing import Any

from pvefleet.cli.consent import SecretSource, collect_secrets, confirm_plan, parse_accepts
from pvefleet.cli.evidence.liveness_monitor import LivenessMonitor, Monitored
from pvefleet.cli.evidence.statement_journal import journal_statements, revoke_statements
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.next_commands import ending_with, resumable_without_terminal, typed_command, with_typed_options
from pvefleet.cli.node_off import establish_off
from pvefleet.cli.other_clusters import OtherClusters
from pvefleet.cli.polling import TimedFacts, observe
from pvefleet.cli.registry import call_feature, view_of
from pvefleet.cli.skipped_node import (
    restrict_to_polled_nodes,
    skip_direct_logins,
    skip_removed_nodes,
    skip_unresponsive_nodes,
)
from pvefleet.cli.views.present import present_note, present_plan
from pvefleet.cli.views.progress import progress
from pvefleet.cli.views.run import print_impact, print_refused_plan, refusal, risks_to_accept
from pvefleet.core.advice import accept_step, pvefleet_step, run_next
from pvefleet.core.command_ids import with_command_id
from pvefleet.core.errors import NodeError, Refused, UsageError
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.formatting import listed
from pvefleet.core.statements import REASON
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import lease_storage, planning, runs, stopped_runs
from pvefleet.engine.poller import Poller
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import PlanReport, RunEvent, RunReport
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.facts.observation import Unread
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.identity import require_matching_identity
from pvefleet.model.nodes.standing import without_unjoined_nodes
from pvefleet.model.quorum import expected_votes as expected
from pvefleet.transport.environment import Environment


@dataclass(frozen=True, slots=True)
class ChangeOptions:
    """The common options of a change.

    Attributes:
        unattended: never prompt, and show neither plan nor progress. ``change_unattended`` also retries.
        schedule: the label of an unattended run, such as ``daily``. Each label remembers its own findings.
        shared_accepts: ``accept`` covers several changes, so use only the entries that apply to this change.
        asks_to_apply: the task only plans unless ``--apply`` is given.
        quiet: print neither the plan nor the progress. For callers of the Python API, which have no command line.
        is_retry: the operator has typed ``run.resume``, which takes ``--accept`` but not the options of the task.
    """

    plan: bool = False
    yes: bool = False
    confirm: str = ""
    accept: tuple[str, ...] = ()
    as_json: bool = False
    unattended: bool = False
    schedule: str = ""
    shared_accepts: bool = False
    asks_to_apply: bool = False
    quiet: bool = False
    is_retry: bool = False


@dataclass(frozen=True, slots=True)
class ProcedureWithFacts:
    """A procedure with the facts from which its options were derived, so that planning needs no second poll.

    The facts must be fresh and include the procedure's first poll. They cover only the nodes that it
    involves.
    """

    procedure: Procedure[Any]
    poll: TimedFacts


class RepeatedChange(ABC):
    """A request that runs a procedure more than once, such as ``cluster.expected --hold``."""

    @abstractmethod
    def run(self, fleet: Fleet, options: ChangeOptions) -> Any:
        """Return a report, or an iterator that yields the report of each run."""


def run_context_for(
    fleet: Fleet,
    report_event: Callable[[RunEvent], None] = lambda _event: None,
    *,
    procedure: Procedure[Any] | None = None,
    monitor: LivenessMonitor | None = None,
    may_write: bool = False,
) -> RunContext:
    """Return the engine's context for *fleet*. *report_event* receives every event.

    A login to a node that *procedure* presumes down is only tried when evidence is requested and the other evidence
    does not confirm that the node is down. *monitor* is a liveness monitor that is already watching those nodes.
    A sign of life revokes the statements that the node is off: on this workstation, and if *may_write*, on the nodes.
    """
    hosts = procedure.special_hosts if procedure else SpecialHosts()
    statements, presumed_down = hosts.statements, hosts.presumed_down
    members = expected_up = responsive = fleet
    liveness = monitor or LivenessMonitor(fleet, presumed_down)
    other_clusters = OtherClusters(fleet, statements)
    seen_alive: set[str] = set()

    def collect_facts(reads: Reads) -> Cluster:
        nonlocal members, expected_up, responsive
        needs_evidence = EVIDENCE in reads
        if needs_evidence and presumed_down:
            liveness.begin([entry for entry in fleet.entries if entry.name in presumed_down])
        polled = skip_direct_logins(expected_up, presumed_down) if needs_evidence else responsive
        cluster = observe(polled, reads, liveness, statements, hosts.qnetd_address)
        has_skipped_logins = needs_evidence and polled is not expected_up
        if has_skipped_logins and not expected.are_confirmed_down(cluster, names=presumed_down).met:
            cluster = observe(expected_up, reads, liveness, statements, hosts.qnetd_address)
        if alive := {proof.node for proof in cluster.proofs if proof.alive} - seen_alive:
            seen_alive.update(alive)
            revoke_statements(fleet, cluster, alive, on_nodes=may_write)
        if hosts.reinstalled:
            cluster = hosts.reinstalled.with_future_identity(cluster)
        if procedure and procedure.traits.members_only:
            cluster = without_unjoined_nodes(cluster)
            members = restrict_to_polled_nodes(fleet, cluster)
        expected_up = skip_removed_nodes(members, hosts.departing, cluster)
        responsive = skip_unresponsive_nodes(expected_up, presumed_down, cluster)
        return other_clusters.add_to(cluster, reads)

    def on_event(event: RunEvent) -> None:
        if event.event == "begun":
            liveness.keep_running()
        elif event.event == "ended":
            liveness.stop()
            other_clusters.stop()
        report_event(event)

    return RunContext(
        cluster=fleet.cluster,
        nodes={node.name: node for node in fleet.nodes},
        observe=collect_facts,
        on_nodes=lambda work, nodes, seconds: fleet.fan_out(work, nodes=nodes, seconds=seconds),
        time=fleet.environment,
        runs_dir=fleet.environment.state_directory() / "runs",
        owner=f"{fleet.environment.user()}@{fleet.environment.hostname()}",
        on_event=on_event,
        read_secret=SecretSource(fleet.environment, procedure.secrets if procedure else {}),
        poll_seconds=fleet.policy.poll_seconds,
        examine_failures=partial(call_feature, "examine_failures"),
        back_up_nodes=partial(call_feature, "back_up_nodes"),
        new_announcer=partial(call_feature, "new_announcer"),
    )


def run_change(
    fleet: Fleet,
    request: Procedure[Any] | ProcedureWithFacts | Monitored,
    options: ChangeOptions,
    amend: Callable[[planning.Planned], planning.Planned] = lambda planned: planned,
) -> PlanReport | RunReport:
    """Plan the change, obtain consent, run it and return the run's report. Return the plan if nothing is run.

    *amend* may change the plan's report before it is shown.
    """
    procedure = request.procedure if isinstance(request, ProcedureWithFacts | Monitored) else request
    informed = request if isinstance(request, ProcedureWithFacts) else None
    monitor = request.monitor if isinstance(request, Monitored) else None
    fleet = restrict_to_polled_nodes(fleet, informed.poll.facts) if informed else fleet
    statements = dict(procedure.special_hosts.stated_off)
    monitor = monitor or LivenessMonitor(fleet, procedure.special_hosts.presumed_down)
    with progress(as_json=options.as_json, quiet=options.unattended or options.quiet) as show_event:

        def on_event(event: RunEvent) -> None:
            show_event(event)
            if event.event == "begun":
                journal_statements(fleet, planned.facts, event.run, statements)

        new_context = partial(run_context_for, fleet, on_event, may_write=not options.plan)
        polls = Poller(new_context(procedure=procedure, monitor=monitor))
        if informed:
            poll = informed.poll
            cluster = polls.store(poll.facts, poll.sections, poll.started, poll.ended)
        else:
            cluster = polls.poll(planning.plan_reads(procedure))
        if options.unattended:
            require_matching_identity(cluster)
        accepts = parse_accepts(options.accept)
        if options.shared_accepts:
            accepts = planning.accepts_for(procedure, cluster, accepts)
        planned = planning.plan_with_retry(procedure, cluster, accepts, polls)
        is_attended = not (options.plan or options.unattended or options.quiet)
        may_ask = is_attended and _prompts(planned.report, options, fleet.environment)
        off, as_typed = establish_off(fleet, planned, accepts, may_ask=may_ask), planned.procedure
        if off.powered_off:
            # The monitor remembers that the nodes were on.
            monitor.stop()
            monitor = None
        if off.statements or off.powered_off:
            statements |= off.stated
            procedure = procedure.with_statements(off.statements) or procedure
            polls = Poller(new_context(procedure=procedure, monitor=monitor))
            planned = planning.plan_with_retry(procedure, polls.poll(planning.plan_reads(procedure)), accepts, polls)
            planned = off.shown_in(planned, as_typed)
        planned, context = amend(planned), polls.context
        typed = None if options.quiet else typed_command(sys.argv, procedure.name)
        report = off.with_advice(with_typed_options(planned.report, typed), typed, only_plans=options.plan)
        planned = replace(planned, report=report)
        typed = typed_command(sys.argv, "run.resume") if options.is_retry else typed
        if options.plan:
            if options.quiet or planned.report.refusals or not planned.report.steps:
                return planned.report
            return ending_with(planned.report, _command_to_apply(sys.argv, asks_to_apply=options.asks_to_apply))
        if options.unattended:
            lease_storage.raise_if_only_blocker(planned.report)
        if planned.report.refusals:
            _record_refusal(planned, context, options)
            raise _refusal_error(planned.report, options, typed)
        if options.unattended:
            report_once(context.runs_dir.parent / "told", options.schedule, planned.report)
        if not planned.report.steps:
            return planned.report
        confirmed = ""
        if not options.unattended or planned.report.confirmation:
            confirmed = _obtain_consent(planned, as_typed, options, fleet.environment, typed)
            collect_secrets(context, planned.lanes)
        start = partial(runs.start, planned, context, new_run_id(fleet), confirmed=confirmed, poller=polls)
        try:
            run_report = start()
        except stopped_runs.LostRunMayBeActive as blocker:
            if not (may_ask and _agrees_to_stop(blocker)):
                raise
            stopped_runs.stop_lost_run(blocker, context)
            run_report = start()
        if not fleet.environment.interactive:
            run_report = resumable_without_terminal(run_report, procedure.special_hosts.off_confirmation)
        return replace(run_report, findings=planned.report.findings)


def _record_refusal(planned: planning.Planned, context: RunContext, options: ChangeOptions) -> None:
    """Write what the procedure wants remembered although it is refused. A failure must not hide the refusal."""
    try:
        step = planned.procedure.record_of_refusal(planned.facts)
    except (Unread, Refused, UsageError):
        return
    if step is None or step.is_done(planned.facts):
        return
    (command,) = step.act
    try:
        has_succeeded = context.nodes[command.node].run(command.argv, timeout=command.timeout).exit == 0
    except NodeError:
        has_succeeded = False
    if not options.quiet:
        present_note(f"pvefleet's own record {'was' if has_succeeded else 'could not be'} updated: {step.title}")


def _agrees_to_stop(blocker: stopped_runs.LostRunMayBeActive) -> bool:
    from pvefleet.cli.views.prompt import ask_yes

    header = blocker.run.header
    present_note(
        f"{header.procedure} by {blocker.leases[0].owner} has locked the cluster and may still be active, but cannot "
        f"finish without {listed(blocker.down)}"
    )
    return ask_yes(f"Stop run {header.id} and continue?")


def _command_to_apply(argv: Sequence[str], *, asks_to_apply: bool) -> TaskCall:
    """Return the command line that runs the change that the command line *argv* only plans."""
    tokens = [token for token in argv[1:] if token not in ("--plan", "--dry-run")]
    only_plans = asks_to_apply or len(tokens) == len(argv) - 1
    apply_option = ["--apply"] if only_plans and "--apply" not in tokens else []
    return TaskCall("", *tokens, *apply_option)


def new_run_id(fleet: Fleet) -> str:
    """Return a new run ID that sorts by time, such as ``20261125-021304-7f3a``."""
    stamp = fleet.environment.timestamp().translate(str.maketrans("T", "-", ":-Z"))
    return with_command_id(f"{stamp}-{fleet.environment.nonce()[:4]}", fleet.environment.variables)


def _refusal_error(report: PlanReport, options: ChangeOptions, typed: TaskCall | None) -> Refused:
    """Show the findings of a refused plan and return the error. If they are not shown, the error has the reason."""
    shows_plan = not (options.as_json or options.quiet)
    if shows_plan:
        present_plan(report, lambda _report: print_refused_plan)
    hint = report.advice or run_next(report.next_command)
    if risks := risks_to_accept(report):
        accept = accept_step(*map(shlex.quote, risks), condition="to accept the risk")
        if typed:
            command = reduce(TaskCall.accepting, risks, typed)
            accept = pvefleet_step(f"replace {REASON} and run", command, condition=accept.condition)
        hint = (accept, *hint)
    return Refused(
        f"refused, no changes were made: {refusal(report) if shows_plan else report.reasons[0]}",
        hint=hint,
        findings=report.findings,
    )


def _prompts(report: PlanReport, options: ChangeOptions, environment: Environment) -> bool:
    """Return whether the operator is at a terminal, and has not given the consent as an option."""
    return environment.interactive and not (options.confirm if report.confirmation else options.yes)


def _obtain_consent(
    planned: planning.Planned,
    as_typed: Procedure[Any],
    options: ChangeOptions,
    environment: Environment,
    typed: TaskCall | None,
) -> str:
    """Show the plan and obtain the operator's consent. Return the confirmation text, if the plan has one.

    *as_typed* is the procedure without the statements that were not given as options.
    """
    report = planned.report
    prompts = _prompts(report, options, environment)
    if not (options.as_json or options.quiet):
        present_plan(report, view_of)
    elif prompts:
        present_plan(report.impact, lambda _lines: print_impact)
    stated = planned.procedure.confirmation(planned.premise)
    alternatives = (stated.text, *stated.broader, *as_typed.confirmation(planned.premise).broader)
    try:
        return confirm_plan(
            report,
            yes=options.yes,
            confirm=options.confirm,
            environment=environment,
            alternatives=alternatives,
            is_withheld=options.as_json and not prompts,
        )
    except Refused as refused:
        if environment.interactive or not typed:
            raise
        consent = ("--confirm", report.confirmation) if report.confirmation else ("--yes",)
        raise Refused(
            refused.message, hint=pvefleet_step("review the plan, then run", typed.plus(*consent))
        ) from refused


def report_once(directory: Path, schedule: str, report: PlanReport) -> None:
    """Print the evidence of the report-once findings that is new since the last run.

    *directory* stores that state for each cluster, procedure and *schedule*.
    """
    path = directory / "-".join(filter(None, (report.cluster, report.procedure, schedule)))
    known: set[str] = set()
    with suppress(OSError):
        known.update(path.read_text("utf-8", "replace").splitlines())
    findings = [finding for finding in report.findings if kind_by_code(finding.code).report_once]
    for finding in findings:
        if new := [line for line in finding.evidence if line not in known]:
            present_note(f"{finding.message} ({finding.code}, reported only once): {'; '.join(new)}")
    lines = {line for finding in findings for line in finding.evidence}
    if lines != known:
        with suppress(OSError):
            directory.mkdir(parents=True, exist_ok=True)
            path.write_text("".join(f"{line}\n" for line in sorted(lines)), "utf-8")
