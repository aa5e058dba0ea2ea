"""Tests runs in which a native command fails and leaves the same state as the real program.

Following the advice must lead to the goal or back to the initial state.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import ExitCode, PvefleetError
from pvefleet.engine import runs
from pvefleet.engine.reports.runs import RunReport, RunState
from tests.gates import scenarios
from tests.gates.capture import RUN
from tests.released.changes import CHANGES
from tests.support import restore_stage
from tests.support.failed_runs import FailedRun, State, cluster_state, leftovers_of
from tests.support.native_faults import native_call, verb_of
from tests.support.native_leftovers import Ending
from tests.support.restore_stage import make_restore
from tests.support.sweep_sampling import sample_kill_points

pytestmark = pytest.mark.slow


def _with_containers(stage: Any) -> None:
    """Turn the VMs of an in-memory snapshot cluster into containers that HA does not manage."""
    world = stage.world
    for (node, _, vmid), text in dict(world.shared.confs).items():
        del world.shared.confs[node, "qemu", vmid]
        world.shared.confs[node, "lxc", vmid] = text.replace("scsi0: local-zfs:vm-", "rootfs: local-zfs:subvol-")
        world[node].containers[vmid] = world[node].vms.pop(vmid)
        volumes = world.pools.volumes[node]
        world.pools.volumes[node] = {name.replace("/vm-", "/subvol-"): volume for name, volume in volumes.items()}
    world.ha.resources, world.ha.manager["service_status"] = "", {}


SCENARIOS = scenarios.SCENARIOS | {
    **{
        f"snapshot.{action}, containers": scenarios.variant(f"snapshot.{action}", _with_containers)
        for action in ("create", "delete", "rollback")
    },
    "guest.restore, container": scenarios.Scenario(
        make_restore(restore_stage.damaged_container_world(), "103"),
        lambda directory: restore_stage.make_restore_stage(directory, restore_stage.damaged_container_world()),
    ),
}
CALLS = {name: change.native_calls for name, change in CHANGES.items() if change.native_calls} | {
    "cluster.remove --drain": ("qm migrate 105", "pct migrate 102"),
    "guest.restore, container": ("pct restore 103",),
    "guest.restore --from": ("qmrestore 100", "qm start 100"),
    "guest.restore --from, held guest": ("qmrestore 100",),
    "guest.shutdown --hold-for": ("qm shutdown 100",),
    "guest.start, held for another cluster": ("qm start 100",),
    "guest.switchover, disks missing": ("qm start 105",),
    "node.drain --stop-rest --eject": ("qm shutdown 105", "qm shutdown 106"),
    "snapshot.create, containers": ("pct snapshot 101",),
    "snapshot.delete, containers": ("pct delsnapshot 101",),
    "snapshot.rollback, containers": ("pct rollback 100",),
}
"""The native commands that fail, by scenario: those of the records in ``tests/commands``, and those of variants."""
_GOALS: dict[str, State] = {}


CASES = [pytest.param(name, call, id=f"{name}: {call}") for name, calls in CALLS.items() for call in calls]


def failed_runs(
    directory: Path, monkeypatch: pytest.MonkeyPatch, name: str, call: str, *endings: Ending
) -> Iterator[FailedRun]:
    """Yield a run for a seeded leftover of *call* with one of these *endings*. A complete sweep takes all of them."""
    leftovers = [leftover for leftover in leftovers_of(call) if leftover.ending in endings]
    for index in sample_kill_points(len(leftovers), sample=1):
        print(f"{leftovers[index].ending}, {leftovers[index].name}")
        yield FailedRun(directory / str(index), monkeypatch, SCENARIOS[name], call, leftovers[index])


def run_undisturbed(name: str, directory: Path) -> Any:
    """Return the in-memory cluster after a run without a failure."""
    stage = SCENARIOS[name].make_stage(directory / "undisturbed")
    context = replace(stage.process("first").run_context(), read_secret=lambda _name: SCENARIOS[name].secret.encode())
    assert runs.start(SCENARIOS[name].plan(stage), context, RUN).state is RunState.DONE
    return stage


def goal_of(name: str, directory: Path) -> State:
    if name not in _GOALS:
        stage = run_undisturbed(name, directory)
        stage.advance_time(60)
        _GOALS[name] = cluster_state(stage)
    return _GOALS[name]


@pytest.mark.sweep
@pytest.mark.parametrize(("name", "call"), CASES)
def test_advice_after_a_failed_native_command_leads_to_the_goal_or_the_initial_state(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, call: str
) -> None:
    goal = goal_of(name, tmp_path)
    for run in failed_runs(tmp_path, monkeypatch, name, call, *Ending):
        run.follow_advice(*((goal,) if run.fault.leftover.irreversible else (run.start, goal)))

        assert run.fault.commands_during_task == []
        if run.deviations(goal):
            again = run.scenario.procedure
            # Each command line gets a new key, and the other guests already have the snapshot.
            again = replace(again, key="again") if name == "cluster.start" else again
            run.operator.change(again, (*run.accept, "SNT-W-0026=taken by the first run"))
            assert run.operator.last.exit_code is ExitCode.OK, f"the change cannot be repeated\n{run.transcript}"


@pytest.mark.sweep
@pytest.mark.parametrize(("name", "call"), CASES)
def test_undo_reports_success_only_if_the_cluster_is_back_at_the_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, call: str
) -> None:
    for run in failed_runs(tmp_path, monkeypatch, name, call, Ending.ERROR, Ending.KILLED):
        run.operator.type(f"fab run.undo {run.operator.last.id}")

        run.stage.advance_time(100.0)
        result = run.operator.last
        assert isinstance(result, RunReport | PvefleetError)
        if isinstance(result, RunReport) and result.state is RunState.UNDONE and not result.not_undone:
            assert run.deviations(run.start) == {}, run.transcript


@pytest.mark.parametrize("name", sorted(CHANGES))
def test_the_sweep_covers_every_native_command_that_has_leftovers(tmp_path: Path, name: str) -> None:
    calls = (native_call(shlex.split(line)) for _, line in run_undisturbed(name, tmp_path).commands_run)

    assert {verb_of(call) for call in calls if leftovers_of(call)} <= set(map(verb_of, CALLS.get(name, ())))
