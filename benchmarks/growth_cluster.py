"""An in-memory cluster with any number of guests, on which complete command lines run and print their output."""

from __future__ import annotations

import io
import re
import shlex
import sys
from collections.abc import Callable
from contextlib import ExitStack, redirect_stderr, redirect_stdout
from dataclasses import replace
from functools import cache
from pathlib import Path
from unittest.mock import Mock, patch

from invoke import Config, Exit

from fabfile import ns
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.context import FleetContext
from pvefleet.core.inventory import SnapshotPolicy
from pvefleet.features.cluster_power.emergency import hand_over_command
from tests.support.drain_stage import make_empty_world, with_storages
from tests.support.failover_stage import make_proof
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.backups import BackupStorage
from tests.support.in_memory.world import World
from tests.support.staged_fleet import fleet_for_stage

_FIRST_VMID = 10_000
_DAY = 86_400
_KINDS = ("replicated", "ha", "replicated", "ha", "replicated", "ha", "stopped", "stopped", "container", "faulty")
"""The tags of ten consecutive guests."""
_CACHED_FUNCTION = type(cache(len))
LOST_NODE = "pve02"


def mixed_world(nodes: int, guests: int) -> World:
    """Return a cluster with guests of all :data:`_KINDS`. One in five is on pve02, and one in ten has findings.

    pve02 has exactly ten times the guests in a cluster of ten times the size, if *guests* is a multiple of 50.
    """
    world = with_storages(make_empty_world(nodes))
    world.backup_storages["pbs"], world.backup_jobs["nightly"] = BackupStorage(), "all 1;storage pbs"
    world.storage_cfg += "pbs: pbs\n\tdatastore main\n\tserver 192.0.2.9\n\tcontent backup\n\n"
    world.pools.free = dict.fromkeys(world.nodes, 2**50)
    rows = "".join(
        f"{storage} active {2**41} 1 {2**41 - 1} 1%\n" for storage in ("local dir", "local-zfs zfspool", "nas nfs")
    )
    world.override("room-storages", (0, f"Name Type Status Total Used Available %\n{rows}", ""))
    others = [name for name in world.nodes if name != LOST_NODE]
    for number in range(guests):
        group, position = divmod(number, len(_KINDS))
        owner = others[group % len(others)] if group % 5 else LOST_NODE
        target = others[(group + 1) % len(others)] if group % 5 else "pve03"
        _add_guest(world, _FIRST_VMID + number, _KINDS[position], owner, target)
        if position == 3:
            pair = f"vm:{_FIRST_VMID + number - 2},vm:{_FIRST_VMID + number}"
            world.resource_affinity(f"pair{group}", "positive", pair)
    world.node_affinity("first", f"vm:{_FIRST_VMID + 5}", ",".join(world.nodes))
    return world


def _add_guest(world: World, vmid: int, kind: str, owner: str, target: str) -> None:
    disks = {"ha": f"scsi0: nas:{vmid}/vm-{vmid}-disk-0.qcow2", "container": f"rootfs: local-zfs:subvol-{vmid}-disk-0"}
    disk = disks.get(kind, f"scsi0: local-zfs:vm-{vmid}-disk-0")
    options = f"memory: 1\nonboot: 1\n{disk},size=4G\ntags: {kind}\n"
    lock = "lock: backup\n" if kind == "faulty" else ""
    text = f"{lock}{options}parent: daily1\n\n[daily1]\n{options}parent: daily2\nsnaptime: {int(NOW) - _DAY}\n"
    text += f"\n[daily2]\n{options}snaptime: {int(NOW) - 2 * _DAY}\n"
    add = world.ct if kind == "container" else world.vm
    add(vmid, owner, text, status="stopped" if kind == "stopped" else "running")
    world.backup(vmid, f"{'hostname: ct' if kind == 'container' else 'name: vm'}{vmid}\n{options}")
    if kind == "ha":
        world.add(f"vm:{vmid}", owner, exists=False)
        return
    is_replicated = kind in ("replicated", "faulty")
    holders = (owner, target) if is_replicated else (owner,)
    for days in (2, 1):
        world.pools.snapshot(disk.rpartition(":")[2], f"daily{days}", days * _DAY, *holders)
    if is_replicated:
        failure = {"fails": 3, "tried": 60, "error": "out of space"} if kind == "faulty" else {}
        world.job(f"{vmid}-0", target, on=owner, synced=700, log="end replication job\n", **failure)
        world.add_replicas(vmid, owner, target, age=700)


