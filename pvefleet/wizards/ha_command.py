"""``ha.wizard``: ask questions, show the effect on node failures and the commands, and run them."""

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
    """Put guests under HA management. A second run does only what is left.

    *answers* is the path of a TOML file; without it, the operator is prompted. *language* is ``en`` or ``fr``, and
    defaults to the locale.
    """
    voice = HaVoice(spoken(fleet, language))
    given = answers_of(fleet, answers, HaAnswers, example='guests = "104,105"')
    facts = fleet.facts(*ha_plan.READS)
    report = _planned(facts, given or _ask(facts, voice), voice.language)
    return carried_out(
        report, options, lambda stage, stage_options: change(fleet, ha_plan.procedure(stage), stage_options)
    )


def _ask(facts: ClusterFacts, voice: HaVoice) -> HaAnswers:
    guests = ha_plan.offered(facts)
    managed = [guest for guest in guests if ha_plan.is_managed(facts, guest)]
    voice.introduce(facts.cluster, guests, managed)
    unmanaged = [guest for guest in guests if guest not in managed and guest.state is GuestState.RUNNING]
    proposal = ",".join(str(guest.vmid) for guest in unmanaged or managed)
    answers = HaAnswers(voice.ask_guests(proposal, lambda text: ha_plan.chosen(facts, text)))
    chosen = ha_plan.chosen(facts, answers.guests)
    new = [guest for guest in chosen if guest not in managed]
    stopped = [guest for guest in new if guest.state is GuestState.STOPPED]
    answers = replace(
        answers, start=bool(stopped) and voice.ask_start(stopped), restarts=voice.ask_restarts() if new else 1
    )
    if len(chosen) > 1 and ha_plan.knows_rules(facts):
        answers = replace(answers, together=voice.ask_together(lambda text: _fits(facts, answers, together=text)))
        answers = replace(answers, apart=voice.ask_apart(lambda text: _fits(facts, answers, apart=text)))
    answers = replace(answers, prefer=voice.ask_nodes(lambda text: _fits(facts, answers, prefer=text)))
    if (restrictable := ha_plan.restrictable(facts, answers)) and voice.ask_restrict_to_replicas(restrictable):
        answers = replace(answers, restrict_to_replicas=restrictable)
    return replace(answers, shutdown=voice.ask_shutdown(ha_plan.policy(facts), ha_plan.POLICIES))


def _fits(facts: ClusterFacts, said: HaAnswers, **more: str) -> None:
    """Raise UsageError or Refused if one more answer conflicts with the earlier answers."""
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
        stages=tuple(HaStageResult(stage, StageOutcome.WOULD) for stage in intended.stages),
        by_hand=ha_plan.by_hand(facts, said),
        findings=found,
        refusals=refusals,
        exit_code=ExitCode.REFUSED if refusals else ExitCode.OK,
        starts=ha_checks.starts(facts, said),
        moves=ha_checks.moves(facts, intended.then),
    )
