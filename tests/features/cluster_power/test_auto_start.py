"""The agent starts the cluster once after a shutdown with ``--auto-start``, and the status reports a pending start."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from pvefleet.cli import known_standbys
from pvefleet.cli.change import ChangeOptions, run_change, run_context_for
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine import journal_copies
from pvefleet.engine.journal import FORMAT, Entry, Header, run_state
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.facts.agent.black_box import LastGuest, LastSeen
from pvefleet.facts.runs.last_shutdown import LAST_SHUTDOWN, MARKER_FILE, MAX_WAIT_HOURS
from pvefleet.features.agent import install_command
from pvefleet.features.cluster_power import auto_start_command, cluster_command, shutdown_marker
from pvefleet.features.cluster_power.emergency import record
from pvefleet.features.cluster_power.emergency.command import emergency_request
from pvefleet.features.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.features.ha.disarm import ArmHa
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from pvefleet.transport.local import LocalNode
from tests.support.alerting import Watcher
from tests.support.ceph_model import Ceph
from tests.support.drain_stage import SHARED_DISK_CONF
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.drain import plan, running_guests
from tests.support.scenarios.drain_shutdown_cluster import NODES, SITE_PLACEMENT
from tests.support.site_stage import make_site_stage, site_after_power_on, switch_on
from tests.support.staged_fleet import StageEnvironment, fleet_for_stage

YES = ChangeOptions(yes=True)
UPTIME = 600.5
ONBOOT = {104: "pve03"}
"""The guest that Proxmox VE starts when its node boots."""


class _Environment(StageEnvironment):
    def timestamp(self) -> str:
        """Return the time of the in-memory cluster, so that run IDs sort as they would on a real cluster."""
        return f"{datetime.fromtimestamp(self.stage.now, UTC):%Y-%m-%dT%H:%M:%SZ}"


def host(stage: Stage, node: str = "") -> Fleet:
    """Return the cluster as the agent on *node* sees it, or else as a workstation does."""
    stage.advance_time(1)
    fleet = fleet_for_stage(stage, stage.root / f"state-{node}")
    environment = _Environment(fleet.environment.variables, False)
    for name, value in (("stage", stage), ("set_by", 0.0)):
        object.__setattr__(environment, name, value)
    return replace(fleet, environment=environment, origin_node=node)


def with_agents(stage: Stage) -> Stage:
    for name in NODES:
        directory = stage.root / "nodes" / name / "pvefleet"
        (directory / "agent").mkdir(parents=True, exist_ok=True)
        (directory / "agent" / "if-due").write_text(str(directory / Path(MARKER_FILE).name))
    return stage


@pytest.fixture(autouse=True)
def wait_reason(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(auto_start_command, "WAIT_REASON_FILE", str(tmp_path / "reason"))
    return tmp_path / "reason"


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return with_agents(make_site_stage(tmp_path / "stage"))


def shut_down(stage: Stage, *, auto_start: bool = True) -> None:
    fleet = host(stage)
    options = replace(YES, confirm="lab", accept=("SIT-W-0021=tested",) if auto_start else (), quiet=True)
    report = run_change(fleet, cluster_command.shutdown(fleet, stop_rest=False, auto_start=auto_start), options)
    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE


def power_on(stage: Stage, *names: str, uptime: float = UPTIME) -> None:
    switch_on(stage, *names)
    for name in names or NODES:
        stage.world[name].uptime = uptime
    stage.advance_time(5)


def poll(stage: Stage, node: str = "pve01") -> RunState | str:
    """Run the agent's command. Return the state of its run, or the reason why it started no run."""
    try:
        report = auto_start_command.start_if_requested(host(stage, node), ChangeOptions())
    except Refused as refused:
        return refused.message
    assert isinstance(report, RunReport)
    return report.state


def findings(stage: Stage) -> dict[str, Finding]:
    return {finding.code: finding for finding in status_report(stage.world.facts(*STATUS_SECTIONS)).findings}


def starts(stage: Stage) -> list[RunState]:
    known = journal_copies.read_runs(run_context_for(host(stage))).runs
    return [run_state(run.entries) for run in reversed(known) if run.header.procedure == "cluster.start"]


