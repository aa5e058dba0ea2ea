"""``cluster.wizard``: ask questions, run the pre-checks, show the commands, and run them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from pvefleet.cli.change import ChangeOptions, ProcedureWithFacts, run_change
from pvefleet.cli.consent import parse_accepts
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.polling import query_qnetd
from pvefleet.core.errors import ExitCode
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import PlanReport, RunReport
from pvefleet.features.membership import membership_command as membership
from pvefleet.features.membership import qdevice_command as qdevice
from pvefleet.features.membership import qnetd_checks
from pvefleet.features.membership.preflight_command import preflight
from pvefleet.features.membership.preflight_records import PreflightReport
from pvefleet.features.membership.qdevice import SetUpQdevice
from pvefleet.features.reporting.fields import sort_by_severity
from pvefleet.features.status.design_checks import single_link_findings
from pvefleet.features.wizards import cluster_plan as rules
from pvefleet.features.wizards.cluster_questions_view import ClusterPrompter
from pvefleet.features.wizards.cluster_report import Answers, Stage, StageKind, StageResult, WizardReport
from pvefleet.features.wizards.command import confirm_and_run, read_answers, wizard_language
from pvefleet.features.wizards.report import StageOutcome


def wizard(fleet: Fleet, *, answers: str, language: str, options: ChangeOptions) -> WizardReport:
    """Build a cluster from standalone nodes. A second run continues where the first has stopped.

    *answers* is the path of a TOML file; without it, the operator is prompted. *language* is ``en`` or ``fr``, and
    defaults to the locale.
    """
    voice = ClusterPrompter(wizard_language(fleet, language))
    given = read_answers(fleet, answers, Answers, example='nodes = ["pve01", "pve02"] and first = "pve01"', nodes=[])
    preflight_report = preflight(fleet, to="", addresses=(), suite=False)
    if given is None:
        voice.introduce(preflight_report)
        given = _ask(preflight_report, voice)
    valid_answers = rules.validate_answers(given, preflight_report)
    selected = _with_targets(fleet, valid_answers.nodes)
    addresses = rules.addresses(valid_answers, preflight_report)
    if addresses or set(valid_answers.nodes) != set(rules.newcomers(preflight_report)):
        preflight_report = preflight(selected, to="", addresses=addresses, suite=False)
    if valid_answers.qdevice:
        valid_answers, preflight_report = _check_qdevice_server(selected, valid_answers, preflight_report)
    report = _planned(preflight_report, valid_answers, addresses, voice.language, parse_accepts(options.accept))
    return confirm_and_run(report, options, partial(_run_stage, fleet))


def _ask(preflight_report: PreflightReport, prompter: ClusterPrompter) -> Answers:
    members, candidates = rules.members(preflight_report), rules.newcomers(preflight_report)
    nodes = prompter.ask_nodes(candidates, members) if candidates else ()
    first = "" if members or not nodes else prompter.ask_first(nodes, rules.suggested_first_node(preflight_report))
    answers = Answers((*members, *nodes), first)
    if nodes:
        answers = _ask_links(answers, preflight_report, prompter)
    return (
        replace(answers, qdevice=prompter.ask_qdevice()) if rules.wants_qdevice(answers, preflight_report) else answers
    )


def _ask_links(answers: Answers, preflight_report: PreflightReport, prompter: ClusterPrompter) -> Answers:
    """Ask for the corosync links and addresses. An existing cluster determines the links itself."""
    known = rules.links(answers, preflight_report)
    members = [row for row in known if row.node in rules.members(preflight_report)]
    numbers = rules.link_numbers(members or known)
    if not members:
        numbers = rules.link_numbers(known, prompter.ask_networks(len(numbers)))
    joining = [row for row in known if row not in members]
    return replace(answers, links=len(numbers), addresses=prompter.ask_addresses(joining, numbers))


def _check_qdevice_server(
    fleet: Fleet, answers: Answers, preflight_report: PreflightReport
) -> tuple[Answers, PreflightReport]:
    """Check the QDevice server before anything is changed.

    Return the answers, without the QDevice if it already works, and the preflight report with the server's findings.
    """
    address = qnetd_checks.parse_qnetd_address(answers.qdevice)
    cluster = replace(fleet.facts(), qnetd=query_qnetd(fleet, address))
    if qnetd_checks.qdevice_works(cluster, address=address):
        return replace(answers, qdevice=""), preflight_report
    found = qnetd_checks.host_findings(cluster.qnetd, answers.nodes) if cluster.qnetd else ()
    return answers, replace(preflight_report, findings=sort_by_severity((*preflight_report.findings, *found)))


def _planned(
    preflight_report: PreflightReport,
    answers: Answers,
    addresses: Sequence[str],
    language: str,
    accepts: Sequence[Accept],
) -> WizardReport:
    stages = rules.stages(answers, preflight_report, addresses)
    refusing = rules.blocking_findings(preflight_report.findings, accepts) if stages else ()
    links = rules.links(answers, preflight_report)
    # This finding is only advice; no stage refuses because of it.
    single = single_link_findings(preflight_report.cluster, {row.node: len(row.addresses) for row in links})
    findings = sort_by_severity((*preflight_report.findings, *single))
    return WizardReport(
        cluster=preflight_report.cluster,
        language=language,
        answers=answers,
        checklist=rules.checklist(findings),
        links=links,
        stages=tuple(StageResult(stage, StageOutcome.WOULD) for stage in stages),
        findings=findings,
        refusals=tuple(f"{finding.code}:{finding.subject}" for finding in refusing),
        exit_code=ExitCode.REFUSED if refusing else ExitCode.OK,
    )


def _run_stage(fleet: Fleet, stage: Stage, options: ChangeOptions) -> PlanReport | RunReport:
    target = _with_targets(fleet, stage.nodes) if stage.nodes else fleet
    return run_change(target, _procedure(target, stage), options)


def _with_targets(fleet: Fleet, names: Sequence[str]) -> Fleet:
    """Return the fleet as if ``-H`` had selected *names*."""
    return replace(fleet, targets=tuple(entry for entry in fleet.entries if entry.name in names), named=True)


def _procedure(fleet: Fleet, stage: Stage) -> ProcedureWithFacts | SetUpQdevice:
    if stage.kind is StageKind.CREATE:
        return membership.create(fleet, fleet.cluster, addresses=stage.addresses, votes="1")
    if stage.kind is StageKind.JOIN:
        redo = stage.redo_qdevice
        return membership.join(
            fleet, to="", addresses=stage.addresses, votes="1", transport="ssh", fingerprint="", redo_qdevice=redo
        )
    return qdevice.setup(stage.host, install=True)
