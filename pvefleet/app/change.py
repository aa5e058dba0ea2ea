"""Plan, confirm and run a change. Every task that returns a procedure goes through this module."""

from __future__ import annotations

import shlex
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from pvefleet.app.consent import Typed, agree_to, ask_now, read_accepts
from pvefleet.app.polling import TimedFacts, observe
from pvefleet.app.registry import view_of
from pvefleet.app.unattended import tell_once
from pvefleet.cluster import expected_votes as expected
from pvefleet.cluster.identity import require_known
from pvefleet.cluster.run import PlanReport, RunEvent, RunReport
from pvefleet.cluster.standing_checks import without_newcomers
from pvefleet.core.errors import Refused
from pvefleet.core.evidence import OperatorStatement
from pvefleet.core.program import program_name
from pvefleet.engine import planning, runs
from pvefleet.engine.observations import Looks
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.run_context import RunContext
from pvefleet.evidence.liveness_monitor import LivenessMonitor, Monitored
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.departure import EVIDENCE
from pvefleet.facts.section import Reads
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.skipped_node import among, without_gone, without_login, without_silent
from pvefleet.views.present import present_plan
from pvefleet.views.progress import progress
from pvefleet.views.run import accept_flags, print_impact, print_refused_plan, refusal


@dataclass(frozen=True, slots=True)
class ChangeOptions:
    """The common options of a change.

    Attributes:
        unattended: never prompt, and show neither plan nor progress. ``change_unattended`` also retries.
        one_of_several: ``accept`` covers several changes, so use only the entries that apply to this change.
        asks_to_apply: the task only plans unless ``--apply`` is given.
        quiet: print neither the plan nor the progress. For callers of the Python API, which have no command line.
    """

    plan: bool = False
    yes: bool = False
    confirm: str = ""
    accept: tuple[str, ...] = ()
    as_json: bool = False
    unattended: bool = False
    one_of_several: bool = False
    asks_to_apply: bool = False
    quiet: bool = False


@dataclass(frozen=True, slots=True)
class Informed:
    """A procedure with the facts from which its options were derived, so that planning needs no second poll.

    The facts must be fresh and include all sections that the procedure reads. They cover only the nodes that it
    involves.
    """

    procedure: Procedure[Any]
    look: TimedFacts


class RepeatedChange(ABC):
    """A request that runs a procedure more than once, such as ``cluster.expected --hold``."""

    @abstractmethod
    def run(self, fleet: Fleet, options: ChangeOptions) -> Any:
        """Return a report, or an iterator that yields the report of each run."""


def site_of(
    fleet: Fleet,
    tell: Callable[[RunEvent], None] = lambda _event: None,
    *,
    procedure: Procedure[Any] | None = None,
    monitor: LivenessMonitor | None = None,
) -> RunContext:
    """Return the engine's context for *fleet*. *tell* receives every event.

    A login to a node that *procedure* presumes down is only tried when evidence is requested and the other evidence
    does not confirm that the node is down. *monitor* is a liveness monitor that is already watching those nodes.
    """
    statements: Mapping[str, OperatorStatement] = procedure.operator_statements if procedure else {}
    departing: Sequence[str] = procedure.special_hosts.departing if procedure else ()
    qnetd_address = procedure.special_hosts.qnetd_address if procedure else ""
    presumed_down: Sequence[str] = procedure.special_hosts.presumed_down if procedure else ()
    members = expected_up = responsive = fleet
    liveness = monitor or LivenessMonitor(fleet, presumed_down)

    def collect_facts(reads: Reads) -> ClusterFacts:
        nonlocal members, expected_up, responsive
        needs_evidence = EVIDENCE in reads
        if needs_evidence and presumed_down:
            liveness.begin([entry for entry in fleet.entries if entry.name in presumed_down])
        polled = without_login(expected_up, presumed_down) if needs_evidence else responsive
        facts = observe(polled, reads, liveness, statements, qnetd_address)
        if needs_evidence and polled is not expected_up and not expected.absent_proven(facts, names=presumed_down).met:
            facts = observe(expected_up, reads, liveness, statements, qnetd_address)
        if procedure and procedure.members_alone:
            facts = without_newcomers(facts)
            members = among(fleet, facts)
        expected_up = without_gone(members, departing, facts)
        responsive = without_silent(expected_up, presumed_down, facts)
        return facts

    def on_event(event: RunEvent) -> None:
        if event.event == "begun":
            liveness.stay()
        elif event.event == "ended":
            liveness.stop()
        tell(event)

    return RunContext(
        cluster=fleet.cluster,
        nodes={node.name: node for node in fleet.nodes},
        observe=collect_facts,
        on_nodes=lambda work, nodes, seconds: fleet.fan_out(work, nodes=nodes, seconds=seconds),
        time=fleet.environment,
        folder=fleet.environment.state_folder() / "runs",
        owner=f"{fleet.environment.user()}@{fleet.environment.hostname()}",
        tell=on_event,
        typed=Typed(fleet.environment, procedure.secret_files if procedure else {}),
        poll_seconds=fleet.policy.poll_seconds,
    )


