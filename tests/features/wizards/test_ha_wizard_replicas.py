"""The HA wizard with guests whose local disks are replicated to some nodes, or to none."""

from __future__ import annotations

import io
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.change import ChangeOptions
from pvefleet.core.errors import ExitCode
from pvefleet.features.wizards.ha_command import wizard
from pvefleet.features.wizards.ha_plan import stage_procedure
from pvefleet.features.wizards.ha_report import HaWizardReport, Practice
from tests.support.fleets import WorldEnvironment, fleet_of
from tests.support.in_memory.world import World, make_storage_world
from tests.support.report_output import present

ZFS = "memory: 512\nscsi0: local-zfs:vm-{}-disk-0,size=4G\n"
ADD_101 = 'guests = "101"\n'
RESTRICT_101 = f'{ADD_101}restrict_to_replicas = "101"\n'


def add_vm(world: World, vmid: int, node: str, *replicas: str) -> None:
    world.vm(vmid, node, ZFS.format(vmid), status="running")
    for number, target in enumerate(replicas):
        world.job(f"{vmid}-{number}", target, on=node)


def cluster() -> World:
    """VM 101 runs on pve01 and is replicated to pve03. HA would recover it on pve02, which sorts first."""
    world = make_storage_world(3)
    add_vm(world, 101, "pve01", "pve03")
    return world


def planned(world: World, directory: Path, answers: str) -> HaWizardReport:
    file = directory / "answers.toml"
    file.write_text(answers)
    return wizard(fleet_of(world), answers=str(file), language="en", options=ChangeOptions(plan=True))


def answered(world: World, monkeypatch: pytest.MonkeyPatch, *lines: str) -> HaWizardReport:
    monkeypatch.setattr("sys.stdin", io.StringIO("".join(f"{line}\n" for line in lines)))
    fleet = replace(fleet_of(world), environment=WorldEnvironment({}, True))
    return wizard(fleet, answers="", language="en", options=ChangeOptions(plan=True))


def commands(report: HaWizardReport) -> list[str]:
    return [result.stage.command for result in report.stages]


def disks_check_passes(report: HaWizardReport) -> bool:
    return next(point.well for point in report.practices if point.practice is Practice.DISKS)


def staying_down(report: HaWizardReport) -> list[str]:
    return [guest for loss in report.losses for guest in loss.down]


def test_ha_wizard_disks_check_fails_for_a_guest_with_replicas_on_only_some_nodes(tmp_path: Path) -> None:
    report = planned(cluster(), tmp_path, ADD_101)

    assert not disks_check_passes(report)
    assert ("REP-W-0020", "vm:101") in {(finding.code, finding.subject) for finding in report.findings}


def test_ha_wizard_disks_check_fails_for_an_existing_resource_without_replicas(tmp_path: Path) -> None:
    world = make_storage_world(3)
    add_vm(world, 101, "pve01", "pve02", "pve03")
    assert disks_check_passes(planned(world, tmp_path, ADD_101))

    add_vm(world, 102, "pve02")
    world.add("vm:102", "pve02")

    assert not disks_check_passes(planned(world, tmp_path, ADD_101))


def test_ha_wizard_forecast_names_the_replica_node_of_a_guest_that_stays_down(tmp_path: Path) -> None:
    (line,) = staying_down(planned(cluster(), tmp_path, ADD_101))

    assert line.startswith("vm:101: ")
    assert "pve02" in line
    assert line.endswith("(the guest is replicated to pve03)")


def test_ha_wizard_warning_names_the_unrecoverable_guests_of_every_node(tmp_path: Path) -> None:
    world = cluster()
    add_vm(world, 102, "pve02")
    add_vm(world, 103, "pve03")

    report = planned(world, tmp_path, 'guests = "101,102,103"')

    (warning,) = (finding for finding in report.findings if finding.code == "HAV-W-0038")
    assert warning.message.endswith("vm:101, vm:102, vm:103")


def test_ha_wizard_creates_no_rule_if_the_answers_file_omits_restrict_to_replicas(tmp_path: Path) -> None:
    report = planned(cluster(), tmp_path, ADD_101)

    assert (commands(report), report.exit_code) == (["fab ha.add 101"], ExitCode.OK)


