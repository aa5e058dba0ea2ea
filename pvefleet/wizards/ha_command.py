"""``ha.wizard``: asks, shows what would happen, and does it by the commands that it shows."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.app.change import ChangeOptions, change
from pvefleet.cluster.status import GuestState
from pvefleet.core.errors import ExitCode
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.fleet.fleet import Fleet
from pvefleet.wizards import ha_checks, ha_plan
from pvefleet.wizards.command import answers_of, carried_out, spoken
from pvefleet.wizards.ha_questions_view import HaVoice
from pvefleet.wizards.ha_report import HaAnswers, HaStageResult, HaWizardReport
from pvefleet.wizards.report import StageOutcome


def wizard(fleet: Fleet, *, answers: str, language: str, options: ChangeOptions) -> HaWizardReport:
    """Lead to guests under HA; started again, it does what is left.

    *answers* is a TOML file; without one they are asked for. Without a *language*, ``en`` or ``fr``, the environment
    says it.
    """
    voice = HaVoice(spoken(fleet, language))
    given = answers_of(fleet, answers, HaAnswers, example='guests = "104,105"')
    facts = fleet.facts(*ha_plan.READS)
    report = _planned(facts, given or _ask(facts, voice), voice.language)
    return carried_out(report, options, lambda stage, how: change(fleet, ha_plan.procedure(stage), how))


def _ask(facts: ClusterFacts, voice: HaVoice) -> HaAnswers:
    guests = ha_plan.offered(facts)
    managed = [one for one in guests if ha_plan.is_managed(facts, one)]
    voice.introduce(facts.cluster, guests, managed)
    left = [one for one in guests if one not in managed and one.state is GuestState.RUNNING]
    proposal = ",".join(str(one.vmid) for one in left or managed)
    said = HaAnswers(voice.ask_guests(proposal, lambda text: ha_plan.chosen(facts, text)))
    chosen = ha_plan.chosen(facts, said.guests)
    new = [one for one in chosen if one not in managed]
    off = [one for one in new if one.state is GuestState.STOPPED]
    said = replace(said, start=bool(off) and voice.ask_start(off), restarts=voice.ask_restarts() if new else 1)
    if len(chosen) > 1 and ha_plan.knows_rules(facts):
        said = replace(said, together=voice.ask_together(lambda text: _fits(facts, said, together=text)))
        said = replace(said, apart=voice.ask_apart(lambda text: _fits(facts, said, apart=text)))
    said = replace(said, prefer=voice.ask_nodes(lambda text: _fits(facts, said, prefer=text)))
    if (restrictable := ha_plan.restrictable(facts, said)) and voice.ask_restrict_to_replicas(restrictable):
        said = replace(said, restrict_to_replicas=restrictable)
    return replace(said, shutdown=voice.ask_shutdown(ha_plan.policy(facts), ha_plan.POLICIES))


def _fits(facts: ClusterFacts, said: HaAnswers, **more: str) -> None:
    """Raise UsageError or Refused where one more answer does not fit those before it."""
    ha_plan.require_fit(facts, replace(said, **{name: (text,) for name, text in more.items()}))  # type: ignore[arg-type]


def _planned(facts: ClusterFacts, said: HaAnswers, language: str) -> HaWizardReport:
    intended = ha_plan.intention(facts, said)
    losses, of_losses = ha_checks.losses(intended.then)
    found = ha_checks.findings(facts, intended, of_losses)
    refusals = ha_checks.in_the_way(found)
    return HaWizardReport(
        cluster=facts.cluster,
        language=language,
        answers=said,
        practices=ha_checks.practices(found),
        losses=losses,
        stages=tuple(HaStageResult(one, StageOutcome.WOULD) for one in intended.stages),
        by_hand=ha_plan.by_hand(facts, said),
        findings=found,
        refusals=refusals,
        exit_code=ExitCode.REFUSED if refusals else ExitCode.OK,
        starts=ha_checks.starts(facts, said),
        moves=ha_checks.moves(facts, intended.then),
    )