def change(
    fleet: Fleet, wanted: Procedure[Any] | Informed | Monitored, options: ChangeOptions
) -> PlanReport | RunReport:
    """Plan the change, obtain consent, run it and return the run's report. Return the plan if nothing is run."""
    procedure = wanted.procedure if isinstance(wanted, Informed | Monitored) else wanted
    informed = wanted if isinstance(wanted, Informed) else None
    monitor = wanted.monitor if isinstance(wanted, Monitored) else None
    fleet = among(fleet, informed.look.facts) if informed else fleet
    return _change_now(fleet, procedure, options, informed, monitor)


def _change_now(
    fleet: Fleet,
    procedure: Procedure[Any],
    options: ChangeOptions,
    informed: Informed | None,
    monitor: LivenessMonitor | None,
) -> PlanReport | RunReport:
    with progress(as_json=options.as_json, quiet=options.unattended or options.quiet) as on_event:
        context = site_of(fleet, on_event, procedure=procedure, monitor=monitor)
        polls = Looks(context)
        if informed:
            poll = informed.look
            facts = polls.keep(poll.facts, poll.sections, poll.began, poll.ended)
        else:
            facts = polls.new(procedure.reads)
        if options.unattended:
            require_known(facts)
        accepts = read_accepts(options.accept)
        if options.one_of_several:
            accepts = planning.about(procedure, facts, accepts)
        planned = planning.plan_calmly(procedure, facts, accepts, polls)
        if options.plan:
            if options.quiet or planned.report.refusals or not planned.report.steps:
                return planned.report
            return replace(planned.report, next_command=_doing_it(sys.argv, asks_to_apply=options.asks_to_apply))
        if planned.report.refusals:
            raise _refuse(planned.report, options)
        if options.unattended:
            tell_once(context.folder.parent / "told", procedure, planned.report)
        if not planned.report.steps:
            return planned.report
        confirmed = ""
        if not options.unattended or planned.report.confirmation:
            confirmed = _ask(planned, options, fleet.environment)
            ask_now(context, planned.lanes)
        run_report = runs.start(planned, context, new_run(fleet), confirmed=confirmed, looks=polls)
        return replace(run_report, findings=planned.report.findings)


def _doing_it(typed: Sequence[str], *, asks_to_apply: bool) -> str:
    """Return the command line that runs the change that the command line *typed* only plans."""
    tokens = [token for token in typed[1:] if token not in ("--plan", "--dry-run")]
    only_plans = asks_to_apply or len(tokens) == len(typed) - 1
    apply_option = ["--apply"] if only_plans and "--apply" not in tokens else []
    return f"{program_name(typed[0])} {shlex.join([*tokens, *apply_option])}"


def new_run(fleet: Fleet) -> str:
    """Return a new run ID that sorts by time, such as ``20261125-021304-7f3a``."""
    stamp = fleet.environment.timestamp().translate(str.maketrans("T", "-", ":-Z"))
    return f"{stamp}-{fleet.environment.nonce()[:4]}"


def _refuse(report: PlanReport, options: ChangeOptions) -> Refused:
    """Show the findings of a refused plan and return the error. If they are not shown, the error has the reason."""
    shows_plan = not (options.as_json or options.quiet)
    if shows_plan:
        present_plan(report, lambda _report: print_refused_plan)
    flags = accept_flags(report)
    return Refused(
        f"refused, no changes were made: {refusal(report) if shows_plan else report.reasons[0]}",
        hint=f"to accept the risk, add {flags}" if flags else report.next_command,
    )


def _ask(planned: planning.Planned, options: ChangeOptions, environment: Environment) -> str:
    """Show the plan and obtain the operator's consent. Return the confirmation text, if the plan has one."""
    report = planned.report
    prompts = environment.interactive and not (options.confirm if report.confirmation else options.yes)
    if not (options.as_json or options.quiet):
        present_plan(report, view_of)
    elif prompts:
        present_plan(report.impact, lambda _lines: print_impact)
    alternatives = planned.procedure.alternative_confirmations(planned.premise)
    return agree_to(
        report, yes=options.yes, confirm=options.confirm, environment=environment, alternatives=alternatives
    )
