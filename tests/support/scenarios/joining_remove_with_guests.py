"""An in-memory cluster from which a node with guests is drained and removed."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from pvefleet.membership.remove import RemoveNode
from tests.support.drain_stage import DrainStage, apply_drain_command, make_drain_world
from tests.support.replication_stage import add_replicas
from tests.support.scenarios.joining_remove_node import make_bmc_proof
from tests.support.stage import Stage

DRAIN_AND_REMOVE = RemoveNode(("pve02",), provable=True, drain=True)


def apply_removal_command(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply the power-off and ``pvecm delnode``. All other commands have the same effects as in a drain."""
    assert isinstance(stage, DrainStage)
    if argv[0] == "systemd-run":
        stage.call_later(4.0, partial(power_off_node, stage, name))
    elif argv[:2] == ["pvecm", "delnode"]:
        stage.world.standalone_nodes.add(argv[2])
    else:
        apply_drain_command(stage, name, argv)


def power_off_node(stage: DrainStage, node: str) -> None:
    stage.running_at_shutdown += [(node, vmid) for vmid in (*stage.world[node].vms, *stage.world[node].containers)]
    (stage.root / "nodes" / node / "pvefleet" / "lease").unlink()
    stage.world.kill(node)
    stage.proofs = (*stage.proofs, make_bmc_proof(node))


def make_drain_and_remove_stage(directory: Path) -> DrainStage:
    """Return four nodes with the default guests, and with VM 105 on pve02, which is replicated to pve03."""
    world = make_drain_world(4)
    world.vm(105, "pve02", "memory: 512\nscsi0: local-zfs:vm-105-disk-0,size=4G\n", status="running")
    world.job("105-0", "pve03", on="pve02", exists=False)
    add_replicas(world, 105, "pve02", "pve03")
    stage = DrainStage(directory, world, apply_removal_command)
    (stage.root / "shims" / "pvecm").write_text('#!/bin/sh\necho "pvecm $*" >>"$STAGE_ASKED"\n')
    (stage.root / "shims" / "pvecm").chmod(0o755)
    return stage
