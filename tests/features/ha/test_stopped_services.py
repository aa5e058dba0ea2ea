"""Tests for plans while the HA services are down. The advice is to start the services or to bypass HA for the guest."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.finding import Finding
from pvefleet.engine import planning, runs
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import PlanReport, RunState
from pvefleet.facts.host.services import HA_DAEMONS, UNIT_JOURNALS
from pvefleet.features.guest_power.procedures import StartGuests, StopGuests
from pvefleet.features.ha.checks import ha_report
from pvefleet.features.ha.manage_resources import DisableGuests
from pvefleet.features.migration.migrate_and_failback import Migrate
from tests.support.fixes import fix_problem
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for
from tests.support.power_stage import make_power_stage, stage_with_stopped_guests

NODES = ("pve01", "pve02", "pve03")


def plan(stage: Stage, procedure: Procedure[Any]) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context()), ()).report


def fail_units(stage: Stage, nodes: tuple[str, ...], *units: str, mux_error: str = "") -> None:
    states = "".join("failed\n" if unit in units else "active\n" for unit in ("mux", "crm", "lrm"))
    for name in nodes:
        stage.world[name].units.update(zip(HA_DAEMONS, states.split(), strict=True))
        if mux_error:
            journal = f"unit watchdog-mux\n{NOW:.6f} {name} watchdog-mux[700]: {mux_error}\n"
            stage.world[name].overrides["unit-journals"] = (0, journal, "")
        if "lrm" in units:
            stage.world.ha.lrm_ages[name] = 600
    if "pve01" in nodes and {"mux", "crm"}.intersection(units):
        stage.world.ha.manager_age = 600


def findings(stage: Stage) -> tuple[Finding, ...]:
    ha_findings = ha_report(stage.world.ha_facts(UNIT_JOURNALS)).findings
    assert [fix_problem(finding) for finding in ha_findings] == [""] * len(ha_findings)
    return ha_findings


@pytest.mark.parametrize(
    ("nodes", "unit", "reason"),
    [
        (NODES, "crm", "no CRM master is active, and pve-ha-crm is down on every node"),
        (NODES, "mux", "no CRM master is active, and watchdog-mux is down on every node"),
        (("pve02",), "lrm", "pve-ha-lrm is failed on pve02"),
        (("pve02",), "mux", "watchdog-mux is failed on pve02"),
    ],
)
@pytest.mark.parametrize(
    ("build", "procedure"), [(stage_with_stopped_guests, StartGuests("103")), (make_power_stage, StopGuests("103"))]
)
def test_starting_or_stopping_an_ha_guest_is_refused_while_a_required_ha_service_is_down(
    build: Any, procedure: Procedure[Any], nodes: tuple[str, ...], unit: str, reason: str, tmp_path: Path
) -> None:
    stage = build(tmp_path)
    fail_units(stage, nodes, unit)

    report = plan(stage, procedure)

    (finding,) = report.findings
    assert (finding.code, fix_problem(finding)) == ("GST-E-0046", "")
    assert finding.message.endswith(reason)
    assert report.refusals
    assert report.findings[0].commands[-1].endswith(" ha.status")
    assert report.advice[-1].task in ("ha.status", "ha.disable")


def test_starting_an_ha_guest_is_allowed_with_a_note_if_another_crm_can_take_over(tmp_path: Path) -> None:
    stage = stage_with_stopped_guests(tmp_path)
    fail_units(stage, ("pve01",), "crm")

    report = plan(stage, StartGuests("103"))

    assert report.refusals == ()
    assert "no CRM master is active" in " ".join(report.impact)


def test_a_non_ha_guest_starts_although_the_ha_services_are_down(tmp_path: Path) -> None:
    stage = stage_with_stopped_guests(tmp_path)
    fail_units(stage, NODES, "mux", "crm", "lrm")

    assert plan(stage, StartGuests("100")).refusals == ()


@pytest.mark.slow
def test_a_queued_ha_resource_starts_without_a_crm_after_the_advised_ha_disable(tmp_path: Path) -> None:
    stage = stage_with_stopped_guests(tmp_path)
    fail_units(stage, NODES, "crm")
    stage.world.ha.manager["service_status"].clear()
    assert plan(stage, StartGuests("103")).findings[0].commands[0].endswith(" ha.disable 103")

    for number, procedure in enumerate((DisableGuests("103"), StartGuests("103"))):
        site = stage.process(f"process{number}").run_context()
        planned = planning.plan(procedure, facts_for(procedure, site), ())
        assert runs.start(planned, site, f"20261121-032104-000{number}").state is RunState.DONE

    assert stage.commands_run[-1] == ("pve02", "qm start 103")


def test_ha_disable_is_not_advised_while_no_crm_can_release_the_resource(tmp_path: Path) -> None:
    stage = stage_with_stopped_guests(tmp_path)
    fail_units(stage, NODES, "crm")

    assert "ha.disable" not in plan(stage, StartGuests("103")).findings[0].fix


def test_a_migration_without_a_crm_does_not_advise_a_migration_through_ha(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    fail_units(stage, NODES, "crm")

    (row,) = plan(stage, Migrate("pve01", "103")).guests

    assert "no CRM master is active" in row.why
    assert row.why.endswith(" ha.status")


def test_all_findings_start_watchdog_mux_before_the_services_that_need_it(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    fail_units(stage, NODES, "mux", "crm", "lrm")

    assert {finding.commands for finding in findings(stage)} == {
        ("systemctl start watchdog-mux pve-ha-crm pve-ha-lrm",)
    }


def test_the_fix_for_a_busy_watchdog_device_shows_how_to_find_the_process_that_holds_it(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    fail_units(stage, NODES, "mux", "crm", "lrm", mux_error="watchdog open: Device or resource busy")

    ha_findings = findings(stage)

    assert ha_findings[0].code == "HAV-E-0001"
    assert all(finding.commands[0].endswith("grep /dev/watchdog") for finding in ha_findings)
    assert all("RuntimeWatchdogSec" in finding.fix for finding in ha_findings)


def test_the_findings_for_a_missing_watchdog_device_quote_the_error(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    fail_units(stage, NODES, "mux", "crm", "lrm", mux_error="watchdog open: No such file or directory")

    assert "journal of watchdog-mux: watchdog open: No such file or directory" in str(findings(stage))


def test_the_fix_advises_starting_the_crm_on_a_node_whose_watchdog_works(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    fail_units(stage, NODES, "crm")
    fail_units(stage, ("pve01",), "mux", "crm", mux_error="watchdog open: Device or resource busy")

    assert findings(stage)[0].fix == "Start the HA services on pve02: systemctl start pve-ha-crm"