def agent_polls(stage: Stage, node: str) -> bool:
    """Return whether the timer on *node* would still run the agent's command."""
    _, state, boot_id, *_ = (stage.root / "nodes" / node / "pvefleet" / "last-shutdown").read_text().split()
    return state in ("requested", "begun") and boot_id not in str(stage.world.answer(node, "machine")[1])


def reboot(stage: Stage, node: str) -> None:
    lease = stage.root / "nodes" / node / "pvefleet" / "lease"
    held = lease.read_text() if lease.exists() else ""
    stage.power_off(node)
    if held:
        lease.write_text(held)
    power_on(stage, node)


@pytest.mark.slow
def test_the_agents_wait_for_all_nodes_and_storages_and_start_the_cluster_once(stage: Stage, wait_reason: Path) -> None:
    shut_down(stage)
    power_on(stage, "pve01", "pve02")
    assert poll(stage) == wait_reason.read_text().strip() == "pve03 is not in the corosync membership of pve01 yet"
    assert ("firing", "SIT-E-0020", "lab") in Watcher(stage.world).settle()

    power_on(stage, "pve03")
    status, storages, _ = stage.world["pve02"].overrides["room-storages"]
    stage.world["pve02"].overrides["room-storages"] = (0, str(storages).replace("nfs active", "nfs inactive"), "")
    assert poll(stage) == "storage nas is not active on pve02"
    assert (running_guests(stage), starts(stage)) == ({104: "pve03"}, [])

    stage.world["pve02"].overrides["room-storages"] = (status, storages, "")
    assert [poll(stage, "pve02"), poll(stage)] == [RunState.DONE, "no automatic start is requested"]
    assert (running_guests(stage), starts(stage)) == (SITE_PLACEMENT, [RunState.DONE])
    assert not findings(stage).keys() & {"SIT-E-0020", "HAV-W-0008"}
    reboot(stage, "pve01")
    assert not agent_polls(stage, "pve01")


