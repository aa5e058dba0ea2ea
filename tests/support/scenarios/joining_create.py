"""Setup and helpers that tests/membership/test_create.py shares with other tests."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from pvefleet.cluster.preflight_report import Candidate
from pvefleet.cluster.run import RunReport
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.membership.create import CreateCluster
from tests.support.stage import Process, Stage
from tests.support.world import World

RUN = "20261121-032104-0001"
CREATE = CreateCluster(Candidate("pve01", ((0, "10.77.0.1"), (1, "10.78.0.1"))))
_SYSTEMD_RUN = """\
#!/bin/sh
while [ "$1" != pvecm ]; do shift; done
echo "$*" >>"$STAGE_ASKED"
"""


@dataclass
class CreateStage(Stage):
    """Nodes that are in no cluster.

    Attributes:
        fails: does ``pvecm create`` say no?
    """

    fails: bool = False

    def __post_init__(self) -> None:
        """Write what starts the command."""
        Stage.__post_init__(self)
        (self.root / "shims" / "systemd-run").write_text(_SYSTEMD_RUN)
        (self.root / "shims" / "systemd-run").chmod(0o755)


def creates(stage: Stage, name: str, argv: list[str]) -> None:
    """``pvecm create``: corosync runs after some seconds, and /etc/pve takes writes a little later."""
    assert isinstance(stage, CreateStage)
    if argv[:2] != ["pvecm", "create"]:
        return
    node = stage.world[name]

    def task(text: str) -> None:
        node.overrides["detached-tasks"] = (0, f"task create\n{text}", "")

    def begins() -> None:
        stage.world.alone.discard(name)
        node.corosync, node.pmxcfs = "running", "read-only"

    def ends() -> None:
        node.pmxcfs = "running"
        task("unit inactive\nexit 0\nsaid Restart corosync and cluster filesystem\n")

    task("unit active\nsaid Corosync Cluster Engine Authentication key generator.\n")
    if stage.fails:
        stage.later(1.0, lambda: task("unit inactive\nexit 25\nsaid authentication key already exists\n"))
    else:
        stage.later(3.0, begins)
        stage.later(5.0, ends)


def staged(folder: Path, *, members: int = 0) -> CreateStage:
    """Two nodes on their own, the first of them with a guest."""
    world = World(members)
    for number in (1, 2):
        world.newcomer(f"pve{members + number:02d}")
    if not members:
        world["pve01"].vms[100] = "running"
    return CreateStage(folder, world, creates)


def planned(process: Process, *accepts: Accept, procedure: CreateCluster = CREATE) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), accepts)


def start(process: Process) -> RunReport:
    return runs.start(planned(process), process.site(), RUN)
