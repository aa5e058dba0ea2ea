"""node.repair-db in memory: which source it chooses, what it refuses, and a run that is killed at any moment."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from unittest.mock import ANY

import pytest

from lab.database_faults import damage
from pvefleet.core.errors import Refused, UnreachableReason
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.recovery.database.backup_file_command import check_database
from pvefleet.features.recovery.database.decision import SourceRequest
from pvefleet.features.recovery.database.repair import RepairDatabase, is_intact
from pvefleet.features.recovery.sources.database_check import DatabaseBackup
from pvefleet.features.recovery.sources.database_check_program import read_files
from tests.support import kill_sweep
from tests.support.database_stage import (
    FILES,
    NODE,
    REPAIR_ID,
    STANDALONE_FILES,
    files_in,
    load_database,
    make_database_stage,
    plain_files,
    show_host,
    write_database,
)
from tests.support.failover_stage import make_proof
from tests.support.fixes import fix_problem
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import release_stray_leases, resume_open_run
from tests.support.plans import facts_for

REPAIR = RepairDatabase(NODE, REPAIR_ID)
BACKUP = "20261101-000000-aaaa"
RECORDS = {"pvefleet-held-guests.json": ANY, "pvefleet-restored-from": ANY}
"""The files that a repair adds to a backup."""


def alone(directory: Path, fault: str = "duplicate-file") -> Stage:
    """Return a cluster in which both other nodes are confirmed down."""
    stage = make_database_stage(directory, fault)
    stage.proofs = (make_proof("pve01"), make_proof("pve03"))
    stage.world.kill("pve01")
    stage.world.kill("pve03")
    return stage


def plan(stage: Stage, source: SourceRequest | None = None, *accepted: str) -> planning.Planned:
    show_host(stage)
    procedure = replace(REPAIR, source=source or SourceRequest())
    facts = facts_for(procedure, stage.process("planner").run_context())
    planned = planning.plan(procedure, facts, [Accept(code, "", "checked") for code in accepted])
    assert not any(map(fix_problem, planned.report.findings))
    return planned


def codes(planned: planning.Planned) -> list[str]:
    return [finding.code for finding in planned.report.findings]


def run(stage: Stage, planned: planning.Planned) -> RunReport:
    assert planned.report.refusals == ()
    return runs.start(planned, stage.process("one").run_context(), "20261121-032104-0001")


def start(process: Process) -> RunReport:
    planned = planning.plan(REPAIR, facts_for(REPAIR, process.run_context()), ())
    assert planned.report.refusals == ()
    return runs.start(planned, process.run_context(), f"20261121-032104-{process.runs_directory.name}")


@pytest.mark.parametrize(("fault", "expected"), [("", True), ("duplicate-file", False)])
def test_repair_is_verified_by_the_database_even_if_pmxcfs_runs(tmp_path: Path, fault: str, expected: bool) -> None:
    stage = make_database_stage(tmp_path, fault)
    show_host(stage)
    stage.world[NODE].pmxcfs = "running"

    assert is_intact(facts_for(REPAIR, stage.process("one").run_context()), node=NODE).met is expected


def test_repair_db_has_nothing_to_do_for_an_intact_database(tmp_path: Path) -> None:
    report = plan(make_database_stage(tmp_path, "")).report

    assert (report.steps, report.refusals, report.idle) == ((), (), "the database of pve02 is intact")


@pytest.mark.slow
def test_repair_db_on_a_cluster_member_gets_the_database_from_healthy_peers(tmp_path: Path) -> None:
    stage = make_database_stage(tmp_path, "bad-page")
    planned = plan(stage)

    assert (planned.premise.method, planned.report.confirmation) == ("peers", "")
    assert run(stage, planned).state is RunState.DONE
    assert files_in(stage.node_program.database) == plain_files(FILES)


@pytest.mark.parametrize("disabled", [0, 1])
def test_repair_db_is_refused_while_a_job_would_overwrite_the_nodes_data(disabled: int, tmp_path: Path) -> None:
    stage = make_database_stage(tmp_path)
    stage.world.vm(300, "pve03", "scsi0: local-zfs:vm-300-disk-0,size=4G\n")
    stage.world.job("300-0", NODE, on="pve03", synced=None, tried=60, fails=1, error="refused", disable=disabled)
    stage.world.replicated(300, 0, 60, NODE, "pve03")

    assert plan(stage).report.refusals == (() if disabled else ("FOV-W-0020:300",))


@pytest.mark.parametrize("source", [SourceRequest(salvage=True), SourceRequest(backup="newest")])
def test_repair_db_refuses_to_salvage_or_use_a_backup_while_healthy_peers_are_running(
    source: SourceRequest, tmp_path: Path
) -> None:
    stage = make_database_stage(tmp_path)
    stage.node_program.back_up(BACKUP, FILES)

    assert codes(plan(stage, source)) == ["CDB-E-0006"]


@pytest.mark.slow
def test_repair_db_syncs_from_peers_that_are_unreachable_by_ssh_only_if_the_risk_is_accepted(tmp_path: Path) -> None:
    stage = make_database_stage(tmp_path)
    stage.world["pve01"].unreachable = stage.world["pve03"].unreachable = UnreachableReason.TIMEOUT

    assert plan(stage).report.refusals == ("CDB-W-0009:pve02",)
    assert codes(plan(stage, SourceRequest(salvage=True))) == ["CDB-E-0006"]
    assert run(stage, plan(stage, None, "CDB-W-0009")).state is RunState.DONE


def test_repair_db_warns_about_guests_that_exist_only_in_the_damaged_database(tmp_path: Path) -> None:
    stage = make_database_stage(tmp_path)
    del stage.world[NODE].containers[200], stage.world.shared.confs[NODE, "lxc", 200]

    (finding,) = plan(stage).report.findings

    assert (finding.code, finding.evidence) == ("CDB-W-0009", ("guests that only the damaged database has: 200",))


def test_repair_db_uses_a_repaired_copy_only_if_all_peers_are_confirmed_down(tmp_path: Path) -> None:
    stage = alone(tmp_path)
    planned = plan(stage, None, "CDB-W-0009")
    assert (planned.premise.method, planned.report.confirmation) == ("copy", "repair pve02")
    assert planned.report.diff[0].startswith("! storage.cfg: 2 entries have this name; the latest write")

    stage.proofs = (make_proof("pve01"),)
    assert "CDB-E-0006:pve03" in plan(stage).report.refusals


def test_repair_db_is_blocked_by_peers_with_a_stopped_pmxcfs_but_only_warns_if_they_are_damaged_too(
    tmp_path: Path,
) -> None:
    stage = make_database_stage(tmp_path, "root-name")
    stage.world["pve01"].pmxcfs = stage.world["pve03"].pmxcfs = "stopped"
    assert plan(stage).report.refusals == ("CDB-E-0006:pve01", "CDB-E-0006:pve03")

    for name in ("pve01", "pve03"):
        stage.world[name].overrides["database-check"] = stage.world[NODE].outputs["database-check"]
    assert plan(stage).report.refusals == ("CDB-W-0012:pve02",)


def test_repair_db_is_refused_if_a_dead_peer_returns_after_the_plan_was_made(tmp_path: Path) -> None:
    stage = alone(tmp_path, "root-name")
    planned = plan(stage)
    (gate,) = [check for check in planned.lanes[0].steps[0].gate if "other_source" in repr(check)]
    stage.world["pve01"].unreachable = None

    assert gate(planned.facts).met
    assert not gate(plan(stage).facts).met
    with pytest.raises(Refused, match="changed since the plan"):
        run(stage, planned)


@pytest.mark.slow
def test_repair_db_with_an_armed_watchdog_is_refused_unless_pmxcfs_is_running(tmp_path: Path) -> None:
    stage = make_database_stage(tmp_path, "low-version")
    stage.node_program.watchdog.mkdir()
    assert codes(plan(stage)) == ["CDB-E-0004"]

    stage.node_program.start_pmxcfs()
    assert run(stage, plan(stage)).state is RunState.DONE


def test_repair_db_is_refused_on_a_cluster_member_without_running_corosync(tmp_path: Path) -> None:
    stage = make_database_stage(tmp_path)
    stage.world[NODE].corosync = "stopped"
    assert codes(plan(stage)) == ["CDB-E-0005"]

    stage.world[NODE].corosync = "absent"
    assert codes(plan(stage)) == ["CDB-E-0005"]


@pytest.mark.slow
def test_repair_db_uses_the_newest_backup_if_rows_are_lost_and_its_plan_lists_the_differences(tmp_path: Path) -> None:
    stage = alone(tmp_path, "bad-page")
    moved = {path.replace("pve03/qemu-server/101", "pve01/qemu-server/101"): data for path, data in FILES.items()}
    stage.node_program.back_up("20261102-000000-bbbb", FILES, at=1_780_000_000)
    stage.node_program.back_up(BACKUP, moved, at=1_790_000_000)

    refused = plan(stage)
    planned = plan(stage, None, "CDB-W-0009", "CDB-W-0010")

    assert refused.report.refusals == ("CDB-W-0009:pve02", "CDB-W-0010:pve02")
    assert "guest 101 belongs to pve03, but to pve01 in the backup" in refused.report.findings[1].evidence
    assert {
        "- nodes/pve03/qemu-server/101.conf: not in the backup",
        "+ nodes/pve01/qemu-server/101.conf: only in the backup",
    } <= set(planned.report.diff)
    assert plan(stage, SourceRequest(salvage=True)).premise.method == "copy"
    assert run(stage, planned).state is RunState.DONE
    assert files_in(stage.node_program.database) == plain_files(moved) | RECORDS


def test_repair_db_warns_about_a_running_guest_that_would_lose_its_configuration(tmp_path: Path) -> None:
    stage = alone(tmp_path, "directory-loop")
    stage.world.vm(100, NODE, status="running")

    evidence = plan(stage).report.findings[-1].evidence

    assert evidence == ("guest 100 is running on pve02, but will have no configuration",)


def test_repair_db_refuses_a_backup_of_another_cluster(tmp_path: Path) -> None:
    stage = alone(tmp_path)
    other = stage.node_program.back_up(BACKUP, {**FILES, "pve-root-ca.pem": b"other CA"}, authkey="b" * 64)
    without_authkey = DatabaseBackup("/backups/pve02.tar.gz", check_database((other / "config.db").read_bytes()))

    assert codes(plan(stage, SourceRequest(backup=BACKUP))) == ["CDB-E-0008"]
    assert codes(plan(stage, SourceRequest(file=without_authkey))) == ["CDB-E-0008"]
    assert codes(plan(stage, SourceRequest(backup="newest"))) == ["CDB-E-0007"]
    assert codes(plan(stage, SourceRequest(backup="20250101"))) == ["CDB-E-0007"]


@pytest.mark.slow
def test_repair_db_on_a_standalone_node_can_use_the_database_dump_from_a_cluster_join(tmp_path: Path) -> None:
    stage = make_database_stage(tmp_path, "empty", clustered=False)
    assert codes(plan(stage)) == ["CDB-E-0007"]

    stage.node_program.dump(STANDALONE_FILES)
    assert codes(plan(stage))[0] == "CDB-W-0011"
    assert run(stage, plan(stage, None, "CDB-W-0009", "CDB-W-0010", "CDB-W-0011")).state is RunState.DONE
    assert files_in(stage.node_program.database) == plain_files(STANDALONE_FILES) | RECORDS


BLANK = {"nodes/pve02/qemu-server/": b"", "pve-root-ca.pem": b"new CA"}
"""What Proxmox VE writes into an empty database when the node boots."""


@pytest.mark.slow
def test_repair_db_restores_the_backup_of_a_standalone_node_that_booted_with_an_empty_database(tmp_path: Path) -> None:
    stage = make_database_stage(tmp_path, "empty", clustered=False)
    write_database(stage.node_program.database, BLANK)
    stage.world[NODE].authority = "e" * 64
    stage.node_program.start_pmxcfs()
    assert plan(stage).report.idle == "the database of pve02 is intact"

    stage.node_program.back_up(BACKUP, STANDALONE_FILES, authkey="", at=1_790_000_000)
    stage.node_program.back_up("20261120-000000-bbbb", BLANK, authkey="")
    planned = plan(stage, None, "CDB-W-0009", "CDB-W-0010", "CDB-W-0011")

    assert (planned.premise.defects, planned.premise.backup[-20:]) == (("recreated",), BACKUP)
    assert run(stage, planned).state is RunState.DONE
    assert files_in(stage.node_program.database) == plain_files(STANDALONE_FILES) | RECORDS


@pytest.mark.slow
def test_repair_db_installs_the_named_backup_on_a_standalone_node_even_without_database_defects(tmp_path: Path) -> None:
    stage = make_database_stage(tmp_path, "empty", clustered=False)
    write_database(stage.node_program.database, BLANK)
    stage.world[NODE].authority = "e" * 64
    dump = stage.node_program.dump(STANDALONE_FILES)

    planned = plan(stage, SourceRequest(backup=dump.name), "CDB-W-0009", "CDB-W-0010", "CDB-W-0011")

    assert run(stage, planned).state is RunState.DONE
    assert files_in(stage.node_program.database) == plain_files(STANDALONE_FILES) | RECORDS


@pytest.mark.slow
def test_repair_db_warns_about_a_database_written_in_pmxcfs_local_mode_and_lowers_its_version(tmp_path: Path) -> None:
    stage = alone(tmp_path, "empty")
    write_database(stage.node_program.database, BLANK)
    assert codes(plan(stage)) == ["CDB-E-0007"]

    for _ in range(20):
        write_database(stage.node_program.database, {"nodes/pve02/qemu-server/100.conf": b"name: new"})
    (finding,) = plan(stage).report.findings
    assert finding.code == "CDB-W-0009"
    assert finding.evidence[-1].startswith("a returning node with a lower version loses the same data")
    assert run(stage, plan(stage, None, "CDB-W-0009")).state is RunState.DONE
    assert load_database(stage.node_program.database).version == 6


@pytest.mark.slow
def test_repair_db_restores_the_old_database_and_ends_as_refused_if_the_peers_supply_none(tmp_path: Path) -> None:
    stage = make_database_stage(tmp_path)
    stage.node_program.peers_supply = False
    before = read_files(stage.node_program.database)

    report = run(stage, plan(stage))

    assert report.state is RunState.REFUSED
    assert "the old database is back in place" in report.steps[0].why
    assert read_files(stage.node_program.database) == before


@pytest.mark.slow
def test_undo_of_an_interrupted_repair_db_run_restores_the_old_database(tmp_path: Path) -> None:
    stage = alone(tmp_path, "root-name")
    before = read_files(stage.node_program.database)
    process = stage.process("one", on_kill_point=lambda _: process.die() if stage.commands_run else None)
    with pytest.raises(Killed):
        start(process)
    stage.advance_time(10)
    assert read_files(stage.node_program.database) != before

    report = resume_open_run(stage.process("two"), RepairDatabase, runs.undo, sweep="undone")

    assert report is not None
    assert (report.state, read_files(stage.node_program.database)) == (RunState.UNDONE, before)


def test_repair_db_has_no_undo_if_the_database_comes_from_the_peers(tmp_path: Path) -> None:
    assert plan(make_database_stage(tmp_path)).lanes[0].steps[0].undo is None


@pytest.mark.sweep
@pytest.mark.parametrize("stage_for", [make_database_stage, alone])
def test_repair_db_killed_at_any_point_completes_on_resume_and_repairs_only_once(stage_for, tmp_path: Path) -> None:
    def fresh(directory: Path) -> Stage:
        stage: Stage = stage_for(directory, "")
        damage("root-name", stage.node_program.database)
        show_host(stage)
        return stage

    def check(stage: Stage, _moment: int) -> None:
        report = resume_open_run(stage.process("two"), RepairDatabase)
        if report is None and "pve-cluster" not in stage.node_program.active:
            release_stray_leases(stage.process("two"))
            report = start(stage.process("three"))
        assert report is None or report.state is RunState.DONE
        assert files_in(stage.node_program.database) == plain_files(FILES)
        assert len(stage.commands("/repair.py ")) == 1

    kill_sweep.sweep(tmp_path, fresh, start, check)
