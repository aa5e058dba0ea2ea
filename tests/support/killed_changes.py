"""Kill a corosync change at one of its steps, then resume or undo it from a workstation with no local state."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from lab.client import Lab
from tests.support.corosync_lab import (
    corosync_snapshot,
    keep_only_first_link,
    kill_all_but_pve01,
    make_pve03_stale,
    restore_original_conf,
)
from tests.support.fab_process import FabProcess
from tests.support.quorum_monitor import monitor_quorum


def _prepare_stale_node(lab: Lab) -> None:
    restore_original_conf(lab)
    make_pve03_stale(lab)


def _prepare_single_survivor(lab: Lab) -> None:
    restore_original_conf(lab)
    kill_all_but_pve01(lab)


def _prepare_second_address(lab: Lab) -> None:
    restore_original_conf(lab)
    lab.exec("pve03", ["ip", "addr", "replace", "10.78.0.23/24", "dev", "eth1"])


@dataclass(frozen=True)
class Change:
    """A change to kill.

    Attributes:
        argv: the task and its options.
        steps: the prefixes of the step IDs, in order.
        before: puts the cluster into the initial state for the change.
        majority: whether a majority of the nodes has quorum in the initial state.
    """

    argv: tuple[str, ...]
    steps: tuple[str, ...]
    before: Callable[[Lab], None] = restore_original_conf
    majority: bool = True


ADD_LINK = ("cluster.add-link", "--link", "1", *(f"--address=pve0{n}=10.78.0.{n}" for n in (1, 2, 3)), "--yes")
NEW_ADDRESS = ("cluster.change-link", "--link", "1", "--address", "pve03=10.78.0.23", "--yes")
_EDIT_STEPS = ("stage/", "arm/", "write/", "cancel/")
CHANGES = {
    "set-totem": Change(("cluster.set-totem", "--set", "token=1380", "--yes"), (*_EDIT_STEPS, "reload/")),
    "add-link": Change(ADD_LINK, _EDIT_STEPS, keep_only_first_link),
    "remove-link": Change(("cluster.remove-link", "--link", "1", "--yes"), _EDIT_STEPS),
    "change-link": Change(NEW_ADDRESS, _EDIT_STEPS * 2, _prepare_second_address),
    "test-link": Change(("cluster.test-link", "--link", "0", "--node", "pve02", "--yes"), ("drop/", "restore/")),
    "refresh-node": Change(("cluster.refresh-node", "pve03", "--yes"), ("file/", "start/"), _prepare_stale_node),
    "expected": Change(
        ("cluster.expected", "1", "--confirm", "expected 1"), ("expect/",), _prepare_single_survivor, majority=False
    ),
}
UNDOABLE_CHANGES = tuple(name for name, change in CHANGES.items() if change.steps[:4] == _EDIT_STEPS)
"""The changes that can be undone. The others can only be resumed."""
_POLLING_STEPS = ("write/", "reload/", "drop/", "start/")
"""The steps that poll the cluster after their commands, for long enough to be killed while they wait."""


@dataclass(frozen=True)
class LabKillPoint:
    """The point at which a change is killed.

    Attributes:
        name: the name of the change.
        at: the index of the step, from 0.
        phase: ``intent`` before the step acts, ``waiting`` while it polls for the result, or ``done`` after it has
            finished. ``done`` is almost the same point as ``intent`` of the next step.
    """

    name: str
    at: int
    phase: str

    def __str__(self) -> str:
        """Return the text for a test ID."""
        return f"{self.name} {self.at + 1} {CHANGES[self.name].steps[self.at].strip('/')} {self.phase}"


def lab_kill_points(names: Iterable[str], *phases: str) -> list[LabKillPoint]:
    """Return a kill point for each step of the changes *names* in each of the *phases* that the step has."""
    return [
        LabKillPoint(name, index, phase)
        for name in names
        for index, step in enumerate(CHANGES[name].steps)
        for phase in phases
        if phase != "waiting" or step in _POLLING_STEPS
    ]


def start_and_kill(hosts: Path, directory: Path, point: LabKillPoint) -> str:
    """Start the change, kill its process at *point*, and return the run ID."""
    change = CHANGES[point.name]
    fab = FabProcess(hosts, directory, *change.argv)
    for step in change.steps[: point.at]:
        fab.until(step, "done")
    step = change.steps[point.at]
    event = fab.until_waiting(step) if point.phase == "waiting" else fab.until(step, point.phase)
    fab.kill()
    return str(event["run"])


_uninterrupted_results: dict[tuple[Path, str], dict[str, Any]] = {}


def uninterrupted_result(lab: Lab, directory: Path, name: str, tidy: Callable[[Lab], None]) -> dict[str, Any]:
    """Return the corosync snapshot after an uninterrupted change. The change runs only once per lab.

    Args:
        lab: the lab to change.
        directory: the state directory of the workstation.
        name: the name of the change.
        tidy: restores the cluster afterwards.
    """
    key = (lab.hosts_toml, name)
    if key not in _uninterrupted_results:
        CHANGES[name].before(lab)
        code, lines, err = FabProcess(lab.hosts_toml, directory, *CHANGES[name].argv).end()
        assert code == 0, (lines[-1:], err)
        _uninterrupted_results[key] = corosync_snapshot(lab)
        tidy(lab)
    return _uninterrupted_results[key]


def kill_and_take_over(lab: Lab, directory: Path, point: LabKillPoint, task: str) -> dict[str, Any]:
    """Kill a change, resume or undo it from another workstation, and return the resulting corosync snapshot.

    Args:
        lab: the lab, in the initial state for the change.
        directory: the parent of both state directories.
        point: the point at which the change is killed.
        task: ``run.resume`` or ``run.undo``.
    """
    with monitor_quorum(lab) as quorum_losses:
        run = start_and_kill(lab.hosts_toml, directory / "one", point)
        code, lines, err = FabProcess(lab.hosts_toml, directory / "two", task, run, "--yes").end()
    assert code == 0, (lines[-1:], err)
    assert not CHANGES[point.name].majority or quorum_losses == []
    return corosync_snapshot(lab)
