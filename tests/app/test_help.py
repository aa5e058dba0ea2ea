"""Help where one looks for it: with each task, for a group of them, and where something is misspelt."""

from __future__ import annotations

import io
import subprocess
import sys
from pathlib import Path

import pytest

from fabfile import ns
from pvefleet.app.task_list import SUBJECTS, lists, task_list
from pvefleet.core.errors import UsageError
from tests.support.forked import pvefleet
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


@pytest.mark.parametrize("program", ["fab", "inv"])
def test_so_it_does_beside_a_word_and_by_its_short_name(program: str) -> None:
    command = str(Path(sys.executable).with_name(program))

    assert first_line("cluster.expected") in helped(command, "cluster.expected", "-h")
    if program == "fab":
        assert first_line("snapshot.create") in helped(command, "snapshot.create", "100", "--help")


def test_a_group_alone_lists_its_tasks() -> None:
    assert "  snapshot.rollback  Take a guest back to a snapshot.\n" in helped("-m", "pvefleet", "snapshot")


def test_every_task_is_in_a_list_and_each_list_on_a_screen() -> None:
    found = lists(ns)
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

    assert (caught.value.message, caught.value.hint) == ("there is no group cluser", "did you mean cluster?")


@pytest.mark.parametrize(
    ("typed", "said"),
    [
        (("cluster.stauts",), "No idea what 'cluster.stauts' is! Did you mean cluster.status?"),
        (("clutser",), "No idea what 'clutser' is! Did you mean cluster?"),
        (("cluster.status", "--jsn"), "No idea what '--jsn' is! Did you mean --json?"),
        (("xyz",), "No idea what 'xyz' is!"),
    ],
)
def test_what_does_not_exist_is_answered_with_what_does(typed: tuple[str, ...], said: str) -> None:
    argv = [sys.executable, "-m", "pvefleet", *typed]
    ran = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, timeout=HANGS, check=False)

    assert (ran.returncode, ran.stdout, ran.stderr) == (1, "", f"{said}\n")


def test_a_command_for_nodes_without_its_task_is_refused_before_anything_connects() -> None:
    fab = Path(sys.executable).with_name("fab")
    ran = subprocess.run([fab, "-H", "pve01", "--", "uptime", "-p"], capture_output=True, text=True, check=False)

    assert (ran.returncode, ran.stdout) == (2, "")
    assert ran.stderr.endswith("  hint: fab -H pve01 cluster.exec -- uptime -p\n")


def test_stock_fab_lists_a_group_by_its_name_alone() -> None:
    fab = str(Path(sys.executable).with_name("fab"))

    assert "  snapshot.rollback  Take a guest back to a snapshot.\n" in helped(fab, "snapshot")
    # In a pipe every task has a line of its own.
    assert "  snapshot.rollback " in helped(fab, "--list")
