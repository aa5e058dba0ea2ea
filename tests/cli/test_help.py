"""Tests for the help of tasks and command groups, and for the hints after a mistyped command line."""

from __future__ import annotations

import io
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from fabfile import ns
from pvefleet.cli.task_list import task_list, tasks_by_group
from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.release import VERSION
from tests.support.forked import pvefleet, run
from tests.support.report_output import present
from tests.support.waiting import HANG_TIMEOUT_SECONDS

ROOT = Path(__file__).resolve().parents[2]
TASKS_WITH_ARGUMENTS = [name for name in ns.task_names if ns[name].positional]


def help_output(*argv: str) -> str:
    result = subprocess.run(
        [sys.executable, *argv], cwd=ROOT, capture_output=True, text=True, timeout=HANG_TIMEOUT_SECONDS, check=False
    )
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout


def first_line(task: str) -> str:
    return (ns[task].__doc__ or "").partition("\n")[0]


@pytest.mark.slow
@pytest.mark.parametrize("task", [*TASKS_WITH_ARGUMENTS, "cluster.status"])
def test_task_help_is_shown_without_the_required_positional_arguments(task: str) -> None:
    result = pvefleet(task, "--help")

    assert (result.exit, result.err) == (0, "")
    assert first_line(task) in result.out


@pytest.mark.slow
@pytest.mark.parametrize("program", ["fab", "inv"])
def test_stock_fab_and_inv_show_task_help_although_arguments_are_missing(program: str) -> None:
    command = str(Path(sys.executable).with_name(program))

    assert first_line("cluster.expected") in help_output(command, "cluster.expected", "-h")
    if program == "fab":
        assert first_line("snapshot.create") in help_output(command, "snapshot.create", "100", "--help")


@pytest.mark.slow
def test_command_group_name_without_a_task_lists_the_tasks_of_the_group() -> None:
    assert f"  snapshot.rollback  {first_line('snapshot.rollback')}\n" in help_output("-m", "pvefleet", "snapshot")


def test_every_task_is_in_a_help_listing_and_each_listing_fits_on_one_screen() -> None:
    groups = tasks_by_group(ns)
    assert sorted([*ns.tasks, *(task for tasks in groups.values() for task in tasks)]) == sorted(ns.task_names)
    assert list(dict(task_list(ns, "cluster").groups)) == ["members", "corosync", "qdevice", "certificates"]
    assert dict(task_list(ns, "cluster").groups)["qdevice"] == "qdevice-status, qdevice-setup, qdevice-remove"

    for name in ("", *groups):
        out = io.StringIO()
        present(task_list(ns, name), as_json=False, out=out, width=80)
        assert 3 < out.getvalue().count("\n") < 24, name


def test_help_for_a_misspelled_command_group_suggests_the_closest_group() -> None:
    with pytest.raises(UsageError) as caught:
        task_list(ns, "cluser")

    assert (caught.value.message, caught.value.hint) == ("unknown command group 'cluser'", "did you mean cluster?")


@pytest.mark.parametrize("program", ["pvefleet", "fab"])
@pytest.mark.parametrize(
    ("typed", "message", "hint"),
    [
        ("cluster.stauts", "unknown command 'cluster.stauts'", "did you mean cluster.status?"),
        ("cluster stauts", "unknown command 'cluster stauts'", "did you mean cluster.status?"),
        ("help cluster stauts", "unknown command 'cluster stauts'", "did you mean cluster.status?"),
        ("clutser", "unknown command 'clutser'", "did you mean cluster?"),
        ("reboot", "unknown command 'reboot'", "did you mean guest.reboot or node.reboot?"),
        ("xyz", "unknown command 'xyz'", "to list the commands: {} help"),
        ("ha --json", "ha is a group of commands", "to list the commands: {} help ha"),
        ("status --jsn", "cluster.status has no option --jsn", "did you mean --json?"),
        ("cluster exec pve01 --dry-run -- true", "cluster.exec has no option --dry-run", "{} help cluster.exec"),
        ("status pve01", "unexpected argument 'pve01' for cluster.status", "{} help cluster.status"),
        ("status --replay", "option --replay requires a value", "{} help cluster.status"),
        ("explain", "explain requires CODE", "usage: {} explain CODE CODE - A finding code, or a prefix of one."),
        ("status -t soon", "an option requires a whole number, not 'soon'", ""),
    ],
)
def test_an_invalid_command_line_gets_an_error_and_a_hint(program: str, typed: str, message: str, hint: str) -> None:
    result = run(program, *typed.split(), env={})

    assert (result.exit, result.err.splitlines()[0]) == (1, f"error: {message}")
    assert [json.loads(line)["message"] for line in result.out.splitlines()] == [message] * ("--json" in typed)
    assert " ".join(result.err.split()).endswith(hint.format(program))


@pytest.mark.parametrize("typed", [(), ("--help",), ("-h",), ("help",)], ids=str)
def test_the_main_help_lists_every_command_and_exit_code_in_80_columns(typed: tuple[str, ...]) -> None:
    result = pvefleet(*typed, columns=200)
    words = set(result.out.replace(",", " ").split())

    assert (result.exit, result.err) == (0, "")
    assert max(map(len, result.out.splitlines())) <= 80
    assert {part for name in ns.task_names for part in name.split(".")} <= words
    assert {"demo", "lab", "--dry-run", *(str(int(code)) for code in ExitCode)} <= words
    assert not {"--write-pyc", "--pty", "--dry"} & words


@pytest.mark.parametrize("program", ["pvefleet", "fab"])
@pytest.mark.parametrize("typed", ["help node reboot", "help node.reboot", "--help node reboot", "node reboot -h"])
def test_the_help_of_a_task_uses_the_name_that_the_program_was_started_with(program: str, typed: str) -> None:
    result = run(program, *typed.split(), env={})

    assert (result.exit, result.err) == (0, "")
    assert result.out.startswith(f"Usage: {program} node.reboot ")
    assert set(re.findall(r"(\w+) node\.reboot ", result.out)) == {program}


@pytest.mark.parametrize("typed", ["--version", "version", "status --version"])
def test_version_option_prints_the_version_and_runs_no_task(typed: str) -> None:
    result = pvefleet(*typed.split())

    assert (result.exit, result.out.splitlines()[0], result.err) == (0, f"pvefleet {VERSION}", "")


@pytest.mark.slow
def test_remote_command_without_cluster_exec_is_refused_with_the_correct_command_line() -> None:
    fab = Path(sys.executable).with_name("fab")
    result = subprocess.run([fab, "-H", "pve01", "--", "uptime", "-p"], capture_output=True, text=True, check=False)

    assert (result.returncode, result.stdout) == (2, "")
    assert result.stderr.endswith("  hint: fab -H pve01 cluster.exec -- uptime -p\n")


@pytest.mark.slow
def test_stock_fab_lists_the_tasks_of_a_group_when_given_only_the_group_name() -> None:
    fab = str(Path(sys.executable).with_name("fab"))

    assert f"  snapshot.rollback  {first_line('snapshot.rollback')}\n" in help_output(fab, "snapshot")
    # If stdout is a pipe, every task is listed on its own line.
    assert "  snapshot.rollback " in help_output(fab, "--list")
