"""``cluster.status`` confirms a stale lock with a second poll, and polls a healthy cluster once."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.section import Section
from pvefleet.features.status.command import cluster_status
from tests.support.fleets import fleet_of
from tests.support.in_memory.state.machine_states import machine_states_answer
from tests.support.in_memory.world import World


def backup_runs(world: World) -> None:
    world.vm(104, "pve02", "onboot: 1\nlock: backup\n")
    world.task("pve02", "vzdump", "")


def snapshot_ends(world: World) -> None:
    world.vm(104, "pve02")


def next_snapshot_starts(world: World) -> None:
    world.vm(104, "pve02")
    world.vm(105, "pve02", "lock: snapshot\n")


def snapshot_has_run(world: World) -> None:
    report = json.loads(machine_states_answer({})[1]) | {"latest_tasks": {"104": 4242}}
    world["pve02"].overrides["machine-states"] = (0, json.dumps(report), "")


def status(
    world: World, monkeypatch: pytest.MonkeyPatch, after_poll: Callable[[World], None] = lambda _: None
) -> tuple[list[str], int]:
    """Return the codes of the findings and the number of polls."""
    poll, polls = Fleet.facts, list[ClusterFacts]()

    def counted(fleet: Fleet, *sections: Section) -> ClusterFacts:
        assert GUEST_CONFIGS not in sections
        polls.append(poll(fleet, *sections))
        after_poll(world)
        return polls[-1]

    monkeypatch.setattr(Fleet, "facts", counted)
    return [finding.code for finding in cluster_status(fleet_of(world)).findings], len(polls)


def test_status_needs_no_second_poll_for_a_running_backup_or_a_stopped_onboot_guest(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = World()
    world.vm(100, "pve01", "onboot: 1\n")
    backup_runs(world)

    assert status(world, monkeypatch) == ([], 1)


def test_a_lock_without_a_task_in_both_polls_is_stale(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World()
    world.vm(104, "pve02", "lock: snapshot\n")

    assert status(world, monkeypatch) == (["GST-W-0004"], 2)


@pytest.mark.parametrize("change", [backup_runs, snapshot_ends, next_snapshot_starts, snapshot_has_run])
def test_a_lock_whose_task_the_first_poll_missed_is_not_reported_as_stale(
    monkeypatch: pytest.MonkeyPatch, change: Callable[[World], None]
) -> None:
    world = World()
    world.vm(104, "pve02", "lock: snapshot\n")

    assert status(world, monkeypatch, change) == ([], 2)
