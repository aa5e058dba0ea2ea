"""Simulate ``pvesr`` and the replication scheduler in an in-memory cluster.

A command changes replication.cfg immediately. The scheduler runs and removes jobs later.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path

from lab.pve.replication import config
from lab.pve.replication.config import Job
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World, make_storage_world
from tests.support.stage import Stage

SCHEDULER_INTERVAL_SECONDS = 60.0
"""The seconds until the scheduler's next pass."""
REPLICATION_SECONDS = 20.0
"""The duration of one replication run."""


def make_replication_stage(directory: Path, world: World | None = None) -> Stage:
    """Return an in-memory cluster. By default, VM 100 on pve01 has a healthy replication job to pve02."""
    if world is None:
        world = make_storage_world(3)
        world.job("100-0", "pve02")
        add_replicas(world, 100, "pve01", "pve02")
    return Stage(directory, world, apply_pvesr)


def add_replicas(world: World, vmid: int, *nodes: str, age: int = 300, disk: int = 0) -> None:
    """Give *nodes* a volume of the guest with a common replication snapshot."""
    world.pools.snapshot(f"vm-{vmid}-disk-{disk}", f"__replicate_{vmid}-0_{int(NOW - age)}__", age, *nodes)


def configured_jobs(stage: Stage) -> dict[str, Job]:
    """Return the jobs in replication.cfg."""
    return config.parse(_world(stage).cfg or "")


def job_options(stage: Stage, job: str) -> dict[str, str]:
    """Return the options of one job in replication.cfg."""
    return configured_jobs(stage)[job].options


def native_commands(stage: Stage) -> list[str]:
    """Return every native command that was run."""
    return [line for _, line in stage.commands_run]


def apply_pvesr(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply a ``pvesr`` command on node *name* to the cluster model."""
    if argv[0] != "pvesr":
        return
    command, job, *arguments = argv[1:]
    if command == "schedule-now":
        # The command does nothing on a node other than the job's source, and exits with 0. It also does nothing while
        # another job of the guest holds the lock.
        states = _world(stage).states.get(name, {}).get(str(configured_jobs(stage)[job].guest), {})
        if name == configured_jobs(stage)[job].source and not any("pid" in state for state in states.values()):
            stage.call_later(SCHEDULER_INTERVAL_SECONDS, partial(run_replication_job, stage, job))
        return
    all_jobs = configured_jobs(stage)
    if command == "create-local-job" and job not in all_jobs:
        target, *arguments = arguments
        all_jobs[job] = Job(job, {"target": target, "source": _owner(stage, job)})
    changes = dict(zip((argument.removeprefix("--") for argument in arguments[::2]), arguments[1::2], strict=True))
    if job in all_jobs:
        _change_job(stage, all_jobs, job, command, changes)
    _world(stage).cfg = config.text(all_jobs)


def _change_job(stage: Stage, all_jobs: dict[str, Job], job: str, command: str, changes: dict[str, str]) -> None:
    current = all_jobs[job].options
    if command in ("disable", "enable"):
        changes = {"disable": str(int(command == "disable"))}
    if command == "delete":
        if "force" in changes:
            del all_jobs[job]
            return
        changes = {"remove_job": "local" if "keep" in changes else "full"}
        stage.call_later(SCHEDULER_INTERVAL_SECONDS, partial(_finish_removal, stage, job))
    for name in changes.pop("delete", "").split(","):
        current.pop(name, None)
    current |= changes
    if current.get("disable") == "0":
        del current["disable"]


def run_replication_job(stage: Stage, job: str, *, error: str = "") -> None:
    """Start a replication run. The job's state shows it as running immediately, and has the result when it ends."""
    all_jobs = configured_jobs(stage)
    if job not in all_jobs or all_jobs[job].is_disabled:
        return
    world, started_at = _world(stage), int(stage.now)
    entry = world.states.setdefault(all_jobs[job].source, {}).setdefault(str(all_jobs[job].guest), {})
    state = entry.setdefault(f"local/{all_jobs[job].target}", {"last_sync": 0, "last_iteration": 0, "fail_count": 0})
    state |= {"last_try": started_at, "pid": 77, "ptime": "770"}
    world.processes[all_jobs[job].source] = [(77, 770)]

    def end() -> None:
        del state["pid"], state["ptime"]
        world.processes.clear()
        state["duration"] = REPLICATION_SECONDS
        if error:
            state.update(error=error, fail_count=state["fail_count"] + 1)
        else:
            state.update(last_sync=started_at, fail_count=0)

    stage.call_later(REPLICATION_SECONDS, end)


def _finish_removal(stage: Stage, job: str) -> None:
    all_jobs = configured_jobs(stage)
    if job in all_jobs and all_jobs[job].removal:
        del all_jobs[job]
        _world(stage).cfg = config.text(all_jobs)


def _owner(stage: Stage, job: str) -> str:
    vmid = int(job.partition("-")[0])
    return next(node for node, _, number in _world(stage).shared.confs if number == vmid)


def _world(stage: Stage) -> World:
    assert isinstance(stage.world, World)
    return stage.world
