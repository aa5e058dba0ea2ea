"""Help where one looks for it: with each task, for a group of them, and where something is misspelt."""

from __future__ import annotations

import io
import re
import subprocess
import sys
from pathlib import Path

import pytest

from fabfile import ns
from pvefleet.app.task_list import SUBJECTS, task_list, tasks_by_group
from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.release import VERSION
from tests.support.forked import pvefleet, run
from tests.support.presented import present
from tests.support.waiting import HANGS

ROOT = Path(__file__).resolve().parents[2]
WORDS = [name for name in ns.task_names if ns[name].positional]


def helped(*argv: str) -> str:
    ran = subprocess.run([sys.executable, *argv], cwd=ROOT, capture_output=True, text=True, timeout=HANGS, check=False)
    assert (ran.returncode, ran.stderr) == (0, "")
    return ran.stdout


def first_line(task: str) -> str:
    return (ns[task].__doc__ or "").partition("\n")[0]


@pytest.mark.parametrize("task", [*WORDS, "cluster.status"])
def test_a_task_that_takes_words_shows_its_help_without_them(task: str) -> None:
    ran = pvefleet(task, "--help")

    assert (ran.exit, ran.err) == (0, "")
    assert first_line(task) in ran.out


@pytest.mark.slow
@pytest.mark.parametrize("program", ["fab", "inv"])
def test_so_it_does_beside_a_word_and_by_its_short_name(program: str) -> None:
    command = str(Path(sys.executable).with_name(program))

    assert first_line("cluster.expected") in helped(command, "cluster.expected", "-h")
    if program == "fab":
        assert first_line("snapshot.create") in helped(command, "snapshot.create", "100", "--help")


def test_a_group_alone_lists_its_tasks() -> None:
    assert f"  snapshot.rollback  {first_line('snapshot.rollback')}\n" in helped("-m", "pvefleet", "snapshot")


def test_every_task_is_in_a_list_and_each_list_on_a_screen() -> None:
    found = tasks_by_group(ns)
    assert sorted([*ns.tasks, *(task for tasks in found.values() for task in tasks)]) == sorted(ns.task_names)
    named = {f"{group}.{task}" for group, about in SUBJECTS.items() for some in about.values() for task in some.split()}
    assert named < set(ns.task_names)

    for name in ("", *found):
        out = io.StringIO()
        present(task_list(ns, name), as_json=False, out=out, width=80)
        assert 3 < out.getvalue().count("\n") < 24, name


def test_a_list_that_there_is_not_is_answered_with_one_that_there_is() -> None:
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
        ("explain", "explain requires CODE", "usage: {} explain CODE"),
        ("status -t soon", "an option requires a whole number, not 'soon'", ""),
    ],
)
def test_an_invalid_command_line_gets_an_error_and_a_hint(program: str, typed: str, message: str, hint: str) -> None:
    ran = run(program, *typed.split(), env={})

    assert (ran.exit, ran.out, ran.err.splitlines()[0]) == (1, "", f"error: {message}")
    assert " ".join(ran.err.split()).endswith(hint.format(program))


@pytest.mark.parametrize("typed", [(), ("--help",), ("-h",), ("help",)], ids=str)
def test_the_main_help_lists_every_command_and_exit_code_in_80_columns(typed: tuple[str, ...]) -> None:
    ran = pvefleet(*typed, columns=200)
    words = set(ran.out.replace(",", " ").split())

    assert (ran.exit, ran.err) == (0, "")
    assert max(map(len, ran.out.splitlines())) <= 80
    assert {part for name in ns.task_names for part in name.split(".")} <= words
    assert {"demo", "lab", "--dry-run", *(str(int(code)) for code in ExitCode)} <= words
    assert not {"--write-pyc", "--pty", "--dry"} & words


@pytest.mark.parametrize("program", ["pvefleet", "fab"])
@pytest.mark.parametrize("typed", ["help node reboot", "help node.reboot", "--help node reboot", "node reboot -h"])
def test_the_help_of_a_task_uses_the_name_that_the_program_was_started_with(program: str, typed: str) -> None:
    ran = run(program, *typed.split(), env={})

    assert (ran.exit, ran.err) == (0, "")
    assert ran.out.startswith(f"Usage: {program} node.reboot ")
    assert set(re.findall(r"(\w+) node\.reboot ", ran.out)) == {program}


@pytest.mark.parametrize("typed", ["--version", "version", "status --version"])
def test_the_version_is_printed_and_no_task_runs(typed: str) -> None:
    ran = pvefleet(*typed.split())

    assert (ran.exit, ran.out.splitlines()[0], ran.err) == (0, f"pvefleet {VERSION}", "")


def test_a_command_for_nodes_without_its_task_is_refused_before_anything_connects() -> None:
    fab = Path(sys.executable).with_name("fab")
    ran = subprocess.run([fab, "-H", "pve01", "--", "uptime", "-p"], capture_output=True, text=True, check=False)

    assert (ran.returncode, ran.stdout) == (2, "")
    assert ran.stderr.endswith("  hint: fab -H pve01 cluster.exec -- uptime -p\n")


@pytest.mark.slow
def test_stock_fab_lists_a_group_by_its_name_alone() -> None:
    fab = str(Path(sys.executable).with_name("fab"))

    assert f"  snapshot.rollback  {first_line('snapshot.rollback')}\n" in helped(fab, "snapshot")
    # In a pipe every task has a line of its own.
    assert "  snapshot.rollback " in helped(fab, "--list")
