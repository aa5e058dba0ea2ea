"""A run gets the state of a service and of a guest from the model, and stops if that state is unknown."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.features.runbooks.checks import shell_test
from pvefleet.features.runbooks.conditions import Conditions
from pvefleet.features.runbooks.values import NodeValue
from tests.support.in_memory.world import World
from tests.support.runbook_player import BYSTANDER, RunbookPlayer, replicated_cluster
from tests.support.runbook_shell import Shell
from tests.support.runbooks import FRONT_MATTER

pytestmark = pytest.mark.slow

UNIT = "pvescheduler"
STATES: dict[str, Callable[[World], object]] = {
    "running": lambda _: None,
    "stopped": lambda world: world["pve01"].units.update({UNIT: "inactive"}),
    "stopping": lambda world: world["pve01"].units.update({UNIT: "deactivating"}),
    "queued": lambda world: world.queue("pve01", UNIT),
    "restarting": lambda world: world["pve01"].unit_restarts.update({UNIT: (5, world["pve01"].uptime)}),
    "unread": lambda world: world["pve01"].overrides.update({"unit-states": (124, "", "")}),
}


def phase_of(player: RunbookPlayer, item: str) -> str:
    """Run a runbook whose second step has only *item*, and return the phase of that step."""
    file = player.directory / "own.md"
    file.write_text(FRONT_MATTER.format("") + f"## Begin\nRead this.\n## Test\n- {item}\n")
    player.type(f"runbook.run {file} --yes")
    return player.phases()["Test"]


@pytest.mark.parametrize(
    ("state", "key", "name", "phase"),
    [
        ("running", "before", "active", "done"),
        ("running", "if", "inactive", "skipped"),
        ("stopped", "before", "inactive", "done"),
        ("stopped", "if", "active", "skipped"),
        ("stopping", "before", "inactive", "refused"),
        ("queued", "before", "inactive", "refused"),
        ("queued", "if", "inactive", "skipped"),
        ("restarting", "if", "active", "skipped"),
        ("restarting", "before", "inactive", "refused"),
        ("restarting", "if", "inactive", "done"),
        ("unread", "if", "inactive", "refused"),
        ("unread", "if", "active", "refused"),
    ],
)
def test_service_condition_follows_the_state_in_the_model(
    state: str, key: str, name: str, phase: str, tmp_path: Path
) -> None:
    player = replicated_cluster(tmp_path)
    STATES[state](player.model)

    assert phase_of(player, f"{key}: {name}(nodes[0], '{UNIT}')") == phase, str(player)


@pytest.mark.parametrize(
    ("state", "job", "status"), [("inactive", "", 0), ("failed", "", 0), ("inactive", "74", 1), ("active", "", 1)]
)
def test_printed_check_for_an_inactive_service_fails_while_its_start_is_queued(
    state: str, job: str, status: int, tmp_path: Path
) -> None:
    shell = Shell(tmp_path)
    shell.program("systemctl", f"case $1 in show) echo Job={job} ;; is-active) echo {state} ;; esac")
    (condition,) = Conditions(str).inactive(NodeValue("pve01", "pve01"), UNIT)

    assert [shell.run(shell_test(check)).returncode for check in condition.checks] == [status]


@pytest.mark.parametrize("name", ["runs", "located"])
@pytest.mark.parametrize(("node", "phase"), [(0, "done"), (1, "skipped"), (2, "refused")])
def test_guest_condition_is_unknown_on_a_node_without_pmxcfs(name: str, node: int, phase: str, tmp_path: Path) -> None:
    player = replicated_cluster(tmp_path)
    player.model["pve03"].pmxcfs = "stopped"

    assert phase_of(player, f"if: {name}(guests[0], nodes[{node}])") == phase, str(player)


def test_runs_is_not_met_for_a_stopped_guest(tmp_path: Path) -> None:
    player = replicated_cluster(tmp_path)
    assert player.type(f"guest.shutdown {BYSTANDER} --yes").exit_code == 0, str(player)

    assert phase_of(player, "if: runs(guests[0])") == "skipped", str(player)


def test_condition_on_a_dead_node_stops_the_run(tmp_path: Path) -> None:
    player = replicated_cluster(tmp_path)
    player.lose("pve02")

    assert phase_of(player, f"if: inactive(nodes[1], '{UNIT}')") == "refused", str(player)
    assert "could not check whether" in str(player)
