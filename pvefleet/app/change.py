"""Changes: plan, consent, run. What every task that returns a procedure goes through."""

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
from pvefleet.facts.section import Reads, Section
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.skipped_node import among, without_gone, without_login, without_silent
from pvefleet.views.present import present_plan
from pvefleet.views.progress import progress
from pvefleet.views.run import accept_flags, print_impact, print_refused_plan, refusal


@dataclass(frozen=True, slots=True)
class ChangeOptions:
    """What the common flags of a change say.

    Attributes:
        unattended: ask nothing, show nothing, and wait where it cannot be now.
        one_of_several: is it one of the changes that ``accept`` is for? Then it takes what is about it.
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
    """A procedure whose options were made from a look that serves its plan as well.

    That was made just now, at all that the procedure reads; its facts are of those nodes alone that it is about.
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
    """Return what the engine is handed; *tell* gets every event.

    On nodes that the *procedure* takes for lost a login is tried only where evidence is asked for, and does not prove
    them down without it. *monitor* is who looks for those already.
    """
    words: Mapping[str, OperatorStatement] = procedure.operator_statements if procedure else {}
    parting: Sequence[str] = procedure.departing_nodes if procedure else ()
    server = procedure.qnetd_address if procedure else ""
    lost: Sequence[str] = procedure.presumed_down if procedure else ()
    there = asked = quiet = fleet
    looking = monitor or LivenessMonitor(fleet, lost)

    def look(reads: Reads) -> ClusterFacts:
        nonlocal there, asked, quiet
        proving = Section.EVIDENCE in reads
        if proving and lost:
            looking.begin([entry for entry in fleet.entries if entry.name in lost])
        spared = without_login(asked, lost) if proving else quiet
        facts = observe(spared, reads, looking, words, server)
        if proving and spared is not asked and not expected.absent_proven(facts, names=lost).met:
            facts = observe(asked, reads, looking, words, server)
        if procedure and procedure.members_alone:
            facts = without_newcomers(facts)
            there = among(fleet, facts)
        asked = without_gone(there, parting, facts)
        quiet = without_silent(asked, lost, facts)
        return facts

    def told(event: RunEvent) -> None:
        if event.event == "begun":
            looking.stay()
        elif event.event == "ended":
            looking.stop()
        tell(event)

    return RunContext(
        cluster=fleet.cluster,
        nodes={node.name: node for node in fleet.nodes},
        observe=look,
        on_nodes=lambda work, nodes, seconds: fleet.fan_out(work, nodes=nodes, seconds=seconds),
        time=fleet.environment,
        folder=fleet.environment.state_folder() / "runs",
        owner=f"{fleet.environment.user()}@{fleet.environment.hostname()}",
        tell=told,
        typed=Typed(fleet.environment, procedure.secret_files if procedure else {}),
        poll_seconds=fleet.policy.poll_seconds,
    )


def change(
    fleet: Fleet, wanted: Procedure[Any] | Informed | Monitored, options: ChangeOptions
) -> PlanReport | RunReport:
    """Plan what is wanted, ask for consent, run it, and return its report; the plan where nothing is to be done."""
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
    with progress(as_json=options.as_json, quiet=options.unattended or options.quiet) as tell:
        site = site_of(fleet, tell, procedure=procedure, monitor=monitor)
        looks = Looks(site)
        if informed:
            look = informed.look
            facts = looks.keep(look.facts, look.sections, look.began, look.ended)
        else:
            facts = looks.new(procedure.reads)
        if options.unattended:
            require_known(facts)
        accepts = read_accepts(options.accept)
        if options.one_of_several:
            accepts = planning.about(procedure, facts, accepts)
        planned = planning.plan_calmly(procedure, facts, accepts, looks)
        if options.plan:
            if options.quiet or planned.report.refusals or not planned.report.steps:
                return planned.report
            return replace(planned.report, next_command=_doing_it(sys.argv, asks_to_apply=options.asks_to_apply))
        if planned.report.refusals:
            raise _refuse(planned.report, options)
        if options.unattended:
            tell_once(site.folder.parent / "told", procedure, planned.report)
        if not planned.report.steps:
            return planned.report
        confirmed = ""
        if not options.unattended or planned.report.confirmation:
            confirmed = _ask(planned, options, fleet.environment)
            ask_now(site, planned.lanes)
        ended = runs.start(planned, site, new_run(fleet), confirmed=confirmed, looks=looks)
        return replace(ended, findings=planned.report.findings)


def _doing_it(typed: Sequence[str], *, asks_to_apply: bool) -> str:
    """Return the command line that does what the one that was typed only plans."""
    words = [word for word in typed[1:] if word not in ("--plan", "--dry-run")]
    only_plans = asks_to_apply or len(words) == len(typed) - 1
    asked = ["--apply"] if only_plans and "--apply" not in words else []
    return f"{program_name(typed[0])} {shlex.join([*words, *asked])}"


def new_run(fleet: Fleet) -> str:
    """Return a name for a new run that sorts by time: ``20261125-021304-7f3a``."""
    stamp = fleet.environment.timestamp().translate(str.maketrans("T", "-", ":-Z"))
    return f"{stamp}-{fleet.environment.nonce()[:4]}"


def _refuse(report: PlanReport, options: ChangeOptions) -> Refused:
    """Show the findings of a refused plan, and return the error. With ``--json`` the error itself has the reason."""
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
