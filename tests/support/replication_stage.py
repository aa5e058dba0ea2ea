"""What ``pvesr`` and the nodes' schedulers do to a cluster in memory: jobs written at once, run and removed later."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from lab.pve.replication import config
from lab.pve.replication.config import Job
from tests.support.replication_world import ReplicationWorld
from tests.support.stage import Stage
from tests.support.world import NOW

PASS = 60.0
"""Seconds until the scheduler's next pass."""
TAKES = 20.0
"""Seconds that a run takes."""


def cluster(folder: Path, world: ReplicationWorld | None = None) -> Stage:
    """Return a stage; without a world, guest 100 of pve01 has its volume there and a job to pve02 that is well."""
    if world is None:
        world = ReplicationWorld(3)
        world.job("100-0", "pve02")
        copied(world, 100, "pve01", "pve02")
    return Stage(folder, world, pvesr)


def copied(world: ReplicationWorld, vmid: int, *nodes: str, age: int = 300, disk: int = 0) -> None:
    """Let these nodes have a volume of the guest, with one snapshot of replication in common."""
    world.pools.snapshot(f"vm-{vmid}-disk-{disk}", f"__replicate_{vmid}-0_{int(NOW - age)}__", age, *nodes)


def jobs(stage: Stage) -> dict[str, Job]:
    """The jobs as replication.cfg has them."""
    return config.parse(_world(stage).cfg or "")


def options(stage: Stage, job: str) -> dict[str, str]:
    """What replication.cfg says of one job."""
    return jobs(stage)[job].options


def commands(stage: Stage) -> list[str]:
    """Every native command that was run."""
    return [line for _, line in stage.asked]


def pvesr(stage: Stage, name: str, argv: list[str]) -> None:
    """Do what a ``pvesr`` command does on a node."""
    if argv[0] != "pvesr":
        return
    command, job, *words = argv[1:]
    if command == "schedule-now":
        # On any other node it exits 0 and does nothing. While a job of the guest runs, it cannot take the lock.
        states = _world(stage).states.get(name, {}).get(str(jobs(stage)[job].guest), {})
        if name == jobs(stage)[job].source and not any("pid" in state for state in states.values()):
            stage.later(PASS, partial(run, stage, job))
        return
    there = jobs(stage)
    if command == "create-local-job" and job not in there:
        target, *words = words
        there[job] = Job(job, {"target": target, "source": _owner(stage, job)})
    given = dict(zip((word.removeprefix("--") for word in words[::2]), words[1::2], strict=True))
    if job in there:
        _change(stage, there, job, command, given)
    _world(stage).cfg = config.text(there)


def _change(stage: Stage, there: dict[str, Job], job: str, command: str, given: dict[str, str]) -> None:
    kept = there[job].options
    if command in ("disable", "enable"):
        given = {"disable": str(int(command == "disable"))}
    if command == "delete":
        if "force" in given:
            del there[job]
            return
        given = {"remove_job": "local" if "keep" in given else "full"}
        stage.later(PASS, partial(_removed, stage, job))
    for name in given.pop("delete", "").split(","):
        kept.pop(name, None)
    kept |= given
    if kept.get("disable") == "0":
        del kept["disable"]


def run(stage: Stage, job: str, *, error: str = "") -> None:
    """Let a job run: its state says so at once, and how it went when it is over."""
    there = jobs(stage)
    if job not in there or there[job].is_disabled:
        return
    world, began = _world(stage), int(stage.now)
    entry = world.states.setdefault(there[job].source, {}).setdefault(str(there[job].guest), {})
    state = entry.setdefault(f"local/{there[job].target}", {"last_sync": 0, "last_iteration": 0, "fail_count": 0})
    state |= {"last_try": began, "pid": 77, "ptime": "770"}
    world.processes[there[job].source] = [(77, 770)]

    def end() -> None:
        del state["pid"], state["ptime"]
        world.processes.clear()
        state["duration"] = TAKES
        if error:
            state.update(error=error, fail_count=state["fail_count"] + 1)
        else:
            state.update(last_sync=began, fail_count=0)

    stage.later(TAKES, end)


def _removed(stage: Stage, job: str) -> None:
    there = jobs(stage)
    if job in there and there[job].removal:
        del there[job]
        _world(stage).cfg = config.text(there)


def _owner(stage: Stage, job: str) -> str:
    vmid = int(job.partition("-")[0])
    return next(node for node, _, number in _world(stage).shared.confs if number == vmid)


def _world(stage: Stage) -> ReplicationWorld:
    assert isinstance(stage.world, ReplicationWorld)
    return stage.world
