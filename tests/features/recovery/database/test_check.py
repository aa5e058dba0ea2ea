"""The check of config.db, and the lab's pmxcfs, agree with what the genuine pmxcfs did with each damaged database."""

from __future__ import annotations

import json
import random
import re
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from lab.database_faults import FAULTS
from lab.pve.pmxcfs.load_check import CannotLoad
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.features.recovery.database.backup_file_command import check_database
from pvefleet.features.recovery.database.report import database_report
from pvefleet.features.recovery.sources.database_check import DATABASE_CHECK
from pvefleet.features.recovery.sources.database_check_program import (
    DatabaseFiles,
    check_files,
    node_report,
    read_files,
)
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import SERVICE_SECTIONS
from tests.support.database_stage import (
    FILES,
    NODE,
    STANDALONE_FILES,
    Host,
    files_in,
    load_database,
    make_database_stage,
    plain_files,
    show_host,
)
from tests.support.fixes import fix_problem
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World

_CAPTURE = (Path(__file__).parents[3] / "fixtures/pmxcfs-9.1/captures/damaged-databases.txt").read_text()
GENUINE = {
    part.split()[0]: (part.splitlines()[0].endswith("exit 1"), part.splitlines()[1:])
    for part in _CAPTURE.split("\n== ")[1:]
}
"""For each fault: whether pmxcfs refused to start, and what it logged."""
REFUSED = [fault for fault in FAULTS if GENUINE[fault][0]]


def without_numbers(lines: list[str]) -> list[str]:
    return [re.sub(r"0x\w+|\b[0-9A-F]{16}\b", "N", line) for line in lines]


@pytest.mark.parametrize("fault", FAULTS)
def test_database_check_predicts_whether_pmxcfs_starts(fault: str, tmp_path: Path) -> None:
    copy = check_database(Host.install(tmp_path, fault).database.read_bytes())

    assert copy.defects
    assert copy.stops_pmxcfs == GENUINE[fault][0]


@pytest.mark.parametrize("fault", FAULTS)
def test_emulated_pmxcfs_refuses_the_same_databases_as_the_real_one_with_the_same_messages(
    fault: str, tmp_path: Path
) -> None:
    database = Host.install(tmp_path, fault).database
    if fault not in REFUSED:
        load_database(database)
        return
    with pytest.raises(CannotLoad) as refusal:
        load_database(database)

    assert without_numbers(list(refusal.value.args)) == without_numbers(GENUINE[fault][1][:-1])


@pytest.mark.parametrize("fault", REFUSED)
def test_status_blames_the_database_for_each_real_pmxcfs_corruption_message(fault: str) -> None:
    world = World()
    world[NODE].pmxcfs = "stopped"
    lines = ["systemd[1]: Starting pve-cluster.service", *(f"pmxcfs[9]: {line}" for line in GENUINE[fault][1])]
    journal = "unit pve-cluster\n" + "".join(f"{NOW:.6f} {NODE} {line}\n" for line in lines)
    world[NODE].overrides["unit-journals"] = (0, journal, "")

    (finding,) = status_report(world.facts(*SERVICE_SECTIONS)).findings

    assert finding.message == "pmxcfs is not running on pve02: its database is damaged"
    assert finding.commands == ("fab node.repair-db pve02",)


def with_wal(database: Path, *statements: str) -> DatabaseFiles:
    """Return the files while each of the *statements* is a transaction in the WAL only."""
    with closing(sqlite3.connect(database, isolation_level=None)) as connection:
        for statement in statements:
            connection.execute(statement)
        return read_files(database)


def test_database_check_finds_an_inconsistency_that_exists_only_in_the_wal(tmp_path: Path) -> None:
    files = with_wal(Host.install(tmp_path).database, "UPDATE tree SET type = 3 WHERE name = 'storage.cfg'")

    assert check_files(files._replace(wal=b"")).defects == []
    assert [defect.kind for defect in check_files(files).defects] == ["unknown-type"]


def test_database_check_accepts_a_torn_last_wal_transaction_but_reports_earlier_wal_damage(tmp_path: Path) -> None:
    writes = [f"UPDATE tree SET data = x'0{number}' WHERE name = 'storage.cfg'" for number in range(3)]
    files = with_wal(Host.install(tmp_path).database, *writes)

    assert check_files(files._replace(wal=files.wal[:-9] + b"\xff" * 9)).defects == []
    for start in (0, 200):
        damaged = check_files(files._replace(wal=files.wal[:start] + b"\xff" * 9 + files.wal[start + 9 :]))
        assert ([defect.kind for defect in damaged.defects], damaged.is_complete) == (["damaged-wal"], False)


