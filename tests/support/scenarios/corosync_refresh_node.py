"""An in-memory cluster in which one node has an outdated corosync.conf, and helpers that refresh that node."""

from __future__ import annotations

from pathlib import Path

from parsers import corosync_conf
from pvefleet.cluster.run import RunReport
from pvefleet.corosync.refresh_node import RefreshNode
from pvefleet.engine import planning, runs
from tests.support.conf_stage import ConfStage
from tests.support.in_memory.world import World
from tests.support.stage import Process, Stage

RUN = "20261121-032104-0001"
OUTDATED_NODE = "pve03"
RESTART = ["systemctl", "restart", "corosync"]


def apply_restart(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply ``systemctl restart corosync``. With the current file, the node joins after 2 s and can write after 4 s."""
    assert isinstance(stage, ConfStage)
    if argv != RESTART:
        return
    node, version = stage.world[name], corosync_conf.read(stage.own(name).read_text()).config_version
    node.started += 1
    if version != stage.world["pve01"].config_version:
        return

    def join_membership() -> None:
        node.corosync, node.config_version = "running", version
        stage.world.ring += 4
        stage.update_world(())

    stage.call_later(2.0, join_membership)
    stage.call_later(4.0, lambda: setattr(node, "pmxcfs", "running"))


def stage_with_outdated_node(directory: Path, **options: tuple[str, ...]) -> ConfStage:
    """Return a cluster that runs config_version 4. pve03 has version 3 in its file, and its corosync has exited."""
    stage = ConfStage(directory, World(3), apply_restart, **options)
    systemctl = stage.root / "shims" / "systemctl"
    record_restart = '#!/bin/sh\n[ "$1" != restart ] || echo "systemctl $*" >>"$STAGE_ASKED"\n'
    systemctl.write_text(record_restart + systemctl.read_text().partition("\n")[2])
    text = stage.record.read_text().replace("config_version: 3", "config_version: 4")
    for path in (stage.record, stage.own("pve01"), stage.own("pve02")):
        path.write_text(text)
    for name in ("pve01", "pve02"):
        stage.world[name].config_version = 4
    stage.world[OUTDATED_NODE].corosync, stage.world[OUTDATED_NODE].pmxcfs = "stopped", "read-only"
    stage.update_world()
    return stage


def plan_refresh(process: Process) -> planning.Planned:
    procedure = RefreshNode(OUTDATED_NODE)
    return planning.plan(procedure, process.run_context().observe(procedure.reads), ())


def run_refresh(process: Process) -> RunReport:
    plan = plan_refresh(process)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


def corosync_files(stage: ConfStage) -> list[str]:
    """Return the names of the files in the corosync directories of all nodes."""
    return sorted(path.name for path in stage.root.glob("nodes/*/corosync/*"))
