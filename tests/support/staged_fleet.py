"""Build a Fleet for an in-memory cluster, so that commands use its nodes and its simulated clock."""

from __future__ import annotations

from pathlib import Path

from pvefleet.cli.fleet import Fleet
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.transport.environment import Environment
from tests.support.in_memory.process import StageNode
from tests.support.in_memory.stage import Stage


class StageEnvironment(Environment):
    """An environment that uses the simulated clock of an in-memory cluster.

    Attributes:
        stage: the in-memory cluster.
        set_by: the seconds by which the wall clock is ahead of the monotonic clock.
    """

    stage: Stage
    set_by: float

    def finds_program(self, name: str) -> bool:
        return True

    def clock(self) -> float:
        """Return the wall-clock time."""
        return self.stage.now + self.set_by

    def monotonic(self) -> float:
        """Return the simulated time."""
        return self.stage.now

    def pause(self, seconds: float) -> None:
        """Advance the simulated clock."""
        self.stage.advance_time(seconds)


def fleet_for_stage(stage: Stage, directory: Path) -> Fleet:
    """Return a Fleet for the nodes of *stage*. *directory* is the workstation's state directory."""
    entries = tuple(NodeEntry(name, name, "lab", Endpoint("127.0.0.1", 1)) for name in stage.world.listed)
    environment = StageEnvironment({"PVEFLEET_STATE": str(directory)}, False)
    object.__setattr__(environment, "stage", stage)
    object.__setattr__(environment, "set_by", 0.0)
    process = stage.process("fleet")
    nodes = tuple(StageNode(process, name) for name in stage.world.listed)
    return Fleet(environment, "lab", entries, entries, nodes, Policy(parallel=1))
