"""Tests for the HA wizard, which asks questions, shows a forecast, and runs its plan with the regular HA commands."""

from __future__ import annotations

import io
import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.change import ChangeOptions
from pvefleet.core.errors import ExitCode, Refused, UsageError
from pvefleet.core.inventory import BmcEntry, Endpoint
from pvefleet.features.wizards.ha_command import wizard
from pvefleet.features.wizards.ha_report import HaWizardReport
from pvefleet.features.wizards.report import StageOutcome
from tests.support.fleets import WorldEnvironment, fleet_of
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World, make_storage_world
from tests.support.report_output import present
from tests.support.staged_fleet import fleet_for_stage

SHARED = "memory: 2048\nscsi0: ceph:vm-{}-disk-0,size=4G\n"
LOCAL = "memory: 2048\nscsi0: local:{0}/vm-{0}-disk-0.qcow2,size=4G\n"


def add_guests(world: World) -> None:
    """Add the non-HA VMs 104 and 105 (running) and 106 (stopped), and the HA resource vm:107."""
    for vmid, node, status in ((104, "pve01", "running"), (105, "pve02", "running"), (106, "pve03", "stopped")):
        world.vm(vmid, node, SHARED.format(vmid), status=status)
    world.vm(107, "pve03", SHARED.format(107), status="running")
    world.add("vm:107", "pve03")


def cluster() -> World:
    world = make_storage_world(3)
    add_guests(world)
    return world


def planned(world: World, directory: Path, text: str, language: str = "en") -> HaWizardReport:
    answers = directory / "answers.toml"
    answers.write_text(text)
    return wizard(fleet_of(world), answers=str(answers), language=language, options=ChangeOptions(plan=True))


def commands(report: HaWizardReport) -> list[str]:
    return [result.stage.command for result in report.stages]


PAIR = 'guests = "104,105"\nrestarts = 2\napart = ["104,105"]\nprefer = ["104=pve03,pve01"]\n'


def test_the_ha_wizard_turns_answers_into_ha_add_and_ha_add_rule_commands(tmp_path: Path) -> None:
    report = planned(cluster(), tmp_path, PAIR)

    assert commands(report) == [
        "fab ha.add 104,105 --max-restart 2",
        "fab ha.add-rule apart-104-105 --guests 104,105 --apart",
        "fab ha.add-rule prefer-104 --guests 104 --prefer pve03,pve01",
    ]
    assert (report.exit_code, report.refusals) == (ExitCode.OK, ())


def test_the_ha_wizard_accepts_the_example_answers_file_in_the_manual(tmp_path: Path) -> None:
    page = (Path(__file__).parents[3] / "docs/ha.md").read_text()
    (example,) = re.findall(r"```toml\n(# pvefleet ha\.wizard --answers .*?)```", page, re.DOTALL)
    world = cluster()
    world.vm(108, "pve01", f"tags: prod\n{SHARED.format(108)}", status="running")

    report = planned(world, tmp_path, example)

    assert commands(report) == [
        "fab ha.add 104,105,108",
        "fab ha.add-rule apart-104-105 --guests 104,105 --apart",
        "fab ha.add-rule prefer-104 --guests 104 --prefer pve03,pve01",
    ]
    assert (report.exit_code, len(report.by_hand)) == (ExitCode.OK, 1)


def test_the_ha_wizard_forecast_for_a_node_loss_includes_the_new_resources_and_rules(tmp_path: Path) -> None:
    losses = {loss.node: loss for loss in planned(cluster(), tmp_path, PAIR).losses}

    assert losses["pve02"].restarted == ("vm:105 -> pve03",), "105 is kept apart from 104, which runs on pve01"
    assert [loss.down for loss in losses.values()] == [(), (), ()]


