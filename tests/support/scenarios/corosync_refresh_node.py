"""Setup and helpers that tests/corosync/test_refresh_node.py shares with other tests."""

from __future__ import annotations

from pathlib import Path

from parsers import corosync_conf
from pvefleet.cluster.run import RunReport
from pvefleet.corosync.refresh_node import RefreshNode
from pvefleet.engine import planning, runs
from tests.support.conf_stage import ConfStage
from tests.support.stage import Process, Stage
from tests.support.world import World

RUN = "20261121-032104-0001"
SLEEPER = "pve03"
RESTART = ["systemctl", "restart", "corosync"]


def starts(stage: Stage, name: str, argv: list[str]) -> None:
    """``systemctl restart corosync``: with the cluster's file it is a member 2 s later, and pmxcfs writes 2 s after."""
    assert isinstance(stage, ConfStage)
    if argv != RESTART:
        return
    node, version = stage.world[name], corosync_conf.read(stage.own(name).read_text()).config_version
    node.started += 1
    if version != stage.world["pve01"].config_version:
        return

    def member() -> None:
        node.corosync, node.config_version = "running", version
        stage.world.ring += 4
        stage.mirror(())

    stage.later(2.0, member)
    stage.later(4.0, lambda: setattr(node, "pmxcfs", "running"))


def staged(folder: Path, **options: tuple[str, ...]) -> ConfStage:
    """Two nodes run version 4; the third has version 3 in its file, and its corosync has ended."""
    stage = ConfStage(folder, World(3), starts, **options)
    systemctl = stage.root / "shims" / "systemctl"
    note = '#!/bin/sh\n[ "$1" != restart ] || echo "systemctl $*" >>"$STAGE_ASKED"\n'
    systemctl.write_text(note + systemctl.read_text().partition("\n")[2])
    text = stage.record.read_text().replace("config_version: 3", "config_version: 4")
    for path in (stage.record, stage.own("pve01"), stage.own("pve02")):
        path.write_text(text)
    for name in ("pve01", "pve02"):
        stage.world[name].config_version = 4
    stage.world[SLEEPER].corosync, stage.world[SLEEPER].pmxcfs = "stopped", "read-only"
    stage.mirror()
    return stage


def planned(process: Process) -> planning.Planned:
    procedure = RefreshNode(SLEEPER)
    return planning.plan(procedure, process.site().observe(procedure.reads), ())


def start(process: Process) -> RunReport:
    plan = planned(process)
    assert plan.report.refusals == ()
    return runs.start(plan, process.site(), RUN)


def files(stage: ConfStage) -> list[str]:
    """What stands in the nodes' folders for corosync."""
    return sorted(path.name for path in stage.root.glob("nodes/*/corosync/*"))
