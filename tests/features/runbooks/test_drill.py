"""Test runbook.drill for a lost node: each guest's predicted data loss and recovery time, and missed objectives."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from pvefleet.core.findings.drill import RPO_EXCEEDED, RPO_EXCEEDED_TWICE
from pvefleet.core.findings.failover import DATA_LOSS_EXCEEDS_RPO
from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.core.release import VERSION
from pvefleet.engine.acceptance import Accept
from pvefleet.features.drill.predict import DRILL_SECTIONS, Objectives, PastRecovery, predict_recovery
from pvefleet.features.drill.report import DrillMethod, DrillReport
from pvefleet.features.failover.decide import FailoverOptions, decide_failover
from pvefleet.features.failover.starts import DEFAULT_START
from pvefleet.features.runbooks import recovery_history_command
from pvefleet.transport.environment import Environment
from tests.support.failover_stage import stage_with_dead_node
from tests.support.failover_world import SECONDS_SINCE_FAILURE, failover_facts, make_failover_world
from tests.support.fixes import fix_problem
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.backups import listing_with
from tests.support.in_memory.world import World, make_storage_world
from tests.support.runbooks import with_a_dead_node
from tests.support.scenarios.failover import FAILOVER, plan_failover

AGE = SECONDS_SINCE_FAILURE + 60


def drill_report(
    world: World, rpo: float | None = None, rto: float | None = None, **proofs: PastRecovery
) -> DrillReport:
    report = predict_recovery(
        world.facts(*DRILL_SECTIONS), "pve02", Objectives(rpo, rto), dict.fromkeys([200], *proofs.values())
    )
    assert not any(fix_problem(finding) for finding in report.findings)
    return report


def drill_findings(report: DrillReport) -> set[tuple[str, str]]:
    return {(finding.code, finding.subject) for finding in report.findings if finding.code.startswith("DRL")}


def test_drill_predicts_the_same_target_and_replica_as_a_real_failover() -> None:
    world = with_a_dead_node()

    replicated, lost = drill_report(world).guests

    (planned,) = decide_failover(failover_facts(world), FailoverOptions("pve02")).going
    assert (replicated.way, replicated.target, replicated.moment) == (
        DrillMethod.FAILOVER,
        planned.target,
        planned.moment,
    )
    assert (replicated.age_seconds, replicated.measured, replicated.proven_at) == (AGE, False, "")
    assert (lost.way, lost.recovery_seconds) == (DrillMethod.NONE, None)
    assert drill_findings(drill_report(world)) == {("DRL-E-0001", "201")}


@pytest.mark.parametrize(
    ("rpo", "rto", "codes"),
    [(AGE, 60, []), (AGE - 1, None, ["DRL-W-0002"]), (AGE / 2 - 1, None, ["DRL-E-0003"]), (None, 5, ["DRL-W-0005"])],
)
def test_drill_reports_a_guest_that_misses_its_rpo_or_rto(
    rpo: float | None, rto: float | None, codes: list[str]
) -> None:
    assert [
        code for code, guest in drill_findings(drill_report(with_a_dead_node(), rpo, rto)) if guest == "200"
    ] == codes


def test_drill_uses_the_newest_backup_from_either_vzdump_or_proxmox_backup_server() -> None:
    by_vzdump = "nas:backup/vzdump-qemu-201-2026_01_02-01_00_00.vma.zst"
    by_server = "pbs:backup/vm/201/2026-01-02T00:30:00Z"
    world = with_a_dead_node()
    world["pve01"].overrides["backups"] = listing_with(by_vzdump, 201, taken=1767312000)
    world["pve03"].overrides["backups"] = listing_with("nas:backup/renamed.vma", 201, taken=1767312000 + 900)
    older = drill_report(world).guests[1]

    world["pve03"].overrides["backups"] = listing_with(by_server, 201, taken=1767312000 + 1800)
    newer = drill_report(world).guests[1]

    assert (older.way, older.target, older.moment, older.recovery_seconds) == (
        DrillMethod.BACKUP,
        "pve01",
        1767312000,
        70,
    )
    assert (newer.target, newer.backup, newer.moment) == ("pve03", by_server, 1767312000 + 1800)


def test_drill_ignores_a_backup_on_the_local_storage_of_the_lost_node() -> None:
    world = make_failover_world()
    world.guest(201, {}, node="pve03")
    world["pve03"].overrides["backups"] = listing_with("local:backup/vzdump-qemu-201-2026_01_02-01_00_00.vma", 201)

    (guest,) = predict_recovery(world.facts(*DRILL_SECTIONS), "pve03", Objectives(), {}).guests

    assert guest.backup == ""


def test_drill_warns_about_a_backup_storage_that_cannot_be_listed() -> None:
    world = with_a_dead_node()
    world["pve01"].overrides["backups"] = (0, "storage pbs pbs 1\nerror connection refused\n", "")

    assert ("DRL-W-0006", "pve01") in drill_findings(drill_report(world))


@pytest.mark.parametrize("source", ["backups", "zfs-snapshots"])
def test_drill_reports_a_guest_as_unknown_instead_of_lost_when_a_source_times_out(source: str) -> None:
    world = with_a_dead_node()
    world["pve01"].overrides[source] = (124, "", "")

    report = drill_report(world)

    assert (report.guests[1].way, drill_findings(report)) == (DrillMethod.UNKNOWN, {("DRL-W-0004", "201")})


def test_drill_treats_a_node_without_zfs_as_having_no_replicas_instead_of_unknown() -> None:
    world = with_a_dead_node()
    usual = drill_report(world).findings
    world["pve01"].overrides |= dict.fromkeys(("zfs-datasets", "zfs-snapshots"), (127, "", "zfs: not found"))

    assert drill_report(world).findings == usual


def test_drill_warns_that_a_replica_cannot_start_because_its_bridge_is_missing() -> None:
    world = make_failover_world()
    world.guest(200, {"pve03": 60}, "net0: virtio=BC:24:11:00:00:01,bridge=vmbr9\n")

    report = drill_report(world)

    assert drill_findings(report) == {("DRL-W-0004", "200")}
    assert "vmbr9" in " ".join(report.guests[0].obstacles)


def test_drill_uses_the_recovery_time_of_a_rehearsal_instead_of_an_estimate() -> None:
    guest = drill_report(with_a_dead_node(), proof=PastRecovery("2026-12-01T00:00:00Z", 42)).guests[0]

    assert (guest.recovery_seconds, guest.measured, guest.proven_at) == (42, True, "2026-12-01T00:00:00Z")


def test_rehearsal_history_is_kept_per_cluster_and_skips_damaged_lines(tmp_path: Path) -> None:
    environment = Environment({"PVEFLEET_STATE": str(tmp_path)}, False)
    this_cluster, other_cluster = ClusterFingerprint(authkey="a"), ClusterFingerprint(authkey="b")
    (tmp_path / "rehearsals").write_text('[]\n{"format": 1, "auth')

    recovery_history_command.record_rehearsal(environment, this_cluster, "lost-node", {200: PastRecovery("", 42)})

    assert [
        rehearsal.seconds for rehearsal in recovery_history_command.last_rehearsals(environment, this_cluster).values()
    ] == [42]
    assert recovery_history_command.last_rehearsals(environment, other_cluster) == {}


@pytest.mark.parametrize(
    ("kind", "line", "obstacle"),
    [
        ("qemu", "", ""),
        ("qemu", "scsi1: local-lvm:vm-201-disk-1,backup=0,size=500G", "not in the backup: scsi1"),
        ("qemu", "scsi1: /dev/sdb", "scsi1 is a disk of pve02 (/dev/sdb)"),
        ("qemu", "hostpci0: 0000:01:00.0", "hostpci0 is a passed-through host device"),
        ("lxc", "mp0: local-lvm:vm-201-disk-1,mp=/srv,backup=1", ""),
        ("lxc", "mp0: local-lvm:vm-201-disk-1,mp=/srv", "not in the backup: mp0"),
        ("lxc", "mp0: /srv/data,mp=/srv,backup=1", "not in the backup: mp0"),
    ],
)
def test_drill_names_what_a_restore_would_lack(kind: str, line: str, obstacle: str) -> None:
    world = make_failover_world()
    add, disk, archive = (world.vm, "scsi0", "vm") if kind == "qemu" else (world.ct, "rootfs", "ct")
    add(201, "pve02", f"onboot: 1\n{disk}: local-lvm:vm-201-disk-0,size=4G\n{line}\n")
    world["pve01"].overrides["backups"] = listing_with(f"pbs:backup/{archive}/201/2026-01-02T00:30:00Z", 201)

    report = drill_report(world)

    (row,) = report.guests
    assert (row.way, "; ".join(row.obstacles), row.start) == (DrillMethod.BACKUP, obstacle, None if obstacle else True)
    assert drill_findings(report) == ({("DRL-W-0004", "201")} if obstacle else set())


def test_drill_reports_the_host_device_of_a_guest_that_the_failover_would_not_start() -> None:
    world = make_failover_world()
    world.guest(200, {"pve03": 60}, "hostpci0: 0000:01:00.0\nlock: suspended\n")

    report = drill_report(world)

    assert [(row.start, *row.obstacles) for row in report.guests] == [
        (False, "hostpci0 is a passed-through host device")
    ]
    assert drill_findings(report) == {("DRL-W-0004", "200")}


@pytest.mark.parametrize("has_agent", [False, True])
def test_drill_predicts_the_start_of_a_stopped_guest_unless_the_agent_records_its_state(has_agent: bool) -> None:
    world = make_storage_world(3)
    for vmid in (200, 201):
        world.guest(vmid, {"pve03": 60}, "memory: 512\n")
    world["pve02"].vms[201] = "stopped"
    if has_agent:
        world["pve02"].overrides["agent"] = (0, f"{VERSION} {int(NOW)}\n", "")

    assert [row.start for row in drill_report(world).guests] == [True, not has_agent]


def random_world(random: Random) -> World:
    """Return a cluster whose node pve02 has failed just now, with twelve guests."""
    world = make_failover_world(random.randint(3, 5))
    world.changed_at += SECONDS_SINCE_FAILURE
    world.ha.lrm_ages["pve02"] = 0
    others = sorted(world.nodes.keys() - {"pve02"})
    extras = ("hostpci0: 0000:01:00.0", "hookscript: local:snippets/hook.sh", "lock: backup", "startup: order=1")
    for vmid in range(200, 212):
        lines = [f"onboot: {int(random.random() < 0.7)}", f"memory: {random.choice((512, 512, 8192, 65536))}"]
        lines += (line for line in extras if random.random() < 0.15)
        copies = {node: random.randint(60, 4000) for node in random.sample(others, random.choice((0, 1, 1, 2, 2)))}
        world.guest(vmid, copies, "\n".join(lines) + "\n", disks=random.randint(0, 2))
        if random.random() < 0.15:
            world.add(f"vm:{vmid}", "pve02")
    return world


# With seed 15, HA's guests take all memory, so that no guest can be moved.
@pytest.mark.slow
@pytest.mark.parametrize("seed", [seed for seed in range(25) if seed != 15])
def test_drill_and_failover_agree_on_the_target_start_loss_and_risks_of_every_guest(seed: int, tmp_path: Path) -> None:
    world, rpo = random_world(Random(seed)), 1800 if seed % 2 else None
    drill = predict_recovery(world.facts(*DRILL_SECTIONS), "pve02", Objectives(rpo), {})
    failover = replace(
        FAILOVER, wish=FailoverOptions("pve02", start=DEFAULT_START, most_lost=rpo, died=world.changed_at)
    )
    process = stage_with_dead_node(tmp_path, world).process("one")

    # The drill reports an exceeded RPO as a finding, and then shows the failover with that risk accepted.
    risks = plan_failover(process, failover).report.findings
    too_old = {risk.subject for risk in risks if risk.code == DATA_LOSS_EXCEEDS_RPO}
    plan = plan_failover(process, failover, *(Accept(DATA_LOSS_EXCEEDS_RPO, vmid, "test") for vmid in too_old)).report

    assert too_old <= {found.subject for found in drill.findings if found.code in (RPO_EXCEEDED, RPO_EXCEEDED_TWICE)}
    rows = {row.vmid: row for row in drill.guests}
    assert rows.keys() == {move.guest for move in plan.guests}
    assert any(move.target for move in plan.guests)
    for move in plan.guests:
        row = rows[move.guest]
        if move.target:
            assert (row.target, row.start, row.age_seconds) == (move.target, move.starts, move.lost)
            assert not (move.starts and row.obstacles)
        elif row.way is DrillMethod.HA:
            assert "HA" in move.why
        else:
            assert (bool(row.obstacles), row.start) == (True, None)
            for risk in plan.findings:
                if risk.acceptable and risk.subject == str(move.guest) and risk.code != DATA_LOSS_EXCEEDS_RPO:
                    # A finding states the free memory before the accepted guests were placed.
                    assert any(obstacle.partition(", but only")[0] in risk.message for obstacle in row.obstacles), risk


@pytest.mark.parametrize(
    ("wanted", "manager", "obstacle"),
    [
        ("started", {"disarm": {"mode": "freeze", "state": "disarmed"}}, "HA is disarmed"),
        ("disabled", {}, "the HA resource is disabled"),
    ],
)
def test_drill_says_why_ha_would_not_recover_a_guest(wanted: str, manager: dict, obstacle: str) -> None:
    world = make_failover_world()
    world.guest(200, {"pve01": 60, "pve03": 60})
    world.add("vm:200", "pve02", wanted=wanted)
    world.ha.manager |= manager

    (guest,) = drill_report(world).guests

    assert (guest.way, guest.recovery_seconds) == (DrillMethod.HA, None)
    assert obstacle in guest.obstacles[0]
