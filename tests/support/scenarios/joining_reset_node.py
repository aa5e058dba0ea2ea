"""An in-memory cluster with a former member, and helpers that plan and run its reset to a standalone node."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from pvefleet.cluster.run import RunReport
from pvefleet.engine import planning, runs
from pvefleet.membership.reset import ResetNode
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World
from tests.support.member_stage import MemberStage
from tests.support.stage import Process, Stage

RUN = "20261121-032104-0001"
NODE = "pve03"
RESET = ResetNode(NODE)
_SYSTEMD_RUN = """\
#!/bin/sh
echo "systemd-run separate" >>"$STAGE_ASKED"
"""


@dataclass
class ResetStage(MemberStage):
    """A cluster with a node whose corosync has exited. The other nodes may still have it in their nodelist."""

    fails: bool = False

    def __post_init__(self) -> None:
        """Create the ``systemd-run`` shim, and let a new login succeed on every node."""
        MemberStage.__post_init__(self)
        (self.root / "shims" / "systemd-run").write_text(_SYSTEMD_RUN)
        (self.root / "shims" / "systemd-run").chmod(0o755)
        self.logins = tuple((name, "") for name in self.world.nodes)

    def update_world(self, fallbacks: Collection[str] | None = None) -> None:
        """Update the cluster model. A standalone node has no authkey and no directories of other nodes."""
        MemberStage.update_world(self, fallbacks)
        for node in self.world.nodes.values():
            if node.corosync == "absent":
                node.overrides["authkey"] = (1, "", "sha256sum: /etc/corosync/authkey: No such file or directory")
                node.overrides["cluster-files"] = (0, f"node {node.name}\n", "")


def apply_reset_script(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply the detached reset script, which reports its progress and makes the node standalone after 6 s."""
    assert isinstance(stage, ResetStage)
    if argv[0] != "systemd-run":
        return
    node = stage.world[name]
    node.overrides["detached-tasks"] = (0, "task reset\nunit active\nsaid stopping the cluster services\n", "")

    def finish_task() -> None:
        code = 1 if stage.fails else 0
        node.overrides["detached-tasks"] = (0, f"task reset\nunit inactive\nexit {code}\nsaid no such name\n", "")
        if not stage.fails:
            node.corosync = "absent"
            stage.update_world(())

    stage.call_later(6.0, finish_task)


def make_reset_stage(directory: Path, count: int = 3, *, listed: bool = False, device: bool = False) -> ResetStage:
    """Return a cluster in which pve03 was removed and has booted again.

    With *listed*, the join of pve03 was interrupted instead, so the nodelist still has it.
    """
    world = World(count)
    world.device = QDeviceModel() if device else None
    stage = ResetStage(directory, world, apply_reset_script)
    stage.world[NODE].corosync, stage.world[NODE].pmxcfs = "stopped", "read-only"
    if not listed:
        stage.run_script("pve01", ["/bin/sh", "-s"], f"PATH=/usr/local/sbin:$PATH; pvecm delnode {NODE}")
        stage.advance_time(5.0)
        stage.commands_run.clear()
        for source, path in (("conf-local", stage.own(NODE)), ("conf-cluster", stage.own(NODE))):
            path.write_text(stage.world.generate_conf(3))
            stage.world[NODE].overrides[source] = (0, path.read_text(), "")
    return stage


def plan_reset(process: Process, procedure: ResetNode = RESET) -> planning.Planned:
    return planning.plan(procedure, process.run_context().observe(procedure.reads), ())


def run_reset(process: Process) -> RunReport:
    plan = plan_reset(process)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)