def test_database_check_salvages_rows_from_the_wal_if_sqlite_cannot_open_the_file(tmp_path: Path) -> None:
    files = with_wal(Host.install(tmp_path).database, "UPDATE tree SET data = x'41' WHERE name = 'storage.cfg'")
    assert files.database

    tree = check_files(files._replace(database=b"\xa5" * 4096 + files.database[4096:]))

    assert tree.is_complete
    assert {path: row.data for path, row in tree.entries.items() if row.data} == plain_files(FILES) | {
        "storage.cfg": b"A"
    }


def test_database_check_salvages_the_sqlite_leaf_pages_below_a_lost_root_page(tmp_path: Path) -> None:
    content = Host.install(tmp_path).database.read_bytes()

    copy = check_database(content[:4096] + bytes(4096) + content[8192:])

    assert (copy.stops_pmxcfs, copy.is_complete, set(copy.files)) == (True, False, set(plain_files(FILES)))


@pytest.mark.slow
def test_pmxcfs_loads_every_randomly_damaged_database_that_the_check_calls_intact(tmp_path: Path) -> None:
    database = Host.install(tmp_path).database
    original, chance, intact = database.read_bytes(), random.Random(1), 0
    for _ in range(150):
        content = bytearray(original)
        for _ in range(chance.choice((1, 5, 60))):
            page = chance.randrange(len(content) // 4096) * 4096
            content[page + chance.randrange(chance.choice((120, 4096)))] = chance.randrange(256)
        if not (copy := check_database(bytes(content))).defects:
            database.write_bytes(content)
            assert set(files_in(database)) == set(copy.files)
            intact += 1

    # Damage to free space or to a file's content cannot be detected.
    assert 0 < intact < 150


def test_database_check_changes_no_file_and_reports_no_file_content(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "duplicate-file")
    host.database.with_name("config.db-wal").write_bytes(b"x" * 5000)
    before = {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}
    program = python_program(
        "pvefleet.features.recovery.sources.database_check_program",
        f"print(json.dumps(node_report(Path({str(tmp_path)!r}))))",
    )

    output = subprocess.run([sys.executable, "-I", "-S", "-c", program], capture_output=True, check=True).stdout

    assert json.loads(output) == json.loads(json.dumps(node_report(tmp_path)))
    assert b"secret" not in output
    assert {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()} == before


@pytest.mark.parametrize(
    ("fault", "result", "codes", "exit_code"),
    [
        ("", "intact", [], 0),
        ("low-version", "damaged", ["CDB-W-0002"], 4),
        ("no-name", "stops-pmxcfs", ["CDB-E-0001"], 5),
    ],
)
def test_check_db_reports_one_finding_per_damaged_node(
    fault: str, result: str, codes: list[str], exit_code: int, tmp_path: Path
) -> None:
    report = database_report(make_database_stage(tmp_path, fault).world.facts(DATABASE_CHECK), [])

    assert [row.result for row in report.nodes] == ["intact", result, "intact"]
    assert ([finding.code for finding in report.findings], report.exit_code) == (codes, exit_code)
    assert not any(map(fix_problem, report.findings))


def test_check_db_reports_unknown_if_the_database_cannot_be_read() -> None:
    world = World()
    world[NODE].overrides["database-check"] = (1, "", "[Errno 5] Input/output error")

    report = database_report(world.facts(DATABASE_CHECK), [NODE])

    assert (report.nodes[0].result, report.exit_code) == ("unknown", 4)


def test_check_db_reports_which_backups_are_usable(tmp_path: Path) -> None:
    stage = make_database_stage(tmp_path)
    stage.node_program.back_up("20261101-000000-aaaa", FILES, at=1_790_000_000)
    stage.node_program.back_up("20261102-000000-bbbb", FILES, authkey="b" * 64, at=1_790_000_001)
    (stage.node_program.back_up("20261103-000000-cccc", FILES) / "config.db").write_bytes(b"truncated")
    stage.node_program.dump(STANDALONE_FILES)
    show_host(stage)

    (row,) = database_report(stage.world.facts(DATABASE_CHECK), [NODE]).nodes

    assert [(backup.fit, backup.reason) for backup in row.backups] == [
        ("another-cluster", "its corosync authkey differs from that of pve02"),
        ("usable", ""),
        ("unusable", "it was made before pve02 joined its cluster"),
        ("unusable", "config.db does not match the checksum in manifest.json"),
    ]
