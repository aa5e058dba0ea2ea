"""``cluster.wizard``: ask questions, run the pre-checks, show the commands, and run them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from pvefleet.app.change import ChangeOptions, Informed, change
from pvefleet.app.consent import read_accepts
from pvefleet.app.polling import ask_qnetd
from pvefleet.cluster.preflight import PreflightReport
from pvefleet.cluster.report_fields import by_severity
from pvefleet.cluster.run import PlanReport, RunReport
from pvefleet.core.errors import ExitCode
from pvefleet.engine.acceptance import Accept
from pvefleet.fleet.fleet import Fleet
from pvefleet.joining import membership_command as membership
from pvefleet.joining import qdevice_command as qdevice
from pvefleet.joining import qnetd
from pvefleet.joining.preflight_command import preflight
from pvefleet.joining.qdevice import SetUpQdevice
from pvefleet.status.architecture import single_link
from pvefleet.wizards import cluster_plan as rules
from pvefleet.wizards.cluster_questions_view import ClusterVoice
from pvefleet.wizards.cluster_report import Answers, Stage, StageKind, StageResult, WizardReport
from pvefleet.wizards.command import answers_of, carried_out, spoken
from pvefleet.wizards.report import StageOutcome


def wizard(fleet: Fleet, *, answers: str, language: str, options: ChangeOptions) -> WizardReport:
    """Build a cluster from standalone nodes. A second run continues where the first has stopped.

    *answers* is the path of a TOML file; without it, the operator is prompted. *language* is ``en`` or ``fr``, and
    defaults to the locale.
    """
    voice = ClusterVoice(spoken(fleet, language))
    given = answers_of(fleet, answers, Answers, example='nodes = ["pve01", "pve02"] and first = "pve01"', nodes=[])
    preflight_report = preflight(fleet, to="", addresses=(), suite=False)
    if given is None:
        voice.introduce(preflight_report)
        given = _ask(preflight_report, voice)
    valid_answers = rules.checked(given, preflight_report)
    selected = _about(fleet, valid_answers.nodes)
    addresses = rules.addresses(valid_answers, preflight_report)
    if addresses or set(valid_answers.nodes) != set(rules.newcomers(preflight_report)):
        preflight_report = preflight(selected, to="", addresses=addresses, suite=False)
    if valid_answers.qdevice:
        valid_answers, preflight_report = _with_device(selected, valid_answers, preflight_report)
    report = _planned(preflight_report, valid_answers, addresses, voice.language, read_accepts(options.accept))
    return carried_out(report, options, partial(_begin, fleet))


def _ask(seen: PreflightReport, voice: ClusterVoice) -> Answers:
    members, candidates = rules.members(seen), rules.newcomers(seen)
    nodes = voice.ask_nodes(candidates, members) if candidates else ()
    first = "" if members or not nodes else voice.ask_first(nodes, rules.likely_first(seen))
    answers = Answers((*members, *nodes), first)
    if nodes:
        answers = _ask_links(answers, seen, voice)
    return replace(answers, qdevice=voice.ask_qdevice()) if rules.wants_qdevice(answers, seen) else answers


def _ask_links(said: Answers, seen: PreflightReport, voice: ClusterVoice) -> Answers:
    """Ask for the corosync links and addresses. An existing cluster determines the links itself."""
    known = rules.links(said, seen)
    members = [row for row in known if row.node in rules.members(seen)]
    numbers = rules.link_numbers(members or known)
    if not members:
        numbers = rules.link_numbers(known, voice.ask_networks(len(numbers)))
    joining = [row for row in known if row not in members]
    return replace(said, links=len(numbers), addresses=voice.ask_addresses(joining, numbers))


def _with_device(fleet: Fleet, said: Answers, seen: PreflightReport) -> tuple[Answers, PreflightReport]:
    """Check the QDevice server before anything is changed.

    Return the answers, without the QDevice if it already works, and the preflight report with the server's findings.
    """
    address = qnetd.ip_address(said.qdevice)
    facts = replace(fleet.facts(), qnetd=ask_qnetd(fleet, address))
    if qnetd.works(facts, address=address):
        return replace(said, qdevice=""), seen
    found = qnetd.host_findings(facts.qnetd, said.nodes) if facts.qnetd else ()
    return said, replace(seen, findings=by_severity((*seen.findings, *found)))


def _planned(
    seen: PreflightReport, said: Answers, addresses: Sequence[str], language: str, accepts: Sequence[Accept]
) -> WizardReport:
    stages = rules.stages(said, seen, addresses)
    refusing = rules.in_the_way(seen.findings, accepts) if stages else ()
    links = rules.links(said, seen)
    # This finding is only advice; no stage refuses because of it.
    single = single_link(seen.cluster, {row.node: len(row.addresses) for row in links})
    findings = by_severity((*seen.findings, *single))
    return WizardReport(
        cluster=seen.cluster,
        language=language,
        answers=said,
        checklist=rules.checklist(findings),
        links=links,
        stages=tuple(StageResult(stage, StageOutcome.WOULD) for stage in stages),
        findings=findings,
        refusals=tuple(f"{finding.code}:{finding.subject}" for finding in refusing),
        exit_code=ExitCode.REFUSED if refusing else ExitCode.OK,
    )


def _begin(fleet: Fleet, stage: Stage, options: ChangeOptions) -> PlanReport | RunReport:
    target = _about(fleet, stage.nodes) if stage.nodes else fleet
    return change(target, _procedure(target, stage), options)


def _about(fleet: Fleet, names: Sequence[str]) -> Fleet:
    """Return the fleet as if ``-H`` had selected *names*."""
    return replace(fleet, targets=tuple(entry for entry in fleet.entries if entry.name in names), named=True)


def _procedure(fleet: Fleet, stage: Stage) -> Informed | SetUpQdevice:
    if stage.kind is StageKind.CREATE:
        return membership.create(fleet, fleet.cluster, addresses=stage.addresses, votes="1")
    if stage.kind is StageKind.JOIN:
        redo = stage.redo_qdevice
        return membership.join(
            fleet, to="", addresses=stage.addresses, votes="1", transport="ssh", fingerprint="", redo_qdevice=redo
        )
    return qdevice.setup(stage.host, install=True)
