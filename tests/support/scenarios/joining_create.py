"""Standalone in-memory nodes, and helpers that plan and run the creation of a cluster."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from pvefleet.cluster.preflight_report import Candidate
from pvefleet.cluster.run import RunReport
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.membership.create import CreateCluster
from tests.support.in_memory.world import World
from tests.support.stage import Process, Stage

RUN = "20261121-032104-0001"
CREATE = CreateCluster(Candidate("pve01", ((0, "10.77.0.1"), (1, "10.78.0.1"))))
_SYSTEMD_RUN = """\
#!/bin/sh
while [ "$1" != pvecm ]; do shift; done
echo "$*" >>"$STAGE_ASKED"
"""


@dataclass
class CreateStage(Stage):
    """Nodes that belong to no cluster.

    Attributes:
        fails: whether ``pvecm create`` fails.
    """

    fails: bool = False

    def __post_init__(self) -> None:
        """Create the ``systemd-run`` shim."""
        Stage.__post_init__(self)
        (self.root / "shims" / "systemd-run").write_text(_SYSTEMD_RUN)
        (self.root / "shims" / "systemd-run").chmod(0o755)


def apply_pvecm_create(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply ``pvecm create``: corosync starts after 3 s, and /etc/pve is writable after 5 s."""
    assert isinstance(stage, CreateStage)
    if argv[:2] != ["pvecm", "create"]:
        return
    node = stage.world[name]

    def set_task_status(text: str) -> None:
        node.overrides["detached-tasks"] = (0, f"task create\n{text}", "")

    def start_corosync() -> None:
        stage.world.standalone_nodes.discard(name)
        node.corosync, node.pmxcfs = "running", "read-only"

    def finish_task() -> None:
        node.pmxcfs = "running"
        set_task_status("unit inactive\nexit 0\nsaid Restart corosync and cluster filesystem\n")

    set_task_status("unit active\nsaid Corosync Cluster Engine Authentication key generator.\n")
    if stage.fails:
        stage.call_later(
            1.0, lambda: set_task_status("unit inactive\nexit 25\nsaid authentication key already exists\n")
        )
    else:
        stage.call_later(3.0, start_corosync)
        stage.call_later(5.0, finish_task)


def stage_with_standalone_nodes(directory: Path, *, members: int = 0) -> CreateStage:
    """Return two standalone nodes, next to a cluster of *members* nodes. Without a cluster, pve01 has a guest."""
    world = World(members)
    for number in (1, 2):
        world.add_standalone_node(f"pve{members + number:02d}")
    if not members:
        world.vm(100, "pve01", status="running")
    return CreateStage(directory, world, apply_pvecm_create)


def plan_cluster_creation(process: Process, *accepts: Accept, procedure: CreateCluster = CREATE) -> planning.Planned:
    return planning.plan(procedure, process.run_context().observe(procedure.reads), accepts)


def run_cluster_creation(process: Process) -> RunReport:
    return runs.start(plan_cluster_creation(process), process.run_context(), RUN)
