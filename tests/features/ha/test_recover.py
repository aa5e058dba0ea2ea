"""Tests for ha.recover, which takes a resource out of error or recovery state by the chosen method."""

from __future__ import annotations

import io
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cli.change import ChangeOptions
from pvefleet.core.errors import Refused, UsageError
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.features.ha import guest_journal
from pvefleet.features.ha.recover import RecoverGuest, is_not_running_anywhere
from pvefleet.features.ha.recover_command import recover_resource
from pvefleet.features.ha.recover_diagnosis import READS, diagnose_resource, stuck_reasons
from pvefleet.features.ha.recover_methods import recovery_methods
from pvefleet.features.ha.recover_report import HaRecoveryMethod, RecoverReport
from tests.support import kill_sweep
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.storages import ALL_STORAGES
from tests.support.in_memory.world import World
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.report_output import present
from tests.support.scenarios.ha_recover import SHARED_DISK_CONFIG, stage_with_ha_error
from tests.support.staged_fleet import fleet_for_stage

RUN = "20261121-032104-0001"


def without_recovery_node(directory: Path, *, disk: str = "ceph:vm-100-disk-0", apart: bool = False) -> Stage:
    """Return an in-memory cluster in which pve02 was fenced and a rule allows no other node for VM 100."""
    world = World(3, storages=ALL_STORAGES)
    world.vm(100, "pve02", f"name: web\nscsi0: {disk},size=4G\n", status="running")
    world.add("vm:100", "pve02", state="recovery", exists=False)
    if apart:
        for vmid, node in ((101, "pve01"), (102, "pve03")):
            world.vm(vmid, node, SHARED_DISK_CONFIG, status="running")
            world.add(f"vm:{vmid}", node)
        world.resource_affinity("apart", "negative", "vm:100,vm:101,vm:102")
    else:
        world.node_affinity("license", "vm:100", "pve02", strict=True)
    world.die("pve02", seconds=400)
    return Stage(directory, world)


def diagnose(stage: Stage) -> tuple[dict[str, HaRecoveryMethod], list[str]]:
    facts = stage.process("look").run_context().observe(READS)
    diagnosis = diagnose_resource(facts, "100")
    return {method.name or method.command: method for method in recovery_methods(facts, diagnosis)}, list(
        stuck_reasons(facts, diagnosis)
    )


def plan(stage: Stage, method: str) -> PlanReport:
    procedure = RecoverGuest("100", method)
    return planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context()), ()).report


def run_recovery(process: Process, method: str) -> RunReport:
    procedure = RecoverGuest("100", method)
    planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    assert planned.report.refusals == (), planned.report
    return runs.start(planned, process.run_context(), RUN)


def service(stage: Stage) -> Any:
    return stage.world.ha.manager["service_status"].get("vm:100")


@pytest.mark.slow
def test_ha_recover_keep_clears_the_error_without_stopping_the_guest_or_losing_options(tmp_path: Path) -> None:
    stage = stage_with_ha_error(tmp_path)
    statuses: set[str] = set()
    process = stage.process("one", on_kill_point=lambda _: statuses.add(stage.world["pve02"].vms[100]))

    report = run_recovery(process, "keep")

    assert report.state is RunState.DONE, report.steps
    assert stage.commands("^ha-manager") == [
        "ha-manager remove vm:100 --purge 0",
        "ha-manager add vm:100 --state started --failback=0",
    ]
    assert (statuses, service(stage)["state"]) == ({"running"}, "started")


@pytest.mark.slow
def test_ha_recover_restart_disables_the_resource_before_it_starts_it(tmp_path: Path) -> None:
    stage = stage_with_ha_error(tmp_path)

    assert [finding.message for finding in plan(stage, "restart").findings] == ["HA will shut down vm:100 web"]
    report = run_recovery(stage.process("one"), "restart")

    assert report.state is RunState.DONE, report.steps
    assert stage.commands("^ha-manager") == [
        "ha-manager set vm:100 --state disabled",
        "ha-manager set vm:100 --state started",
    ]


def test_ha_recover_stop_leaves_the_guest_stopped_and_shows_how_to_start_it(tmp_path: Path) -> None:
    stage = stage_with_ha_error(tmp_path)

    report = run_recovery(stage.process("one"), "stop")

    assert report.state is RunState.DONE, report.steps
    assert (service(stage)["state"], stage.world["pve02"].vms[100]) == (
        "stopped",
        "stopped",
    )
    assert report.next == ("When the cause is fixed, start the guest: fab ha.set 100 --state started",)


def test_ha_recover_reports_a_guest_lock_as_the_cause_and_refuses_to_restart(tmp_path: Path) -> None:
    stage = stage_with_ha_error(tmp_path, status="stopped", lock="backup")

    _, why = diagnose(stage)

    assert why == [
        "the guest is locked (backup) and cannot start; unlock it: fab guest.unlock 100",
        "the guest failed to start on pve02",
    ]
    refused = plan(stage, "restart")
    assert "100 is locked (backup)" in refused.reasons[0]
    assert refused.next_command == "fab guest.unlock 100"


