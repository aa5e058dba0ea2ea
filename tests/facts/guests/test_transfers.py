"""Measuring the progress of transfers: their log lines, and real processes that copy without output."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest

from pvefleet.core.copy_progress import describe_progress
from pvefleet.facts.guests.replication import LOGS, STATE
from pvefleet.facts.guests.transfers import TRANSFERS, Transfer, TransferKind
from pvefleet.facts.runs.detached import FOLDER
from pvefleet.facts.sources import Answer, Answers


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        (
            "mirror-scsi0: transferred 8.0 GiB of 32.0 GiB (25.00%) in 1m 20s",
            "scsi0 25%, 8.0 GiB at 102.4 MiB/s, about 4m left",
        ),
        ("drive-scsi0: transferred 0.0 B of 32.0 GiB (0.00%) in 0s", "scsi0 0%, 0 B"),
        (
            "migration active, transferred 1.0 GiB of 4.0 GiB VM-state, 512.0 MiB/s",
            "memory 25%, 1.0 GiB at 512.0 MiB/s, about 6s left",
        ),
        ("migration active, transferred 5.0 GiB of 4.0 GiB VM-state, 1.0 GiB/s", "memory 5.0 GiB at 1.0 GiB/s"),
        ("2026-11-21 04:24:37 612372480 bytes (612 MB, 584 MiB) copied, 3 s, 203 MB/s", "584.0 MiB at 194.7 MiB/s"),
    ],
)
def test_migration_progress_shows_the_bytes_the_rate_and_the_remaining_time(line: str, shown: str) -> None:
    assert describe_progress(line) == shown


def read_transfers(root: Path) -> tuple[Transfer, ...]:
    script = TRANSFERS.sources[0].shell.replace(STATE, f"{root}/state")
    for directory in ("/var/log/pve/tasks", LOGS, FOLDER):
        script = script.replace(directory, str(root))
    output = subprocess.check_output(["sh", "-c", script])
    transfers = TRANSFERS.parse(Answers({"transfers": Answer(0, output, b"")}, 0.0, 0.0)).value
    assert transfers is not None
    return transfers


TASK_TYPES = {
    TransferKind.MIGRATION: "vzmigrate",
    TransferKind.ROLLBACK: "qmrollback",
    TransferKind.DELETION: "vzdelsnapshot",
}


def register(root: Path, kind: TransferKind, pid: int, log: Path) -> None:
    start = int(Path(f"/proc/{pid}/stat").read_text().split()[21])
    if kind in TASK_TYPES:
        upid = f"UPID:pve01:{pid:08X}:{start:08X}:6B01211B:{TASK_TYPES[kind]}:100:root@pam:"
        (root / "active").write_text(f"{upid} 0\n")
        destination = root / "B" / upid
    elif kind is TransferKind.REPLICATION:
        (root / "state").write_text(json.dumps({"100": {"local/pve02": {"pid": pid, "ptime": start, "last_try": 1}}}))
        destination = root / "100-0"
    else:
        destination = root / "restore-100" / "log"
    destination.parent.mkdir(exist_ok=True)
    destination.with_name("stat").write_text(f"{os.getpid()} (pvefleet-tasks)")
    log.rename(destination)


@pytest.mark.slow
@pytest.mark.parametrize("kind", TransferKind)
def test_a_silent_copy_is_progress_and_a_repeated_log_line_is_not(tmp_path: Path, kind: TransferKind) -> None:
    script = "while read -r _; do dd if=/dev/zero of=/dev/null bs=1M count=70 status=none; echo; done"
    pipe, snapshot = subprocess.PIPE, "rpool/data/vm-100-disk-0@__migration__"
    with (
        (tmp_path / "log").open("a", buffering=1) as log,
        subprocess.Popen(["sh", "-c", script], stdin=pipe, stdout=pipe, stderr=log, bufsize=0) as worker,
    ):
        assert worker.stdin
        assert worker.stdout
        register(tmp_path, kind, worker.pid, tmp_path / "log")
        log.write(f"full send of {snapshot} estimated size is 6G\n10:00:01   1.50G   {snapshot}\n")
        (first,) = read_transfers(tmp_path)
        log.write(f"10:00:02   1.50G   {snapshot}\n10:00:03   1.")
        (stalled,) = read_transfers(tmp_path)
        worker.stdin.write(b"\n")
        worker.stdout.readline()
        (advanced,) = read_transfers(tmp_path)

    assert (first.kind, first.vmid, first.progress and first.progress.text) == (kind, 100, "vm-100-disk-0 25%, 1.5 GiB")
    assert first.position == stalled.position != advanced.position
    assert read_transfers(tmp_path) == ()


@pytest.mark.slow
def test_a_restore_has_the_path_of_its_native_task_while_that_task_runs(tmp_path: Path) -> None:
    with (
        (tmp_path / "log").open("a") as log,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=log) as script,
    ):
        register(tmp_path, TransferKind.RESTORE, script.pid, tmp_path / "log")
        (preparing,) = read_transfers(tmp_path)
        start = int(Path(f"/proc/{script.pid}/stat").read_text().split()[21])
        upid = f"UPID:pve01:{script.pid:08X}:{start:08X}:6B01211B:vzrestore:100:root@pam:"
        (tmp_path / "active").write_text(f"{upid} 0\n")
        (restoring,) = read_transfers(tmp_path)

    assert (preparing.task_path, restoring.task_path) == ("", f"/nodes/pve01/tasks/{upid}")