def test_the_ha_wizard_warns_about_a_guest_that_no_other_node_can_run(tmp_path: Path) -> None:
    world = cluster()
    world.vm(104, "pve01", LOCAL.format(104), status="running")

    report = planned(world, tmp_path, 'guests = "104"')

    assert [(finding.code, finding.subject) for finding in report.findings] == [
        ("HAV-W-0034", "104"),
        ("HAV-W-0038", "lab"),
    ]
    assert {point.practice: point.well for point in report.practices if not point.well} == {
        "disks": False,
        "room": False,
    }
    lost = next(loss for loss in report.losses if loss.node == "pve01")
    assert lost.down == ("vm:104: disk scsi0 is on local storage local, not on ZFS",)


def test_the_ha_wizard_refuses_conflicting_rules_before_it_changes_anything(tmp_path: Path) -> None:
    report = planned(cluster(), tmp_path, 'guests = "104,105"\napart = ["104,105"]\ntogether = ["104,105"]\n')

    assert (report.exit_code, report.refusals) == (ExitCode.REFUSED, ("HAV-E-0036:together-104-105",))


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ('guests = "104"\nshutdown = "later"', "shutdown must be one of"),
        ('guests = "104"\nrestarts = 99', "--max-restart must be a number"),
        ('guests = "104"\nprefer = ["pve09"]', "the cluster has no node pve09"),
        ('guests = "104"\napart = ["104,106"]', "not HA resources: 106"),
        ('guests = "104"\napart = ["104"]', "but only 104 was given"),
        ('guest = "104"', "unknown key"),
    ],
)
def test_the_ha_wizard_rejects_invalid_keys_and_values_in_an_answers_file(
    tmp_path: Path, text: str, error: str
) -> None:
    with pytest.raises(UsageError, match=error):
        planned(cluster(), tmp_path, text)


def test_the_ha_wizard_on_version_8_creates_groups_and_refuses_resource_affinity(tmp_path: Path) -> None:
    world = cluster()
    for node in world.nodes.values():
        node.version = "8.4.14"

    assert commands(planned(world, tmp_path, 'guests = "104"\nprefer = ["pve03"]')) == [
        "fab ha.add 104",
        "fab ha.add-group prefer-104 --guests 104 --prefer pve03",
    ]
    with pytest.raises(Refused, match="does not support resource affinity rules"):
        planned(world, tmp_path, PAIR)


def test_the_ha_wizard_leaves_the_shutdown_policy_to_the_operator_as_a_manual_command(tmp_path: Path) -> None:
    report = planned(cluster(), tmp_path, 'guests = "104"\nshutdown = "migrate"')

    assert report.by_hand == ("On pve01: pvesh set /cluster/options --ha shutdown_policy=migrate",)


@pytest.mark.slow
def test_the_ha_wizard_runs_all_planned_stages_and_has_nothing_to_do_on_a_second_run(tmp_path: Path) -> None:
    world = World(3)
    add_guests(world)
    stage = Stage(tmp_path / "stage", world)
    answers = tmp_path / "answers.toml"
    answers.write_text('guests = "104,105"\napart = ["104,105"]\nprefer = ["104=pve01"]\n')
    fleet, options = fleet_for_stage(stage, tmp_path / "state"), ChangeOptions(yes=True, as_json=True)

    report = wizard(fleet, answers=str(answers), language="en", options=options)

    assert [(result.outcome, result.why) for result in report.stages] == [(StageOutcome.DONE, "")] * 3
    assert stage.commands("^ha-manager") == [
        "ha-manager add vm:104 --state started",
        "ha-manager add vm:105 --state started",
        "ha-manager rules add resource-affinity apart-104-105 --resources=vm:104,vm:105 --affinity=negative",
        "ha-manager rules add node-affinity prefer-104 --resources=vm:104 --nodes=pve01",
    ]
    assert wizard(fleet, answers=str(answers), language="en", options=options).stages == ()
    summary = io.StringIO()
    present(report, out=summary, width=80)
    assert summary.getvalue().startswith("1. add the guests as HA resources  done\n")
    assert "Estimated outcome" not in summary.getvalue(), "the plan has already shown the forecast"