@pytest.mark.slow
def test_ha_recover_restarts_a_manually_moved_guest_on_the_node_that_has_its_configuration(tmp_path: Path) -> None:
    stage = stage_with_ha_error(tmp_path, status="stopped", on="pve03")

    methods, why = diagnose(stage)
    assert why[0] == "the guest's configuration is on pve03, but the CRM expects the guest on pve02"
    assert list(methods) == ["restart", "remove"]

    assert run_recovery(stage.process("one"), "restart").state is RunState.DONE
    assert service(stage).items() >= {"node": "pve03", "state": "started", "running": 1}.items()


def test_ha_recover_offers_no_restart_for_a_guest_in_error_on_an_unreachable_node(tmp_path: Path) -> None:
    stage = stage_with_ha_error(tmp_path)
    stage.world.die("pve02")

    methods, _ = diagnose(stage)

    assert list(methods) == ["fab node.evidence pve02", "fab guest.failover pve02 --guests 100", "remove"]


@pytest.mark.parametrize(
    ("apart", "why", "command"),
    [
        (
            False,
            "a strict HA rule or group allows only pve02",
            "ha-manager rules set node-affinity license --resources=vm:100 --delete strict",
        ),
        (
            True,
            "a resource affinity rule keeps vm:100 apart from vm:101 on pve01, vm:102 on pve03",
            "ha-manager rules set resource-affinity apart --disable=1 --resources=vm:100,vm:101,vm:102",
        ),
    ],
)
def test_ha_recover_widen_relaxes_the_rule_that_leaves_the_guest_no_recovery_node(
    tmp_path: Path, apart: bool, why: str, command: str
) -> None:
    stage = without_recovery_node(tmp_path, apart=apart)

    methods, reason = diagnose(stage)

    assert reason == ["pve02 was fenced", f"no recovery node is available: {why}"]
    assert methods["widen"].costs.startswith("vm:100 starts on pve0")
    assert [step.commands for step in plan(stage, "widen").steps] == [(f"pve01: {command}",), ()]


def test_ha_recover_widen_adds_the_replica_node_to_the_strict_rule(tmp_path: Path) -> None:
    """Without the rule, HA would choose pve01, where the guest would end in error state."""
    stage = without_recovery_node(tmp_path, disk="local-zfs:vm-100-disk-0")
    assert isinstance(stage.world, World)
    stage.world.job("100-0", "pve03", on="pve02")

    methods, _ = diagnose(stage)

    assert methods["widen"].costs == (
        "vm:100 starts on pve03 from its replica and loses the unreplicated data on pve02; "
        "the rule change stays until you revert it"
    )
    command = "pve01: ha-manager rules set node-affinity license --nodes=pve02,pve03 --resources=vm:100"
    assert [step.commands for step in plan(stage, "widen").steps] == [(command,), ()]


def test_ha_recover_does_not_offer_widen_for_a_guest_with_an_unreplicated_local_disk(tmp_path: Path) -> None:
    methods, _ = diagnose(without_recovery_node(tmp_path, disk="local:100/vm-100-disk-0.qcow2"))

    assert "widen" not in methods


def test_ha_recover_does_not_offer_widen_while_the_guest_still_runs_on_its_fenced_node(tmp_path: Path) -> None:
    stage = without_recovery_node(tmp_path)
    stage.world["pve02"].unreachable = None

    assert "widen" not in diagnose(stage)[0]
    assert (
        is_not_running_anywhere(stage.process("gate").run_context().observe(READS), vmid=100).why
        == "guest 100 is running on pve02"
    )


def test_ha_recover_has_nothing_to_do_for_a_resource_not_in_error_or_recovery_state(tmp_path: Path) -> None:
    stage = stage_with_ha_error(tmp_path)

    procedure = RecoverGuest("101", "keep")
    facts = facts_for(procedure, stage.process("one").run_context())

    assert planning.plan(procedure, facts, ()).report.idle == "HA resource vm:101 web is not in error or recovery state"


@pytest.mark.slow
def test_ha_recover_lists_every_method_and_runs_only_a_valid_chosen_one(tmp_path: Path) -> None:
    stage = stage_with_ha_error(tmp_path)
    fleet = fleet_for_stage(stage, tmp_path / "state")

    shown = recover_resource(fleet, "100", way="", options=ChangeOptions(plan=True))
    assert isinstance(shown, RecoverReport)
    assert [method.name for method in shown.ways] == ["keep", "restart", "stop", "remove"]
    out = io.StringIO()
    present(shown, out=out, width=80)
    assert "fab ha.recover 100 --way keep" in out.getvalue()

    with pytest.raises(Refused, match="no recovery option was chosen"):
        recover_resource(fleet, "100", way="", options=ChangeOptions())
    with pytest.raises(UsageError, match="widen is not a recovery option"):
        recover_resource(fleet, "100", way="widen", options=ChangeOptions())
    done = recover_resource(fleet, "100", way="remove", options=ChangeOptions(yes=True, as_json=True))
    assert isinstance(done, RunReport)
    assert (done.state, done.procedure) == (RunState.DONE, "ha.remove")


