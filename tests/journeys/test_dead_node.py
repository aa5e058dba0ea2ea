"""An operator who runs only last lines rescues the guests of a dead node, and fails them back when it has returned."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode
from tests.journeys.dead_node import GUESTS, MAX_COMMANDS, MAX_LINES, SETUPS, DeadNode
from tests.journeys.operator import STATUS


def rescue_and_boot_the_node(directory: Path, name: str) -> DeadNode:
    site = DeadNode(directory, SETUPS[name])
    rescue = site.rescue()
    assert len(rescue.commands) <= MAX_COMMANDS, str(rescue)
    assert rescue.line_count <= MAX_LINES, str(rescue)
    assert sum("How do you know" in prompt for prompt in rescue.prompts) <= 1, str(rescue)
    assert rescue.screens[-1].lines[-1].startswith("next: "), str(rescue)
    site.repair_node()
    return site


def test_a_newer_replica_on_a_third_node_is_salvaged_and_replicated_again_while_the_node_is_down(
    tmp_path: Path,
) -> None:
    site = DeadNode(tmp_path, SETUPS["replicas-ha"])
    site.rescue()

    typed = [command.partition(" ")[2] for command in site.repair_node().commands]

    assert [command for command in typed if "105-1" in command or "salvage" in command] == [
        "replication.disable 105-1",
        "guest.salvage --node pve02 --guests 105",
        "replication.enable 105-1",
    ]


def assert_healthy_with_the_old_data(site: DeadNode) -> None:
    exit_code, lines = site.screen(STATUS)
    assert exit_code == ExitCode.OK, "\n".join(lines)
    assert site.guests_not_running() == []
    assert [vmid for vmid in GUESTS if not site.has_old_data(vmid)] == []


@pytest.mark.parametrize("name", SETUPS)
def test_guests_run_again_after_three_commands_and_return_home_after_three_more(name: str, tmp_path: Path) -> None:
    site = rescue_and_boot_the_node(tmp_path, name)

    way_back = site.go_back()

    assert len(way_back.commands) <= 1 + MAX_COMMANDS, str(way_back)
    assert not site.setup.is_replicated or site.guests_not_replicated() == []
    assert_healthy_with_the_old_data(site)
