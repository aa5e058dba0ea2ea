"""A step that protects data verifies its effect, and a failed command stops the remaining commands of its step."""

from __future__ import annotations

import shlex

import pytest

from pvefleet.engine.reports.runs import RunState
from pvefleet.features.runbooks.filled import FilledStep, NativeCommand
from pvefleet.features.runbooks.protection import protects_data, unverified_protections
from tests.support.rehearsals import SHIPPED_RUNBOOKS
from tests.support.runbooks import parse_test_runbook, shipped_runbook
from tests.support.scenarios.runbook_environment import FakeRunbookEnvironment

DISABLE = ("replication.disable", "100-0")


def test_every_shipped_step_that_protects_data_with_native_commands_has_an_after_condition() -> None:
    assert [note for name in SHIPPED_RUNBOOKS for note in unverified_protections(shipped_runbook(name))] == []


@pytest.mark.parametrize(
    "command", ["pvesr disable 100-0", "ha-manager set vm:100 --failback 0", "zfs rename rpool/a rpool/old-a"]
)
def test_lint_notes_a_protective_native_command_unless_its_step_has_an_after_condition(command: str) -> None:
    block = f"```console\npve01# {command}\n```\n"
    runbook = parse_test_runbook(f"## a\n{block}## b\n- after: quorum(nodes)\n{block}")

    (note,) = unverified_protections(runbook)

    assert note.startswith("own.md: line 7: this step protects data")


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("replication.disable 100-0", True),
        ("ha.set 100 --failback=no", True),
        ("ha.set-group home --failback no", True),
        ("-H @prod guest.shutdown 100 --hold-for dr", True),
        ("guest.salvage pve02", True),
        ("guest.salvage pve02 --plan", False),
        ("ha.set 100 --failback yes", False),
        ("guest.shutdown 100", False),
    ],
)
def test_a_command_protects_data_depending_on_its_options(line: str, expected: bool) -> None:
    assert protects_data(tuple(shlex.split(line))) == expected


def test_a_protective_step_can_be_marked_as_done_only_if_its_command_has_nothing_left_to_do() -> None:
    steps, environment = [FilledStep("1", "a", pvefleet=(DISABLE,))], FakeRunbookEnvironment()

    assert environment.follow(steps, "1 done") is RunState.STUCK
    environment.facts.add(DISABLE[0])
    assert (environment.follow(steps, "1 done"), environment.given) == (RunState.DONE, [])


def test_a_resumed_step_repeats_only_the_finished_commands_that_protect_data() -> None:
    steps = [FilledStep("1", "a", pvefleet=(DISABLE, ("+once",), ("false",)))]
    environment = FakeRunbookEnvironment()

    for _ in range(3):
        environment.follow(steps)

    assert environment.given == [DISABLE[0], "+once", "false", DISABLE[0], "false", DISABLE[0], "false"]


@pytest.mark.parametrize(
    "step",
    [
        FilledStep("1", "a", pvefleet=(("+first",), ("false",), ("+harm",))),
        FilledStep("1", "a", native=tuple(NativeCommand("a", "a", line) for line in ("+first", "false", "+harm"))),
    ],
    ids=["pvefleet", "native"],
)
def test_a_failed_command_stops_the_remaining_commands_of_its_step_and_the_run(step: FilledStep) -> None:
    environment = FakeRunbookEnvironment()

    assert environment.follow([step, FilledStep("2", "b", pvefleet=(("+harm",),))]) is RunState.STUCK
    assert environment.given == ["+first", "false"]
