"""Tests the workstation's journal copies: detection of a killed process, pruning and damaged files."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.engine import journal_copies
from pvefleet.engine.guard import MAX_KEPT_RUNS
from pvefleet.engine.journal import FORMAT, Entry, Header
from pvefleet.engine.reports.runs import RunState
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World

RUN = "20261121-032104-0001"
ACTIVE_RUN_PROGRAM = f"""\
import sys
from pathlib import Path
from pvefleet.engine import journal_copies
with journal_copies.mark_active(Path(sys.argv[1]), "{RUN}"):
    print("works", flush=True)
    sys.stdin.read()
"""


def test_a_run_counts_as_killed_locally_only_after_its_process_has_ended(tmp_path: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", ACTIVE_RUN_PROGRAM, str(tmp_path)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "works\n"
        assert not journal_copies.was_killed_locally(tmp_path, RUN)
        process.kill()

    assert journal_copies.was_killed_locally(tmp_path, RUN)


def test_a_run_of_another_workstation_does_not_count_as_killed_locally(tmp_path: Path) -> None:
    assert not journal_copies.was_killed_locally(tmp_path, RUN)


def test_pruning_local_journals_keeps_open_runs_and_the_runs_of_other_clusters(tmp_path: Path) -> None:
    """The limit of 100 runs applies to each cluster separately, even if two clusters have the same name."""
    closing_entry = Entry(1, 1, "2026-11-21T03:21:04Z", "", RunState.DONE)

    def write_run(run: str, authkey: str, *, closed: bool = True) -> None:
        cluster = ClusterFingerprint(authkey, ())
        header = Header(FORMAT, run, "p", "lab", "{}", "{}", (), "me", "now", fingerprint=cluster)
        journal_copies.write_header(tmp_path, header)
        journal_copies.append_entries(tmp_path, run, [closing_entry] if closed else [])

    write_run("20260101-000000-0000", "b" * 64)
    write_run("20260101-000000-0001", "a" * 64, closed=False)
    for number in range(MAX_KEPT_RUNS + 3):
        write_run(f"20261121-{number:06d}-0000", "a" * 64)

    remaining = sorted(path.name for path in tmp_path.iterdir())
    assert remaining[:3] == ["20260101-000000-0000", "20260101-000000-0001", "20261121-000003-0000"]
    assert len(remaining) == MAX_KEPT_RUNS + 2


def test_a_damaged_local_journal_neither_hides_other_runs_nor_blocks_new_ones(tmp_path: Path) -> None:
    process = Stage(tmp_path / "stage", World(3)).process("one")

    def write_run(run: str) -> Path:
        journal_copies.write_header(
            process.runs_directory, Header(FORMAT, run, "p", "lab", "{}", "{}", ("pve01",), "me", "now")
        )
        journal_copies.append_entries(
            process.runs_directory, run, [Entry(1, 1, "", "a", "done", "well"), Entry(1, 2, "", "", RunState.DONE)]
        )
        return process.runs_directory / run

    damaged = [write_run(f"20251121-{number:06d}-0001") for number in range(3)]
    for path, text in ((damaged[0] / "header", b"procedure"), (damaged[1] / "journal", b"well")):
        path.write_bytes(path.read_bytes().replace(text, b"\xff"))
    (damaged[2] / "journal").unlink()
    (damaged[2] / "journal").mkdir()
    write_run("20261121-000000-0001")

    known = journal_copies.read_runs(process.run_context())

    assert [run.header.id for run in known.runs] == ["20261121-000000-0001", "20251121-000001-0001"]
    assert known.damaged == (
        "this workstation: run 20251121-000000-0001: the journal header is corrupt",
        "this workstation: run 20251121-000002-0001: the journal could not be read",
    )

    for number in range(1, MAX_KEPT_RUNS + 1):
        write_run(f"20261121-{number:06d}-0001")

    assert [path for path in damaged if path.exists()] == damaged[2:], "a run with an unreadable journal may be open"
