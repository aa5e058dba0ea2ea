"""An in-memory cluster whose node pve02 is down, and helpers that plan, run and resume its failover."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.failover.decide import FailoverOptions
from pvefleet.features.failover.procedure import Failover
from tests.support import interrupted_runs
from tests.support.failover_stage import stage_with_dead_node
from tests.support.failover_world import make_failover_world
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
FAILOVER = Failover(FailoverOptions("pve02"), (("pve02", "its cord is pulled"),))


def make_failover_stage(directory: Path) -> Stage:
    """Return a cluster in which pve02 is down and has three guests.

    The last replication of VM 100 was interrupted between its two disks. VM 101 has two replicas, and VM 102 has none.
    """
    world = make_failover_world()
    world.guest(100, {"pve03": 120}, disks=2)
    world.replicated(100, 0, 10, "pve03")
    world.guest(101, {"pve03": 60, "pve01": 400}, "onboot: 1\nstartup: order=1\n")
    world.guest(102, {})
    return stage_with_dead_node(directory, world)


def plan_failover(process: Process, procedure: Failover = FAILOVER, *accepts: Accept) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context(), accepts), accepts)


def run_failover(process: Process, procedure: Failover = FAILOVER, *accepts: Accept) -> RunReport:
    return runs.start(plan_failover(process, procedure, *accepts), process.run_context(), RUN)


def resume_failover(
    process: Process, how: Callable[..., RunReport] = runs.resume, *, sweep: str = "resumed"
) -> RunReport | None:
    return interrupted_runs.resume_open_run(process, Failover, how, sweep=sweep)


def disabled_jobs(stage: Stage) -> set[str]:
    return {job.split("\n")[0] for job in (stage.world.cfg or "").split("local: ") if "\tdisable" in job}


def step_reasons(report: RunReport) -> str:
    return "; ".join(step.why for step in report.steps if step.why)


ORIGINAL_PLACEMENT = dict.fromkeys((100, 101, 102), "pve02")


def assert_resume_completes_failover(stage: Stage, kill_point: int) -> None:
    report = resume_failover(stage.process("two"))
    if report is None and stage.world.owners == ORIGINAL_PLACEMENT:
        assert disabled_jobs(stage) == set(), "the run was killed before it started, so no job may be disabled"
        return
    assert report is None or report.state is RunState.DONE, (kill_point, report.steps)
    assert stage.world.running_on == {100: "pve03", 101: "pve03"}, kill_point
    assert disabled_jobs(stage) == {"100-0", "101-0"}, kill_point
