"""Tests that every task prints a message and sets an exit code, never a traceback, while no node is reachable.

Each task is run as a new user would try it: with ``--help``, with a misspelled option and without arguments.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest

from fabfile import ns
from tests.commands.table import COMMANDS
from tests.support.forked import ProcessResult, pvefleet

Command = Callable[..., ProcessResult]

HOSTS = """\
[clusters.one.nodes.pve01]
address = "127.0.0.1:1"
[clusters.one.nodes.pve02]
address = "127.0.0.1:2"
"""

EXIT_CODES = {command.name: command.bare_exit for command in COMMANDS}


@pytest.fixture(scope="module")
def command(tmp_path_factory: pytest.TempPathFactory) -> Command:
    directory = tmp_path_factory.mktemp("home")
    (directory / "hosts.toml").write_text(HOSTS)
    paths = {"HOME": directory, "PVEFLEET_HOSTS": directory / "hosts.toml", "PVEFLEET_STATE": directory / "state"}
    return partial(pvefleet, **{name: str(path) for name, path in paths.items()})


def first_line(result: ProcessResult) -> str:
    """Return the first line of output, after checking that it has several words and that there is no traceback."""
    assert "Traceback" not in result.out + result.err
    line = (result.out or result.err).partition("\n")[0]
    assert len(line.split()) > 1, line
    return line


def test_every_task_has_exactly_one_test_record() -> None:
    assert sorted(record.name for record in COMMANDS) == sorted(ns.task_names), "add a record to tests/commands"


@pytest.mark.slow
@pytest.mark.parametrize("task", sorted(ns.task_names))
def test_task_handles_help_a_misspelled_option_no_arguments_and_a_closed_pipe(command: Command, task: str) -> None:
    for columns in (80, 200):
        with_help = command(task, "--help", columns=columns)
        assert (with_help.exit, with_help.err) == (0, "")
        assert first_line(with_help).startswith(f"Usage: pvefleet {task} ")
        assert [line for line in with_help.out.splitlines() if len(line) > 80] == []

    misspelt = command(task, "--jsn")
    assert (misspelt.exit, misspelt.err) == (1, f"error: {task} has no option --jsn\n  hint: did you mean --json?\n")

    without_arguments = command(task, columns=200)
    assert (without_arguments.exit, first_line(without_arguments) != "") == (EXIT_CODES[task], True)

    with_closed_pipe = command(task, head=True)
    assert (with_closed_pipe.exit, first_line(with_closed_pipe) != "") == (EXIT_CODES[task], True)