@pytest.mark.slow
def test_ha_recover_prompts_for_a_method_on_a_terminal_and_enter_cancels(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    stage = stage_with_ha_error(tmp_path)
    fleet = fleet_for_stage(stage, tmp_path / "state")
    object.__setattr__(fleet.environment, "interactive", True)

    monkeypatch.setattr("sys.stdin", io.StringIO("\n"))
    with pytest.raises(Refused, match="no recovery option was chosen"):
        recover_resource(fleet, "100", way="", options=ChangeOptions())
    assert "Recovery option (keep, restart, stop, remove; Enter cancels):" in capsys.readouterr().err

    monkeypatch.setattr("sys.stdin", io.StringIO("keep\ny\n"))
    done = recover_resource(fleet, "100", way="", options=ChangeOptions(as_json=True))
    assert isinstance(done, RunReport)
    assert (done.state, done.procedure) == (RunState.DONE, "ha.recover")


def test_recent_ha_errors_contain_only_the_failure_lines_of_the_node_journals() -> None:
    journals = {
        "pve02": "1795230010.5 pve02 pve-ha-lrm[9]: <root@pam> end task UPID:pve02:1:2:3:qmstart:100:root@pam: "
        "VM is locked (backup)\n1795230001.0 pve02 pve-ha-lrm[9]: <root@pam> end task UPID:x:qmstart:100:r: OK\n",
        "pve01": "1795230020.5 pve01 pve-ha-crm[7]: service 'vm:100': state changed from 'started' to 'error'\n"
        "1795230000.0 pve01 pve-ha-crm[7]: adding new service 'vm:100' on node 'pve02'\n-- No entries --\n",
    }

    assert guest_journal.recent_errors(journals) == (
        "2026-11-21T03:00:10Z pve02 <root@pam> end task UPID:pve02:1:2:3:qmstart:100:root@pam: VM is locked (backup)",
        "2026-11-21T03:00:20Z pve01 service 'vm:100': state changed from 'started' to 'error'",
    )


@pytest.mark.sweep
@pytest.mark.parametrize("method", ["keep", "restart"])
@pytest.mark.parametrize("action", [runs.resume, runs.undo, runs.clean])
def test_a_killed_ha_recover_ends_with_the_guest_running_under_ha_after_resume_undo_or_clean(
    tmp_path: Path, method: str, action: Any
) -> None:
    """Undo and clean do not restore the error state. They return the guest to HA management."""

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), RecoverGuest, action, sweep=action.__name__)
        assert report is None or report.state in (RunState.DONE, RunState.UNDONE, RunState.CLEANED), (
            kill_point,
            report,
        )
        if report is None or not stage.commands("^ha-manager"):
            return
        assert (service(stage) or {}).get("state") == "started", kill_point
        assert stage.world["pve02"].vms[100] == "running", kill_point
        assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point

    kill_sweep.sweep(tmp_path, stage_with_ha_error, lambda process: run_recovery(process, method), check)


def test_ha_recover_is_refused_while_ha_is_disarmed_or_no_crm_is_active(tmp_path: Path) -> None:
    """In both cases the ha-manager commands would succeed but have no effect."""
    for index, (inject_fault, why) in enumerate(
        (
            (
                lambda world: world.ha.manager.update(disarm={"mode": "freeze", "state": "disarmed"}),
                "HA is disarmed",
            ),
            (lambda world: setattr(world.ha, "manager_age", 90), "no CRM master is active"),
        )
    ):
        for method in ("keep", "restart", "stop"):
            stage = stage_with_ha_error(tmp_path / f"{index}-{method}")
            inject_fault(stage.world)
            assert why in plan(stage, method).refusals[0]


@pytest.mark.slow
@pytest.mark.parametrize("state", ["migrate", "fence"])
def test_ha_recover_prints_the_repair_for_a_blocked_crm(tmp_path: Path, state: str) -> None:
    world = World(3, storages=ALL_STORAGES)
    world.vm(100, "pve03", SHARED_DISK_CONFIG, status="running")
    world.add("vm:100", "pve02", state=state, exists=False)
    world.die("pve02", seconds=400)
    world.ha.manager_age = 90
    fleet, out = fleet_for_stage(Stage(tmp_path, world), tmp_path / "state"), io.StringIO()

    present(recover_resource(fleet, "100", way="", options=ChangeOptions()), out=out, width=80)

    assert "ha-manager set vm:100 --state ignored" in out.getvalue()
    assert "nothing to recover" not in out.getvalue()