@pytest.mark.slow
def test_agent_does_not_start_the_cluster_when_another_agent_began_the_start_first(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    shut_down(stage)
    power_on(stage)
    stage.world.obstacles["start", 100] = "no such bridge"
    close_shutdown = cluster_command.close_shutdown

    def overtaken(*_arguments: object) -> None:
        monkeypatch.setattr(cluster_command, "close_shutdown", close_shutdown)
        assert poll(stage, "pve02") is RunState.PARTLY

    monkeypatch.setattr(cluster_command, "close_shutdown", overtaken)

    assert "the automatic start is no longer requested" in poll(stage)
    assert "cluster.start has not completed" in findings(stage)["SIT-E-0020"].message

    reboot(stage, "pve02")
    assert agent_polls(stage, "pve02")
    assert poll(stage, "pve02") == "cluster.start has already been started"
    assert (agent_polls(stage, "pve02"), starts(stage)) == (False, [RunState.PARTLY])


@pytest.mark.slow
def test_status_suggests_cluster_start_after_a_shutdown_without_auto_start(stage: Stage) -> None:
    shut_down(stage, auto_start=False)
    power_on(stage)

    assert poll(stage) == "no automatic start is requested"
    found = findings(stage)
    assert found["SIT-E-0020"].commands == found["HAV-W-0008"].commands == (f"{PROGRAM} cluster.start",)
    alerts = [code for _, code, _ in Watcher(stage.world).settle()]
    assert ("SIT-E-0020" in alerts, "HAV-W-0008" in alerts) == (True, False)

    run_change(host(stage), ArmHa(), YES)
    assert "SIT-E-0020" in findings(stage)
    cluster_command.start(host(stage), "0", YES)
    assert "SIT-E-0020" not in findings(stage)


def test_auto_start_without_an_agent_blocks_a_regular_shutdown_but_not_an_emergency_one(tmp_path: Path) -> None:
    stage = make_site_stage(tmp_path)

    assert plan(stage, ShutdownCluster(NODES, auto_start=True)).refusals == ("SIT-W-0021:lab",)
    (finding,) = shutdown_marker.auto_start_findings(stage.world.facts(*plan_reads(ShutdownCluster)))
    assert not finding.acceptable


@pytest.mark.slow
def test_auto_start_request_expires_after_12_hours_or_is_cancelled_by_a_later_change(stage: Stage) -> None:
    shut_down(stage)
    power_on(stage, uptime=MAX_WAIT_HOURS * 3600 + 1)
    markers = {path: path.read_text() for path in stage.root.glob("nodes/*/pvefleet/last-shutdown")}

    assert poll(stage) == "no automatic start is requested"
    assert "expired after 12 hours" in findings(stage)["SIT-E-0020"].message

    for path, text in markers.items():
        path.write_text(text)
        stage.read_source(path.parts[-3], LAST_SHUTDOWN.sources[0])
    power_on(stage)
    run_change(host(stage), ArmHa(), YES)

    assert poll(stage) == "no automatic start is requested"
    assert "cancelled by a later change" in findings(stage)["SIT-E-0020"].message
    assert (starts(stage), agent_polls(stage, "pve02")) == ([], False)


@pytest.mark.slow
def test_auto_start_skips_a_guest_that_was_shut_down_since_the_boot(stage: Stage) -> None:
    shut_down(stage)
    power_on(stage)
    # Proxmox VE closes the task of guest 102, which the power-off has interrupted, after the boot.
    tasks = "".join(
        f"UPID:pve02:00001000:00002000:{int(NOW - age):08X}:{kind}:{vmid}:root@pam: {int(NOW) - 10:08X} OK\n"
        for kind, vmid, age in (
            ("vzstart", 102, 3 * UPTIME),
            ("vzshutdown", 102, 2 * UPTIME),
            ("qmstart", 100, 90),
            ("qmshutdown", 100, 60),
        )
    )
    stage.world["pve02"].overrides["task-history"] = (0, f"complete\n{tasks}", "")

    assert poll(stage) is RunState.DONE
    assert running_guests(stage).keys() == SITE_PLACEMENT.keys() - {100}


@pytest.mark.slow
@pytest.mark.parametrize("is_automatic", [True, False])
def test_cluster_start_interrupted_by_a_reboot_is_retried_only_by_the_agent_that_began_it(
    stage: Stage, is_automatic: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    shut_down(stage)
    power_on(stage)

    def crash(_: _Environment, seconds: float) -> None:
        if 110 in running_guests(stage):
            raise Killed
        stage.advance_time(seconds)

    with monkeypatch.context() as patch:
        patch.setattr(_Environment, "pause", crash)
        with pytest.raises(Killed):
            poll(stage) if is_automatic else cluster_command.start(host(stage, "pve01"), "0", YES)
    for name in NODES:
        reboot(stage, name)

    assert poll(stage, "pve02") == "cluster.start has already been started"
    assert agent_polls(stage, "pve01")
    assert "SIT-E-0020" in findings(stage)
    if is_automatic:
        assert poll(stage) is RunState.DONE
        assert (running_guests(stage), starts(stage)) == (SITE_PLACEMENT, [RunState.CLEANED, RunState.DONE])
    else:
        assert poll(stage) == "cluster.start has already been started"


@pytest.mark.slow
def test_auto_start_starts_all_guests_after_two_consecutive_shutdowns(stage: Stage) -> None:
    shut_down(stage)
    power_on(stage)
    shut_down(stage)
    power_on(stage)

    assert poll(stage) is RunState.DONE
    assert (running_guests(stage), "disarm" in stage.world.ha.manager) == (SITE_PLACEMENT, False)


@pytest.mark.slow
def test_cluster_start_with_discard_cancels_auto_start_and_restores_onboot_and_noout(stage: Stage) -> None:
    stage.world.ceph = ceph = Ceph(list(NODES), {str(number): NODES[number // 2] for number in range(6)})
    stage.world.vm(105, "pve03", f"{SHARED_DISK_CONF.format(105)}onboot: 1\n", status="stopped")
    stage.world.add("vm:105", "pve03", state="stopped", wanted="stopped", running=False)
    configs = stage.world.guest_options
    shut_down(stage)
    power_on(stage)
    assert "noout" in ceph.flags

    cluster_command.start(host(stage), "0", YES, discard=True)

    assert poll(stage) == "no automatic start is requested"
    assert (running_guests(stage), stage.world.guest_options, "noout" in ceph.flags) == (
        {104: "pve03"},
        configs,
        False,
    )
    assert findings(stage)["HAV-W-0008"].commands == (f"{PROGRAM} ha.arm",)


def test_agent_start_command_is_refused_with_plan_and_on_a_workstation(stage: Stage) -> None:
    with pytest.raises(UsageError, match="cannot be combined"):
        auto_start_command.start_if_requested(host(stage, "pve01"), ChangeOptions(plan=True))
    with pytest.raises(UsageError, match="only on a cluster node"):
        auto_start_command.start_if_requested(host(stage), ChangeOptions())


def after_emergency(root: Path, *, record_age: float) -> Stage:
    """Return a cluster that is powered on again after an emergency shutdown.

    pve02 missed the shutdown, and the caller's inventory had different node names.
    """
    stage = with_agents(site_after_power_on(root))
    started, earlier = datetime.fromtimestamp(NOW - 1000, UTC), "20260101-000000-0001"
    run, at = f"{started:%Y%m%d-%H%M%S}-0001", f"{started:%Y-%m-%dT%H:%M:%SZ}"
    premise = json.dumps({"hostnames": {f"prod-{name}": name for name in NODES}})
    fingerprint = stage.world.facts(*STATUS_SECTIONS).fingerprint
    header = Header(
        format=FORMAT,
        id=run,
        procedure=record.PROCEDURE,
        cluster="lab",
        options="{}",
        premise=premise,
        nodes=("prod-pve01", "prod-pve03"),
        owner="ups@office",
        started=at,
        fingerprint=fingerprint,
    )
    last_guests = tuple(LastGuest(vmid, "", "running", ()) for vmid in (100, 102, 103))
    last_seen = LastSeen("pve02", NOW - 1000 - record_age, "", last_guests, boot_id="old")
    for name, vmid in (("pve01", 110), ("pve03", 104)):
        directory = stage.root / "nodes" / name / "pvefleet"
        journal_copies.write_header(directory / "runs", header)
        journal_copies.append_entries(directory / "runs", run, [Entry(1, 1, at, "", RunState.DONE)])
        guests = (record.GuestRecord(vmid, "qemu"),)
        node_record = record.NodeRecord(run, f"prod-{name}", "old", guests=guests, disarmed_by="command")
        (directory / "runs" / run / record.RECORDS).mkdir()
        (directory / "runs" / run / record.RECORDS / f"{name}.json").write_text(node_record.line)
        (directory / "last-shutdown").write_text(f"{run} requested old 0\n")
        stage.read_source(name, LAST_SHUTDOWN.sources[0])
        stage.world[name].overrides["boot-records"] = (0, last_seen.line, "")
    (stage.root / "nodes/pve02/pvefleet/lease").write_text(f"{earlier}\t1\tsomebody\n")
    stage.world.shared.confs["pve01", "qemu", 110] += "lock: backup\n"
    power_on(stage)
    return stage


@pytest.mark.slow
def test_auto_start_after_an_emergency_starts_locked_guests_and_those_of_a_missed_node(tmp_path: Path) -> None:
    stage = after_emergency(tmp_path / "stage", record_age=300)
    stage.world["pve02"].overrides["task-history"] = (124, "", "")
    assert "timed out on pve02" in poll(stage)
    stage.world["pve02"].overrides["task-history"] = (0, "complete\n", "")

    assert poll(stage) is RunState.DONE
    assert (running_guests(stage), "disarm" in stage.world.ha.manager) == (SITE_PLACEMENT, False)
    assert "lock" not in stage.world.shared.confs["pve01", "qemu", 110]


@pytest.mark.slow
def test_auto_start_leaves_a_moved_guest_owed(stage: Stage) -> None:
    shut_down(stage)
    power_on(stage)
    stage.world.move_config(110, "pve03")

    assert poll(stage) is RunState.DONE
    assert findings(stage)["HLD-W-0002"].affected == ("110",)


def test_cluster_start_includes_the_guests_of_an_aborted_emergency_shutdown(tmp_path: Path) -> None:
    stage = after_emergency(tmp_path / "stage", record_age=300)
    for journal in stage.root.glob("nodes/*/pvefleet/runs/*/journal"):
        journal.write_text(f"{Entry(2, 1, '2026-11-18T11:00:00Z', '', RunState.CLEANED).line}\n")

    planned = cluster_command.start(host(stage), "0", ChangeOptions(plan=True))

    assert {row.guest for row in planned.guests} == SITE_PLACEMENT.keys()


def test_cluster_start_records_the_guests_of_a_node_that_missed_the_shutdown_and_is_still_down(tmp_path: Path) -> None:
    stage = after_emergency(tmp_path / "stage", record_age=300)
    stage.power_off("pve02")

    planned = cluster_command.start(host(stage), "0", ChangeOptions(plan=True, accept=("SIT-W-0001:pve02=broken",)))

    assert "record that guests 100, 102, 103 should be running" in [step.title for step in planned.steps]


def test_cluster_start_plan_keeps_an_active_backup_lock_and_reports_a_long_offline_node(tmp_path: Path) -> None:
    stage = after_emergency(tmp_path / "stage", record_age=7200)
    stage.world.task("pve01", "vzdump", 110)

    planned = cluster_command.start(host(stage), "0", ChangeOptions(plan=True))

    assert isinstance(planned, PlanReport)
    assert [row.guest for row in planned.guests] == [104, 110]
    assert [(finding.code, finding.subject) for finding in planned.findings] == [("SIT-I-0006", "pve02")]
    assert "unlock" not in [step.id for step in planned.steps]


def shut_down_with_a_standby(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    """Shut down from a workstation whose hosts.toml declares the standby dr, and power the nodes on again."""
    fleet = host(stage)
    with monkeypatch.context() as patch:
        patch.setattr(Fleet, "standby_names", ("dr",))
        procedure = cluster_command.shutdown(fleet, stop_rest=False, auto_start=True)
    run_change(fleet, procedure, replace(YES, confirm="lab", accept=("SIT-W-0021=tested",), quiet=True))
    power_on(stage)


def test_agent_starts_no_guest_if_it_does_not_know_how_to_reach_the_standby(
    stage: Stage, wait_reason: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shut_down_with_a_standby(stage, monkeypatch)

    assert "the standby dr may have taken over guests" in poll(stage)

    assert (running_guests(stage), starts(stage)) == (ONBOOT, [])
    assert "run cluster.start on your workstation" in wait_reason.read_text()
    by_hand = cluster_command.start(host(stage, "pve01"), "0", ChangeOptions(plan=True))
    assert by_hand.refusals == ("SBY-W-0014:dr",)


def test_agent_keeps_waiting_while_a_declared_standby_cannot_be_read(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    shut_down_with_a_standby(stage, monkeypatch)
    monkeypatch.setattr(Fleet, "standby_names", ("dr",))

    assert "SBY-W-0014" in poll(stage)

    assert (running_guests(stage), starts(stage), agent_polls(stage, "pve01")) == (ONBOOT, [], True)


def test_shutdown_on_a_node_records_the_standby_that_node_install_has_copied(
    stage: Stage, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (install_command, known_standbys):
        monkeypatch.setattr(module, "STANDBYS_FILE", str(tmp_path / "standbys"))

    def install(*standbys: str) -> list[tuple[str, ...]]:
        configuration = install_command.AgentConfiguration(standbys=standbys)
        assert not install_command.copy_configuration(LocalNode("pve01"), configuration, timeout=60.0).exit
        fleet = host(stage, "pve01")
        emergency = emergency_request(fleet, emergency=True, deadline="300", auto_start=True).procedure
        return [emergency.standbys, cluster_command.shutdown(fleet, stop_rest=False, auto_start=True).standbys]

    assert install("dr") == [("dr",), ("dr",)]
    assert install() == [(), ()]
