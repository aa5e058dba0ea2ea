"""An in-memory cluster with a replication job."""

from __future__ import annotations

from pathlib import Path

from tests.support.in_memory.programs import replication
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World, make_storage_world


def make_replication_stage(directory: Path, world: World | None = None) -> Stage:
    """Return an in-memory cluster. By default, VM 100 on pve01 has a healthy replication job to pve02."""
    if world is None:
        world = make_storage_world(3)
        world.job("100-0", "pve02")
        world.add_replicas(100, "pve01", "pve02")
    return Stage(directory, world)


def start_replication(stage: Stage, job_id: str) -> None:
    """Start a run of a job, as the scheduler does."""
    job = stage.world.replication_jobs[job_id]
    stage.spawn(job.source, replication.run_jobs(stage, [job_id]))


def job_options(stage: Stage, job: str) -> dict[str, str]:
    """Return the options of one job in replication.cfg."""
    return stage.world.replication_jobs[job].options