def test_strict_rule_makes_ha_recover_the_guest_on_its_replica_node(tmp_path: Path) -> None:
    report = planned(cluster(), tmp_path, RESTRICT_101)

    assert commands(report)[1:] == ["fab ha.add-rule replicas-101 --guests 101 --prefer pve01/pve03 --strict"]
    assert stage_procedure(report.stages[1].stage).request.strict  # type: ignore[attr-defined]
    assert [guest for loss in report.losses for guest in loss.restarted] == ["vm:101 -> pve03"]
    assert (disks_check_passes(report), report.findings, report.moves) == (True, (), ())


def test_ha_wizard_merges_the_node_preference_of_a_guest_into_its_strict_replica_rule(tmp_path: Path) -> None:
    world = cluster()
    add_vm(world, 102, "pve02", "pve01", "pve03")

    report = planned(world, tmp_path, 'guests = "101,102"\nprefer = ["pve02,pve03"]\nrestrict_to_replicas = "@all"')

    assert commands(report)[1:] == [
        "fab ha.add-rule replicas-101 --guests 101 --prefer pve03,pve01 --strict",
        "fab ha.add-rule prefer-102 --guests 102 --prefer pve02,pve03",
    ]
    assert (report.refusals, report.moves) == ((), ("vm:101 -> pve03",))
    screen = io.StringIO()
    present(report, out=screen, width=80)
    assert screen.getvalue().splitlines()[-1].startswith("Impact: HA moves vm:101 -> pve03")


def test_ha_wizard_gives_guests_that_are_kept_together_one_strict_replica_rule(tmp_path: Path) -> None:
    world = cluster()
    add_vm(world, 102, "pve01", "pve02", "pve03")

    report = planned(world, tmp_path, 'guests = "101,102"\ntogether = ["101,102"]\nrestrict_to_replicas = "101"')

    assert commands(report)[2:] == ["fab ha.add-rule replicas-101-102 --guests 101,102 --prefer pve01/pve03 --strict"]
    assert (report.refusals, staying_down(report)) == ((), [])


def test_ha_wizard_recognizes_its_existing_replica_rule_and_has_nothing_to_do(tmp_path: Path) -> None:
    world = cluster()
    world.add("vm:101", "pve01")
    world.ha.rules = "node-affinity: replicas-101\n\tnodes pve01:2,pve03:1\n\tresources vm:101\n\tstrict 1\n"

    report = planned(world, tmp_path, f'{RESTRICT_101}prefer = ["pve01"]')

    assert (commands(report), report.exit_code) == ([], ExitCode.OK)


def test_ha_wizard_keeps_an_existing_node_affinity_rule_and_still_fails_the_disks_check(tmp_path: Path) -> None:
    world = cluster()
    world.add("vm:101", "pve01")
    world.ha.rules = "node-affinity: home\n\tnodes pve01\n\tresources vm:101\n"

    report = planned(world, tmp_path, RESTRICT_101)

    assert (commands(report), report.exit_code, disks_check_passes(report)) == ([], ExitCode.OK, False)


def test_ha_wizard_restricts_a_guest_to_its_replica_nodes_with_a_group_on_version_8(tmp_path: Path) -> None:
    world = cluster()
    for node in world.nodes.values():
        node.version = "8.4.14"

    report = planned(world, tmp_path, RESTRICT_101)

    assert commands(report)[1:] == ["fab ha.add-group replicas-101 --guests 101 --prefer pve01/pve03 --strict"]
    assert staying_down(report) == []


@pytest.mark.parametrize(("answer", "restricted"), [("", "101,102"), ("n", "")])
def test_ha_wizard_offers_the_strict_replica_rule_for_new_and_existing_resources(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], answer: str, restricted: str
) -> None:
    world = cluster()
    add_vm(world, 102, "pve02", "pve03")
    world.add("vm:102", "pve02")

    report = answered(world, monkeypatch, "101", "", "", answer, "")

    assert "replicated to only some nodes: 101, 102." in capsys.readouterr().err
    assert report.answers.restrict_to_replicas == restricted
    assert disks_check_passes(report) is bool(restricted)


def test_ha_wizard_help_for_the_shutdown_policy_names_the_default_answer(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    report = answered(cluster(), monkeypatch, "101", "", "", "", "?", "")

    assert "Default: conditional, the cluster's current policy." in capsys.readouterr().err
    assert (report.answers.shutdown, report.by_hand) == ("conditional", ())
