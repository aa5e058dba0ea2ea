"""``ha.wizard``: ask questions, show the effect on node failures and the commands, and run them."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.cli.change import ChangeOptions, run_change
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import ExitCode
from pvefleet.facts.base import QUORUM
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.corosync import COROSYNC
from pvefleet.features.wizards import ha_checks, ha_plan
from pvefleet.features.wizards.command import confirm_and_run, read_answers, wizard_language
from pvefleet.features.wizards.ha_questions_view import HaPrompter
from pvefleet.features.wizards.ha_report import HaAnswers, HaStageResult, HaWizardReport
from pvefleet.features.wizards.report import StageOutcome
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState


def wizard(fleet: Fleet, *, answers: str, language: str, options: ChangeOptions) -> HaWizardReport:
    """Put guests under HA management. A second run does only what is left.

    *answers* is the path of a TOML file; without it, the operator is prompted. *language* is ``en`` or ``fr``, and
    defaults to the locale.
    """
    voice = HaPrompter(wizard_language(fleet, language))
    given = read_answers(fleet, answers, HaAnswers, example='guests = "104,105"')
    cluster = fleet.facts(QUORUM, COROSYNC, HA, GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG, ROOM, HELD_GUESTS)
    report = _planned(cluster, given or _ask(cluster, voice), voice.language)
    report = replace(report, without_bmc=tuple(entry.name for entry in fleet.entries if entry.bmc is None))
    return confirm_and_run(
        report, options, lambda stage, stage_options: run_change(fleet, ha_plan.stage_procedure(stage), stage_options)
    )


def _ask(cluster: Cluster, prompter: HaPrompter) -> HaAnswers:
    guests = [guest for guest in cluster.guests if not guest.is_template]
    managed = [guest for guest in guests if ha_plan.is_managed(cluster, guest)]
    prompter.introduce(cluster.name, guests, managed)
    unmanaged = [guest for guest in guests if guest not in managed and guest.state is GuestState.RUNNING]
    proposal = ",".join(str(guest.vmid) for guest in unmanaged or managed)
    answers = HaAnswers(prompter.ask_guests(proposal, lambda text: ha_plan.selected_guests(cluster, text)))
    chosen = ha_plan.selected_guests(cluster, answers.guests)
    new = [guest for guest in chosen if guest not in managed]
    stopped = [guest for guest in new if guest.state is GuestState.STOPPED]
    answers = replace(
        answers, start=bool(stopped) and prompter.ask_start(stopped), restarts=prompter.ask_restarts() if new else 1
    )
    if len(chosen) > 1 and ha_plan.supports_rules(cluster):
        answers = replace(
            answers, together=prompter.ask_together(lambda text: _validate_answer(cluster, answers, together=text))
        )
        answers = replace(
            answers, apart=prompter.ask_apart(lambda text: _validate_answer(cluster, answers, apart=text))
        )
    answers = replace(answers, prefer=prompter.ask_nodes(lambda text: _validate_answer(cluster, answers, prefer=text)))
    if (restrictable := ha_plan.restrictable(cluster, answers)) and prompter.ask_restrict_to_replicas(restrictable):
        answers = replace(answers, restrict_to_replicas=restrictable)
    return replace(answers, shutdown=prompter.ask_shutdown(ha_plan.shutdown_policy(cluster), ha_plan.POLICIES))


def _validate_answer(cluster: Cluster, answers: HaAnswers, **more: str) -> None:
    """Raise UsageError or Refused if one more answer conflicts with the earlier answers."""
    ha_plan.validate_answers(cluster, replace(answers, **{name: (text,) for name, text in more.items()}))  # type: ignore[arg-type]


def _planned(cluster: Cluster, answers: HaAnswers, language: str) -> HaWizardReport:
    intended = ha_plan.plan_ha(cluster, answers)
    losses, of_losses = ha_checks.simulate_node_failures(intended.projected)
    found = ha_checks.checklist_findings(cluster, intended, of_losses)
    refusals = ha_checks.blocking_keys(found)
    return HaWizardReport(
        cluster=cluster.name,
        language=language,
        answers=answers,
        practices=ha_checks.practices(found),
        losses=losses,
        stages=tuple(HaStageResult(stage, StageOutcome.WOULD) for stage in intended.stages),
        by_hand=ha_plan.manual_commands(cluster, answers),
        findings=found,
        refusals=refusals,
        exit_code=ExitCode.REFUSED if refusals else ExitCode.OK,
        starts=ha_checks.guests_to_start(cluster, answers),
        moves=ha_checks.guests_to_move(cluster, intended.projected),
    )
