"""Stalled tasks: the source samples real processes, and the check judges the sample."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.features.diagnosis.sources.silent_tasks import SILENT_TASKS
from tests.support import local_sources
from tests.support.fixes import fix_problem
from tests.support.kernel_faults import UPID, add_silent_task, busy_host, kernel_findings


@pytest.fixture
def processes() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def start_task(processes: ExitStack, directory: Path, kind: str, command: str, *, silent: int, ticks: int = 0) -> None:
    """Start *command* as a child of a task's worker. *ticks* falsifies the start time, as a reused PID does."""
    worker = processes.enter_context(subprocess.Popen(["sh", "-c", f"{command}; :"], start_new_session=True))
    processes.callback(os.killpg, worker.pid, 9)
    started = int(Path(f"/proc/{worker.pid}/stat").read_text().rpartition(")")[2].split()[19]) + ticks
    upid = f"UPID:pve01:{worker.pid:08X}:{started:08X}:6A00000B:{kind}::root@pam:"
    log = directory / "B" / upid
    log.parent.mkdir(exist_ok=True)
    log.write_text("INFO: Starting Backup of VM 100 (qemu)\nINFO: Starting Backup of VM 101 (lxc)\nINFO: creating\n")
    os.utime(log, (time.time() - silent,) * 2)
    with (directory / "active").open("a") as active:
        active.write(f"{upid} 0\n")


@pytest.mark.clocked
def test_only_live_tasks_with_a_silent_log_are_sampled_with_their_children(
    tmp_path: Path, processes: ExitStack
) -> None:
    (tmp_path / "active").write_text(f"{UPID} 1 6A000010 OK\ndamaged line\n")
    start_task(processes, tmp_path, "vzdump", "sleep 60", silent=3600)
    # A wrapper named python3 could start processes that end during the sample, and the task would be left out.
    program = "import time; [(print(' ' * 100000), time.sleep(0.1)) for _ in range(600)]"
    writer = f"{shlex.join([sys.executable, '-ISc', program])} >/dev/null"
    start_task(processes, tmp_path, "vzrestore", writer, silent=3600)
    start_task(processes, tmp_path, "vncproxy", "sleep 60", silent=3600)
    start_task(processes, tmp_path, "bulk-migrate", "sleep 60", silent=3600)
    start_task(processes, tmp_path, "qmigrate", "sleep 60", silent=10)
    start_task(processes, tmp_path, "qmclone", "sleep 60", silent=3600, ticks=1)
    (source,) = SILENT_TASKS.sources

    answers = local_sources.run_sources(
        replace(source, shell=source.shell.replace("/var/log/pve/tasks", str(tmp_path)), seconds=50)
    )

    backup, *others = SILENT_TASKS.parse(answers).value or ()
    assert (backup.upid.type, backup.vmid, backup.last_line, backup.is_working) == (
        "vzdump",
        101,
        "INFO: creating",
        False,
    )
    assert [(task.upid.type, task.is_working) for task in others] == [("vzrestore", True)]


@pytest.mark.parametrize(
    "sample",
    [{"bytes": 2**20}, {"ticks": 150}, {"silent": 600}, {"last": "INFO: trying to get global lock - waiting..."}],
    ids=["moves data", "computes", "briefly idle", "waits for another backup"],
)
def test_task_without_log_output_is_not_stalled_if_working_waiting_or_briefly_idle(sample: dict[str, object]) -> None:
    world = busy_host()
    add_silent_task(world, **sample)

    assert kernel_findings(world) == ()


def test_a_backup_that_is_blocked_in_the_kernel_is_named_after_five_minutes() -> None:
    world = busy_host()
    add_silent_task(world, silent=360, blocked=[[2231, "zstd", "rpc_wait_bit_killable"]])
    (finding,) = kernel_findings(world)

    assert finding.message == "task vzdump for CT 101 (ct101) on pve01 has shown no progress for 6m"
    assert finding.evidence[-1] == "process zstd (PID 2231) is blocked in the kernel in rpc_wait_bit_killable"
    assert fix_problem(finding) == ""


@pytest.mark.parametrize(("kind", "codes"), [("qmreboot", ["TSK-W-0001"]), ("qmshutdown", [])])
def test_a_reboot_that_a_stop_cannot_overrule_is_stalled_after_five_minutes(kind: str, codes: list[str]) -> None:
    world = busy_host()
    add_silent_task(world, upid=UPID.replace("vzdump:", f"{kind}:100"), silent=300, backup="")

    assert [finding.code for finding in kernel_findings(world)] == codes
