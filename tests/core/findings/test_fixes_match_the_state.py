"""The first command of each fix is accepted in the state that produced the finding, and the fix matches the cause."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.finding import Finding
from pvefleet.engine import planning
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.features.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from pvefleet.features.drill.predict import DRILL_SECTIONS, Objectives, predict_recovery
from pvefleet.features.ha.what_if import Scenario, simulate_scenario
from pvefleet.features.migration.ha_migrate import MigrateGuest
from pvefleet.features.replication.status import replication_report
from pvefleet.features.status.reports import links_report, status_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from tests.support.drain_stage import make_drain_world, make_empty_world
from tests.support.fixes import fix_problem
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.state.replication import DAY
from tests.support.in_memory.world import World
from tests.support.pasting import refusals_for_command
from tests.support.plans import facts_for

Change = Callable[[World], object]
ZFS_DISK = "scsi0: local-zfs:vm-{}-disk-0\n"


def cluster_with_minor_faults() -> World:
    """Return a cluster with many small faults whose fixes are changes."""
    world = make_empty_world()
    world.job("100-0", "pve03", synced=None)
    world.job("101-0", "pve03", disable=True)
    world.job("102-0", "pve03", schedule="sat 22:00", synced=7 * DAY)
    world.job("103-0", "pve09")
    world.job("104-0", "pve02", exists=False)
    world.job("105-0", "pve02")
    world.add("vm:105", "pve01")
    world.vm(106, "pve01", ZFS_DISK.format(106))
    world.vm(107, "pve01", "scsi0: local-lvm:vm-107-disk-0\n")
    world.maintenance("pve03")
    return world


def kill(*names: str) -> Change:
    return lambda world: [world.kill(name) for name in names]


def open_run(world: World) -> None:
    lease = 'lease 20261121-032104-0001\t1\tops@desk\nheader {"procedure": "ha.add"}\nsaid\nquiet 7200\n'
    for node in world.nodes.values():
        node.overrides["held-run"] = (0, lease, "")


def all_findings(world: World) -> list[Finding]:
    facts = world.facts(*STATUS_SECTIONS, *DRILL_SECTIONS, RUNS)
    return [
        *status_report(facts).findings,
        *replication_report(facts, rpo_seconds=DAY).findings,
        *predict_recovery(facts, "", Objectives(DAY, 5), {}).findings,
        *simulate_scenario(facts, Scenario(lost=("pve02",))).findings,
    ]


def fix_of(findings: Sequence[Finding], code: str, subject: str = "") -> str:
    return next(finding.fix for finding in findings if finding.code == code and subject in ("", finding.subject))


@pytest.mark.slow
@pytest.mark.parametrize(
    "state",
    [kill(), kill("pve03"), kill("pve02", "pve03"), open_run],
    ids=["healthy", "node down", "no quorum", "open run"],
)
def test_first_command_of_every_fix_is_accepted_in_the_state_that_caused_the_finding(state: Change) -> None:
    world = cluster_with_minor_faults()
    state(world)
    findings = all_findings(world)

    first_commands = {finding.commands[0]: finding.code for finding in findings}
    refused = {
        (code, command): reasons
        for command, code in first_commands.items()
        if (reasons := refusals_for_command(world, command))
    }

    assert {"REP-W-0004", "REP-W-0005", "REP-E-0007", "REP-W-0008"} <= {finding.code for finding in findings}
    assert refused == {}
    assert set(map(fix_problem, findings)) == {""}


@pytest.mark.parametrize(
    ("state", "command"),
    [
        (kill("pve03"), "fab replication.run 100-0"),
        (kill("pve03"), "fab cluster.qdevice-setup IP --install"),
        (kill("pve02", "pve03"), "fab replication.delete 104-0 --forget"),
        (open_run, "fab replication.run 100-0"),
    ],
)
def test_refusals_helper_detects_a_command_that_the_cluster_state_blocks(state: Change, command: str) -> None:
    world = cluster_with_minor_faults()
    state(world)

    assert refusals_for_command(world, command)


@pytest.mark.parametrize(
    ("state", "code", "subject", "expected"),
    [
        (kill(), "REP-W-0004", "100-0", "fab replication.run 100-0"),
        (kill("pve03"), "REP-W-0004", "100-0", "cannot run until pve03 is back"),
        (kill("pve03"), "REP-W-0005", "101-0", "Keep the job disabled"),
        (kill("pve03"), "HAV-E-0040", "", "Bring pve03 back"),
        (kill("pve02", "pve03"), "REP-W-0008", "", "First restore quorum"),
        (open_run, "HAV-W-0009", "", "fab run.show 20261121-032104-0001. When the maintenance"),
        (kill(), "REP-E-0007", "103-0", "target cannot be changed"),
        (
            lambda world: world.job("108-0", "pve02", schedule="2001-01-01"),
            "REP-E-0007",
            "108-0",
            "Correct the schedule",
        ),
        (kill(), "DRL-E-0001", "100", "has a replication job"),
        (kill(), "DRL-E-0001", "106", "fab replication.create 106 pve0"),
        (kill(), "DRL-E-0001", "107", "Replication cannot protect"),
    ],
)
def test_fix_of_a_finding_depends_on_the_cause_and_the_cluster_state(
    state: Change, code: str, subject: str, expected: str
) -> None:
    world = cluster_with_minor_faults()
    state(world)

    assert expected in fix_of(all_findings(world), code, subject)


@pytest.mark.parametrize("lock", ["backup", "migrate"])
def test_fix_for_a_locked_guest_in_a_cluster_shutdown_plan_is_accepted_while_a_node_is_down(lock: str) -> None:
    world = make_drain_world()
    world.vm(105, "pve02", f"lock: {lock}\n", status="running")
    world.kill("pve03")

    plan = planning.plan(ShutdownCluster(), facts_for(ShutdownCluster(), world), ()).report

    (locked,) = (finding for finding in plan.findings if finding.code == "SIT-E-0003")
    assert locked.commands[0] == "fab guest.unlock 105"
    assert refusals_for_command(world, locked.commands[0]) == ()


def test_fix_for_a_missed_rto_does_not_advise_replication_if_the_guest_has_a_replica() -> None:
    world = make_empty_world()
    world.guest(200, {"pve03": 60})

    assert "already has a replica" in fix_of(all_findings(world), "DRL-W-0005")


def test_fix_for_a_dead_node_advises_manual_failover_only_if_it_has_non_ha_guests() -> None:
    world = make_empty_world()
    world.vm(105, "pve03", ZFS_DISK.format(105))
    world.add("vm:105", "pve03")
    world.kill("pve03")
    only_ha = fix_of(all_findings(world), "NOD-E-0001")
    world.vm(106, "pve03", ZFS_DISK.format(106))

    assert "fab ha.status" in only_ha
    assert "guest.failover" not in only_ha
    assert "fab guest.failover pve03" in fix_of(all_findings(world), "NOD-E-0001")


@pytest.mark.parametrize(("strict", "command"), [(True, "fab ha.rules"), (False, "fab ha.set 103 --failback=no")])
def test_migration_fix_advises_disabling_failback_only_for_a_non_strict_affinity_rule(
    strict: bool, command: str
) -> None:
    world, move = make_drain_world(), MigrateGuest("103", "pve01")
    world.node_affinity("home", "vm:103", "pve02", strict=strict)

    assert fix_of(tuple(move.findings(facts_for(move, world))), "DRN-W-0008").endswith(command)


def test_fix_for_a_refused_ssh_connection_advises_starting_sshd_at_the_console() -> None:
    world = make_empty_world()
    world["pve03"].unreachable = UnreachableReason.REFUSED

    assert "Start sshd at the console" in fix_of(links_report(world.facts(*STATUS_SECTIONS)).findings, "NOD-W-0002")


@pytest.mark.parametrize(
    ("device", "command"),
    [
        (None, "fab cluster.qdevice-setup IP --install"),
        (QDeviceModel(states={"pve01": "stopped"}), "cluster.qdevice-status"),
    ],
)
def test_corosync_restart_advises_qdevice_setup_if_none_exists_and_a_status_check_if_it_is_broken(
    device: QDeviceModel | None, command: str
) -> None:
    world = make_empty_world(2)
    world.device = device
    findings = tuple(RestartCorosync().findings(facts_for(RestartCorosync(), world)))

    assert fix_of(findings, "RST-W-0002").endswith(command)