ENTER = ""
"""An empty answer, which accepts the default."""


@pytest.fixture
def answer_prompts(monkeypatch: pytest.MonkeyPatch) -> Callable[..., HaWizardReport]:
    """Return a function that runs the wizard on a terminal with the given input lines."""

    def run(*lines: str, language: str = "en") -> HaWizardReport:
        fleet = replace(fleet_of(cluster()), environment=WorldEnvironment({}, True))
        monkeypatch.setattr("sys.stdin", io.StringIO("".join(f"{line}\n" for line in lines)))
        return wizard(fleet, answers="", language=language, options=ChangeOptions(plan=True))

    return run


def test_the_ha_wizard_defaults_to_the_running_non_ha_guests(
    answer_prompts: Callable[..., HaWizardReport], capsys: pytest.CaptureFixture[str]
) -> None:
    assert commands(answer_prompts(ENTER, ENTER, ENTER, ENTER, ENTER, ENTER)) == ["fab ha.add 104,105"]
    stderr = capsys.readouterr().err
    assert "Which guests should HA manage? [104,105]" in stderr
    assert "107 vm107 (pve03, running, HA)" in stderr


def test_the_ha_wizard_explains_each_question_on_request_and_repeats_it_after_bad_input(
    answer_prompts: Callable[..., HaWizardReport], capsys: pytest.CaptureFixture[str]
) -> None:
    lines = (
        *("?", "999", "104,105,106"),
        *("?", "maybe", "y"),
        *("?", "many", "2"),
        *("?", "104", "105,106"),
        *("?", "104,105 105,106", "104,105"),
        *("?", "pve09", "104=pve03"),
        *("?", "later", "migrate"),
    )

    report = answer_prompts(*lines)

    assert commands(report) == [
        "fab ha.add 104,105,106 --state started --max-restart 2",
        "fab ha.add-rule together-105-106 --guests 105,106 --together",
        "fab ha.add-rule apart-104-105 --guests 104,105 --apart",
        "fab ha.add-rule prefer-104 --guests 104 --prefer pve03",
    ]
    stderr = capsys.readouterr().err
    assert (stderr.count("Recommended: "), stderr.count("Default: "), stderr.count("Example: ")) == (6, 1, 7)
    for error in (
        "guest 999 does not exist",
        "Type y for yes",
        "a number from 0 to 10",
        "but only 104 was given",
        "the CRM would ignore HA rules together-105-106, apart-105-106",
        "no node pve09",
        "later is not a valid choice",
    ):
        assert error in stderr


def test_the_ha_wizard_in_french_translates_everything_except_commands(
    answer_prompts: Callable[..., HaWizardReport], capsys: pytest.CaptureFixture[str]
) -> None:
    report = answer_prompts(ENTER, ENTER, ENTER, ENTER, ENTER, ENTER, language="fr")

    assert "Quels invités la HA doit-elle gérer ? [104,105]" in capsys.readouterr().err
    out = io.StringIO()
    present(report, out=out, width=100)
    shown = out.getvalue()
    for text in (
        "[x] corosync dispose d'un lien redondant",
        "Résultat estimé en cas de panne d'un nœud",
        "ajouter les invités comme ressources HA",
        "fab ha.add 104,105",
    ):
        assert text in shown


def test_the_wizard_names_the_nodes_without_a_bmc(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "answers.toml").write_text(PAIR)
    fleet, bmc = fleet_of(cluster()), BmcEntry("redfish", Endpoint("127.0.0.1", 1), "u")
    fleet = replace(fleet, entries=(replace(fleet.entries[0], bmc=bmc), *fleet.entries[1:]))

    report = wizard(fleet, answers=str(tmp_path / "answers.toml"), language="en", options=ChangeOptions(plan=True))

    assert (report.without_bmc, report.exit_code) == (("pve02", "pve03"), ExitCode.OK)
    present(report)
    assert "No BMC is configured for pve02, pve03." in capsys.readouterr().out
