"""The shell text that reads a node's guest tasks, run on a directory that stands for /var/log/pve/tasks."""

from __future__ import annotations

import subprocess
from pathlib import Path

from pvefleet.facts.guests.tasks import SOURCES, GuestTask, parse_guest_tasks
from pvefleet.facts.sources import Answer, Answers

START = 0x6B000000


def upid(number: int, kind: str, vmid: int | str) -> str:
    return f"UPID:pve02:{number:08X}:{number:08X}:{START + number:08X}:{kind}:{vmid}:root@pam:"


def write_log(task_dir: Path, name: str, text: str) -> None:
    directory = task_dir / name.split(":")[4][-1]
    directory.mkdir(exist_ok=True)
    (directory / name).write_text(text)


def read_tasks(task_dir: Path) -> tuple[GuestTask, ...]:
    (source,) = SOURCES
    shell = source.shell.replace("/var/log/pve/tasks", str(task_dir))
    result = subprocess.run(["/bin/sh", "-c", shell], capture_output=True, check=False)
    parsed = parse_guest_tasks(
        Answers({source.name: Answer(result.returncode, result.stdout, result.stderr)}, 0.0, 0.0)
    )
    assert parsed.or_none is not None, parsed.problem
    return parsed.value.tasks


def test_guest_task_list_is_empty_on_a_node_that_never_ran_a_guest_task(tmp_path: Path) -> None:
    assert read_tasks(tmp_path / "missing") == read_tasks(tmp_path) == ()
    (tmp_path / "active").write_text(f"{upid(1, 'vncshell', '')} 0\n")
    assert read_tasks(tmp_path) == ()


def test_running_and_finished_tasks_are_listed_once_in_the_order_of_their_start(tmp_path: Path) -> None:
    stop, start, everything = upid(1, "vzshutdown", 101), upid(2, "qmstart", 100), upid(3, "startall", "")
    (tmp_path / "index.1").write_text(f"{stop} 6B000010 WARNINGS: 1\n")
    (tmp_path / "index").write_text(f"{start} 6B000011 OK\n")
    (tmp_path / "active").write_text(f"{everything} 0\n{start} 0\n{stop} 1 6B000010 WARNINGS: 1\n")

    assert read_tasks(tmp_path) == (
        GuestTask("vzshutdown", 101, 0x6B000010),
        GuestTask("qmstart", 100, 0x6B000011),
        GuestTask("startall", None, None),
    )


def test_errors_of_a_failed_guest_start_list_the_logged_cause_before_the_task_status(tmp_path: Path) -> None:
    task, status = upid(10, "qmstart", 100), "start failed: QEMU exited with code 1"
    (tmp_path / "active").write_text(f"{task} 1 6B000011 {status}\n")
    write_log(tmp_path, task, f"generating cloud-init ISO\nbridge 'vmbr9' does not exist\nTASK ERROR: {status}")

    assert read_tasks(tmp_path)[0].errors == ("bridge 'vmbr9' does not exist", status)


def test_failed_migration_task_reports_its_first_error_and_not_the_cleanup_error(tmp_path: Path) -> None:
    task = upid(1, "qmigrate", 100)
    (tmp_path / "index").write_text(f"{task} 6B000011 migration aborted\n")
    lines = ("starting migration of VM 100", "ERROR: no route to host", "ERROR: cleanup failed")
    write_log(tmp_path, task, "".join(f"2026-11-21 03:21:04 {line}\n" for line in lines))

    assert read_tasks(tmp_path)[0].errors == ("no route to host",)


def test_failed_guest_task_without_a_log_reports_its_status_as_the_error(tmp_path: Path) -> None:
    (tmp_path / "index").write_text(f"{upid(1, 'vzstart', 101)} 6B000011 unexpected status\n")

    assert read_tasks(tmp_path)[0].errors == ("unexpected status",)
