"""The guests, volumes and jobs of the in-memory cluster, as the actions and the oracle of the sweep see them."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass
from typing import Any

from lab.pve import guest_config
from lab.pve.guest_config import GuestConfig
from lab.pve.replication import config as replication_config
from lab.pve.replication.config import Job
from tests.support.in_memory.call import Call
from tests.support.in_memory.node import NOW, WorldNode
from tests.support.in_memory.state.pools import DATA, Volume

EMERGENCY_JOB = ["python3", "-ISBc", "SCRIPT", "receive"]
"""This command hands over the job of an emergency shutdown, which forces the node's guests off."""
_TASK_VERBS = ("start", "stop", "shutdown", "reboot", "migrate", "restore", "rollback")


@dataclass(frozen=True)
class Guest:
    """A guest of a cluster model. All properties show the model's present state."""

    world: Any
    node: str
    type: str
    vmid: int

    @property
    def place(self) -> tuple[str, str, int]:
        return self.node, self.type, self.vmid

    @property
    def conf(self) -> GuestConfig:
        return guest_config.parse(self.world.shared.confs[self.place])

    def save(self, conf: GuestConfig) -> None:
        self.world.shared.confs[self.place] = conf.to_text()

    @property
    def statuses(self) -> dict[int, str]:
        """The states of all guests of this type on the guest's node."""
        node = self.world[self.node]
        return node.vms if self.type == "qemu" else node.containers

    @property
    def is_reachable(self) -> bool:
        return is_up(self.world[self.node])

    @property
    def is_running(self) -> bool:
        return self.is_reachable and self.statuses.get(self.vmid) == "running"

    @property
    def sid(self) -> str:
        return f"{'vm' if self.type == 'qemu' else 'ct'}:{self.vmid}"

    @property
    def datasets(self) -> list[str]:
        """The datasets of the guest's disks on local ZFS."""
        names = re.findall(r"local-zfs:([\w-]+)", " ".join(self.conf.options.values()))
        return [f"{DATA}/{name}" for name in names]

    def volumes(self, node: str = "") -> dict[str, Volume]:
        """Return those of :attr:`datasets` that exist on *node*; by default, on the guest's node."""
        volumes = self.world.pools.volumes.get(node or self.node, {})
        return {name: volumes[name] for name in self.datasets if name in volumes}


def is_up(node: WorldNode) -> bool:
    return node.unreachable is None


def guests_of(world: Any) -> dict[int, Guest]:
    """Return the guests that have a configuration, by VMID."""
    places = world.shared.confs
    return {vmid: Guest(world, node, kind, vmid) for node, kind, vmid in sorted(places)}


def jobs_of(world: Any) -> dict[str, Job]:
    return world.replication_jobs


def save_jobs(world: Any, jobs: dict[str, Job]) -> None:
    if jobs != jobs_of(world):
        world.cfg = replication_config.text(jobs)


def effective_target(job: Job, owner: str) -> str:
    """Return the node that *job* overwrites. The scheduler reverses a job whose guest is on its target."""
    return job.source if job.target == owner else job.target


def native_commands(stage: Any, start: int = 0) -> list[tuple[str, list[str]]]:
    """Return the node and the argv of each native command since number *start*."""
    return [(node, shlex.split(line)) for node, line in stage.commands_run[start:]]


def remaining_commands(stage: Any, goal: Any) -> list[tuple[str, list[str]]]:
    """Return the native commands of the undisturbed run on *goal* that have not run on *stage*."""
    already_run = native_commands(stage)
    return [command for command in native_commands(goal) if command not in already_run]


def task_type(guest_type: str, verb: str) -> str:
    """Return the type of the Proxmox VE task that a qm or pct command starts."""
    if guest_type == "lxc":
        return f"vz{verb}"
    return "qmigrate" if verb == "migrate" else f"qm{verb}"


def set_node_clocks(stage: Any) -> None:
    for node in stage.world.nodes.values():
        node.clock = stage.now - NOW


def log_tasks(stage: Any) -> None:
    """Let the qm and pct commands of pvefleet leave the same traces as on real nodes, such as a task history."""
    stage.before(rf"^(qmrestore|(qm|pct) ({'|'.join(_TASK_VERBS)})) ", _log_task)


def _log_task(call: Call) -> None:
    program, verb, vmid = call.argv[:3]
    program, verb = ("qm", "restore") if program == "qmrestore" else (program, verb)
    kind = task_type("qemu" if program == "qm" else "lxc", verb)
    call.world.finished_task(call.name, kind, int(vmid), at=call.stage.now)
    set_node_clocks(call.stage)


def power_on(stage: Any, name: str) -> None:
    """Power on a node that is down. None of its guests starts."""
    stage.power_on(name)
    stage.world[name].is_startall_pending = False