def unchanged(_world: World) -> None:
    """Leave the cluster as it is."""


def lose_node(world: World) -> None:
    """Let pve02 fail ten minutes ago."""
    world.changed_at = int(NOW) - 600
    world.die(LOST_NODE, seconds=600)


def fail_over(world: World) -> None:
    """Move the replicated guests of pve02 to their replicas, and leave unreplicated data on pve02."""
    for (owner, kind, vmid), text in list(world.shared.confs.items()):
        if owner == LOST_NODE and "tags: replicated" in text:
            world.shared.confs["pve03", kind, vmid] = world.shared.confs.pop((owner, kind, vmid))
            world["pve03"].vms[vmid] = world[owner].vms.pop(vmid)
            world.pools.volume(owner, f"vm-{vmid}-disk-0", written=2**20)
            world.cfg = world.cfg.replace(f"local: {vmid}-0\n", f"local: {vmid}-0\n\tdisable\n")


def pause_guests(world: World) -> None:
    """Pause one VM in ten, and let HA ignore its resources."""
    world.ha.resources = world.ha.resources.replace("state started", "state ignored")
    world.ha.manager["service_status"].clear()
    world.qemu_states = {vmid: "paused" for vmid in world.owners if vmid % len(_KINDS) == 0}


def use_groups(world: World) -> None:
    """Make the cluster run Proxmox VE 8, which has HA groups instead of rules."""
    world.ha.rules = None
    world.group("web", "pve01,pve02,pve03")
    for node in world.nodes.values():
        node.version = "8.4.1"


class GrowthCluster:
    """A :func:`mixed_world` that never changes. Its nodes generate each answer only once."""

    def __init__(self, directory: Path, nodes: int, guests: int, situation: Callable[[World], None]) -> None:
        world = mixed_world(nodes, guests)
        situation(world)
        world.answer = cache(world.answer)
        fleet = fleet_for_stage(Stage(directory, world), directory / "state")
        policy = replace(fleet.policy, snapshots=(SnapshotPolicy("daily", keep_last=1),))
        self._fleet, self._jobs_file = replace(fleet, policy=policy), directory / "jobs.toml"
        self._jobs_file.write_text('[[copies]]\nguests = "@tag-stopped"\nnodes = ["pve01", "pve03"]\n')

    def run(self, line: str) -> tuple[int, str]:
        """Run a command line, in which JOBS stands for a jobs file. Return its exit code and its output."""
        tokens = [str(self._jobs_file) if token == "JOBS" else token for token in shlex.split(line)]
        commands, output = ChildCommands(ns), io.StringIO()
        task, arguments = ns[tokens[0]], dict(commands.parse(tokens))
        fleet = replace(self._fleet, is_for_report=task.records)
        if task.takes_node_argument and (node := arguments.get("node")):
            fleet = replace(fleet, targets=tuple(entry for entry in fleet.entries if entry.name == node), named=True)
        with (
            redirect_stdout(output),
            redirect_stderr(output),
            patch.object(sys, "argv", ["fab", *tokens]),
            patch.object(hand_over_command, "start_in_background", _run_in_foreground),
            _evidence(),
        ):
            try:
                code = int(task(FleetContext(Config(lazy=True), fleet, commands), **arguments))
            except Exit as error:
                code = error.code
        return code, output.getvalue()


def _run_in_foreground(poll: Callable[[], object]) -> Callable[[], object]:
    """Finish *poll* first. A timeout on the simulated clock would expire before a real thread has read its node."""
    result = poll()
    return lambda: result


def _evidence() -> ExitStack:
    """Replace the probes for signs of life, which need a network, with proof that each unreachable node is off."""
    patches, monitor = ExitStack(), Mock(**{"return_value.seconds_until_ready.return_value": 0.0})
    for module in ("pvefleet.cli.change", "pvefleet.features.failover.command"):
        patches.enter_context(patch(f"{module}.LivenessMonitor", monitor))

    def proofs(_fleet, facts, *_others):
        return tuple(make_proof(node.name) for node in facts.nodes if node.error)

    patches.enter_context(patch("pvefleet.cli.polling._proofs", proofs))
    return patches


def forget_cached_results() -> None:
    """Empty the caches of limited size. Only the results of a small cluster would fit into them."""
    re.purge()
    for name, module in list(sys.modules.items()):
        for value in vars(module).values() if name.startswith(("pvefleet.", "parsers.", "rich.")) else ():
            if isinstance(value, _CACHED_FUNCTION) and value.cache_info().maxsize:
                value.cache_clear()
