"""``cluster.wizard``: asks, checks, shows what it would do, and does it by the commands that it shows."""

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
    """Lead from nodes on their own to a cluster; started again, it goes on where it stands.

    *answers* is a TOML file; without one they are asked for. Without a *language*, ``en`` or ``fr``, the environment
    says it.
    """
    voice = ClusterVoice(spoken(fleet, language))
    given = answers_of(fleet, answers, Answers, example='nodes = ["pve01", "pve02"] and first = "pve01"', nodes=[])
    seen = preflight(fleet, to="", addresses=(), suite=False)
    if given is None:
        voice.introduce(seen)
        given = _ask(seen, voice)
    said = rules.checked(given, seen)
    looked = _about(fleet, said.nodes)
    addresses = rules.addresses(said, seen)
    if addresses or set(said.nodes) != set(rules.newcomers(seen)):
        seen = preflight(looked, to="", addresses=addresses, suite=False)
    if said.qdevice:
        said, seen = _with_device(looked, said, seen)
    report = _planned(seen, said, addresses, voice.language, read_accepts(options.accept))
    return carried_out(report, options, partial(_begin, fleet))


def _ask(seen: PreflightReport, voice: ClusterVoice) -> Answers:
    inside, coming = rules.members(seen), rules.newcomers(seen)
    nodes = voice.ask_nodes(coming, inside) if coming else ()
    first = "" if inside or not nodes else voice.ask_first(nodes, rules.likely_first(seen))
    said = Answers((*inside, *nodes), first)
    if nodes:
        said = _ask_links(said, seen, voice)
    return replace(said, qdevice=voice.ask_qdevice()) if rules.wants_qdevice(said, seen) else said


def _ask_links(said: Answers, seen: PreflightReport, voice: ClusterVoice) -> Answers:
    """Ask over which networks they talk to one another; a cluster that is there has that settled."""
    known = rules.links(said, seen)
    inside = [one for one in known if one.node in rules.members(seen)]
    numbers = rules.link_numbers(inside or known)
    if not inside:
        numbers = rules.link_numbers(known, voice.ask_networks(len(numbers)))
    coming = [one for one in known if one not in inside]
    return replace(said, links=len(numbers), addresses=voice.ask_addresses(coming, numbers))


def _with_device(fleet: Fleet, said: Answers, seen: PreflightReport) -> tuple[Answers, PreflightReport]:
    """Look for the machine of the QDevice before anything is changed.

    Return the answers, without a QDevice that works already; and what was seen, with what speaks against the machine.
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
    # A remark on the plan: no stage refuses for it.
    single = single_link(seen.cluster, {one.node: len(one.addresses) for one in links})
    findings = by_severity((*seen.findings, *single))
    return WizardReport(
        cluster=seen.cluster,
        language=language,
        answers=said,
        checklist=rules.checklist(findings),
        links=links,
        stages=tuple(StageResult(one, StageOutcome.WOULD) for one in stages),
        findings=findings,
        refusals=tuple(f"{one.code}:{one.subject}" for one in refusing),
        exit_code=ExitCode.REFUSED if refusing else ExitCode.OK,
    )


def _begin(fleet: Fleet, stage: Stage, options: ChangeOptions) -> PlanReport | RunReport:
    target = _about(fleet, stage.nodes) if stage.nodes else fleet
    return change(target, _procedure(target, stage), options)


def _about(fleet: Fleet, names: Sequence[str]) -> Fleet:
    """Return the fleet as ``-H`` with these names would have it."""
    return replace(fleet, targets=tuple(one for one in fleet.entries if one.name in names), named=True)


def _procedure(fleet: Fleet, stage: Stage) -> Informed | SetUpQdevice:
    if stage.kind is StageKind.CREATE:
        return membership.create(fleet, fleet.cluster, addresses=stage.addresses, votes="1")
    if stage.kind is StageKind.JOIN:
        redo = stage.redo_qdevice
        return membership.join(
            fleet, to="", addresses=stage.addresses, votes="1", transport="ssh", fingerprint="", redo_qdevice=redo
        )
    return qdevice.setup(stage.host, install=True)
