"""Whether a process of this machine still works on a run: certain, or not said."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from pvefleet.cluster.run import RunState
from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.engine import journal_copies
from pvefleet.engine.guard import MAX_KEPT_RUNS
from pvefleet.engine.journal import FORMAT, Entry, Header
from tests.support.stage import Stage, restarts
from tests.support.world import World

RUN = "20261121-032104-0001"
WORKS = f"""\
import sys
from pathlib import Path
from pvefleet.engine import journal_copies
with journal_copies.mark_active(Path(sys.argv[1]), "{RUN}"):
    print("works", flush=True)
    sys.stdin.read()
"""


def test_a_run_is_broken_off_once_its_process_has_ended_however_it_did(tmp_path: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", WORKS, str(tmp_path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "works\n"
        assert not journal_copies.was_killed_locally(tmp_path, RUN)
        process.kill()

    assert journal_copies.was_killed_locally(tmp_path, RUN)


def test_of_a_run_of_another_machine_nothing_is_known(tmp_path: Path) -> None:
    assert not journal_copies.was_killed_locally(tmp_path, RUN)


def test_what_one_cluster_did_pushes_no_other_cluster_out(tmp_path: Path) -> None:
    """Each has a hundred runs here, whether they have one name or two, and whatever is open stays."""
    over = Entry(1, 1, "2026-11-21T03:21:04Z", "", RunState.DONE)

    def keep(run: str, authkey: str, *, closed: bool = True) -> None:
        cluster = ClusterFingerprint(authkey, ())
        header = Header(FORMAT, run, "p", "lab", "{}", "{}", (), "me", "now", fingerprint=cluster)
        journal_copies.write_header(tmp_path, header)
        journal_copies.append_entries(tmp_path, run, [over] if closed else [])

    keep("20260101-000000-0000", "b" * 64)
    keep("20260101-000000-0001", "a" * 64, closed=False)
    for number in range(MAX_KEPT_RUNS + 3):
        keep(f"20261121-{number:06d}-0000", "a" * 64)

    left = sorted(path.name for path in tmp_path.iterdir())
    assert left[:3] == ["20260101-000000-0000", "20260101-000000-0001", "20261121-000003-0000"]
    assert len(left) == MAX_KEPT_RUNS + 2


def test_a_damaged_file_hides_no_other_run_and_keeps_none_from_beginning(tmp_path: Path) -> None:
    process = Stage(tmp_path / "stage", World(3), restarts).process("one")

    def keep(run: str) -> Path:
        journal_copies.write_header(
            process.folder, Header(FORMAT, run, "p", "lab", "{}", "{}", ("pve01",), "me", "now")
        )
        journal_copies.append_entries(
            process.folder, run, [Entry(1, 1, "", "a", "done", "well"), Entry(1, 2, "", "", RunState.DONE)]
        )
        return process.folder / run

    damaged = [keep(f"20251121-{number:06d}-0001") for number in range(3)]
    for path, text in ((damaged[0] / "header", b"procedure"), (damaged[1] / "journal", b"well")):
        path.write_bytes(path.read_bytes().replace(text, b"\xff"))
    (damaged[2] / "journal").unlink()
    (damaged[2] / "journal").mkdir()
    keep("20261121-000000-0001")

    known = journal_copies.read_runs(process.site())

    assert [one.header.id for one in known.runs] == ["20261121-000000-0001", "20251121-000001-0001"]
    assert known.damaged == (
        "this workstation: run 20251121-000000-0001: the journal header is corrupt",
        "this workstation: run 20251121-000002-0001: the journal could not be read",
    )

    for number in range(1, MAX_KEPT_RUNS + 1):
        keep(f"20261121-{number:06d}-0001")

    assert [path for path in damaged if path.exists()] == damaged[2:], "nobody knows whether it is over"
