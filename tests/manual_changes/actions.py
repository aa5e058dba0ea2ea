"""What a second person does by hand while a run is stopped.

An action is written for a kind of object, and applies to every such object of the cluster. It changes the cluster
model as the native commands would, including their entries in the task log, and never looks at the run's steps.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any

from lab.pve.ha import section
from tests.manual_changes.model import (
    Guest,
    effective_target,
    guests_of,
    is_up,
    jobs_of,
    power_on,
    remaining_commands,
    save_jobs,
    task_type,
)
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.pools import Volume
from tests.support.native_faults import native_call
from tests.support.task_logs import add_task

HOUR, DAY = 3600, 86400
_TASK_OF_LOCK = {"migrate": "migrate", "rollback": "rollback", "snapshot-delete": "delsnapshot"}


@dataclass
class Ledger:
    """What was written or created after the stop.

    Attributes:
        writes: the node on which each guest has last written.
        guests: the VMIDs of the new guests.
        started: the VMIDs of the guests that were started.
        snapshots: the VMID, the name and the time of each new snapshot.
        jobs: the IDs of the new replication jobs.
        tasks: the lock that a live task holds, by VMID.
    """

    writes: dict[int, str] = field(default_factory=dict)
    guests: set[int] = field(default_factory=set)
    started: set[int] = field(default_factory=set)
    snapshots: set[tuple[int, str, str]] = field(default_factory=set)
    jobs: set[str] = field(default_factory=set)
    tasks: dict[int, str] = field(default_factory=dict)


@dataclass
class Person:
    """A second operator with a root shell on the nodes, who ignores the run's lease.

    Attributes:
        stage: the cluster in which the run has stopped.
        start: the cluster model before the run.
        goal: the cluster after an undisturbed run.
    """

    stage: Any
    start: Any
    goal: Any
    ledger: Ledger = field(default_factory=Ledger)

    def __post_init__(self) -> None:
        self.world = self.stage.world

    @property
    def guests(self) -> list[Guest]:
        """The guests on the nodes that are up."""
        return [guest for guest in guests_of(self.world).values() if guest.is_reachable]

    @contextmanager
    def at_own_risk(self) -> Iterator[None]:
        """Switch the data invariant off, because a loss that the person causes is no fault of the run."""
        accepted, self.stage.may_lose_data = self.stage.may_lose_data, {*self.start.owners, *self.goal.world.owners}
        yield
        self.stage.may_lose_data = accepted

    def wait(self, seconds: float) -> None:
        """Let time pass, in which the running guests write and the scheduler reverses the jobs of moved guests."""
        self.stage.advance_time(seconds)
        for guest in self.guests:
            if guest.is_running:
                self.ledger.writes[guest.vmid] = guest.node
                for volume in guest.volumes().values():
                    volume.written += 2**20
        jobs, owners = jobs_of(self.world), {guest.vmid: guest.node for guest in self.guests}
        for job in jobs.values():
            if job.target == owners.get(job.guest):
                job.options |= {"source": job.target, "target": job.source}
        save_jobs(self.world, jobs)

    def log(self, guest: Guest, verb: str) -> None:
        """Add a task that has just ended to the task log of the guest's node."""
        self.world.finished_task(guest.node, task_type(guest.type, verb), guest.vmid, at=self.stage.now)

    def set_power(self, guest: Guest, *, running: bool) -> None:
        """Start a guest or shut it down. As with qm and pct, the request for an HA resource goes to HA."""
        if guest.is_running == running or not guest.is_reachable:
            return
        if running and ("lock" in guest.conf.options or self._lacks_disks(guest)):
            return
        guest.statuses[guest.vmid] = "running" if running else "stopped"
        self.log(guest, "start" if running else "shutdown")
        self.ledger.started |= {guest.vmid} if running else set()
        if service := self._ha_service(guest):
            state = "started" if running else "stopped"
            self.world.set_ha_options(guest.sid, state=state)
            service |= {"state": state, "running": int(running)}

    def _lacks_disks(self, guest: Guest) -> bool:
        return len(guest.volumes()) < len(guest.datasets)

    def _ha_service(self, guest: Guest) -> dict[str, Any]:
        return self.world.ha.manager.get("service_status", {}).get(guest.sid, {})

    def move_config(self, guest: Guest, target: str) -> Guest:
        """Move the configuration file of a guest that is stopped, or whose node is down."""
        moved, confs = Guest(self.world, target, guest.type, guest.vmid), self.world.shared.confs
        confs[moved.place] = confs.pop(guest.place)
        if guest.is_reachable:
            guest.statuses.pop(guest.vmid, None)
        moved.statuses[guest.vmid] = "stopped"
        if service := self._ha_service(guest):
            service["node"] = target
        return moved

    def migrate(self, guest: Guest, target: str) -> Guest:
        """Migrate a guest with its disks. The source keeps them as a replica if a job replicates to *target*."""
        running, pools, jobs = guest.is_running, self.world.pools.volumes, jobs_of(self.world)
        own_jobs = [job for job in jobs.values() if job.guest == guest.vmid]
        is_replicated = any(effective_target(job, guest.node) == target for job in own_jobs)
        for name, volume in guest.volumes().items():
            if is_replicated:
                volume.written = 0
            else:
                del pools[guest.node][name]
            pools.setdefault(target, {})[name] = deepcopy(volume)
        for job in own_jobs:
            replica = effective_target(job, guest.node)
            job.options |= {"source": target, "target": guest.node if replica == target else replica}
        save_jobs(self.world, jobs)
        self.log(guest, "migrate")
        moved = self.move_config(guest, target)
        if running:
            moved.statuses[guest.vmid] = "running"
            self.log(moved, "start")
        return moved

    def delete_snapshot(self, guest: Guest, name: str) -> None:
        conf = guest.conf
        parent = conf.snapshots.pop(name).get("parent")
        for options in (conf.options, *conf.snapshots.values()):
            if options.get("parent") == name:
                del options["parent"]
                options |= {"parent": parent} if parent else {}
        guest.save(conf)
        for volume in guest.volumes().values():
            volume.snapshots = [snapshot for snapshot in volume.snapshots if snapshot[0] != name]
        self.log(guest, "delsnapshot")

    def take_snapshot(self, guest: Guest, name: str) -> None:
        self.stage.advance_time(5)
        conf, now = guest.conf, int(self.stage.now)
        conf.snapshots[name] = conf.options | {"snaptime": str(now)}
        conf.options["parent"] = name
        guest.save(conf)
        for dataset in guest.volumes():
            self.world.pools.snapshot(dataset.rpartition("/")[2], name, NOW - now, guest.node)
        self.log(guest, "snapshot")
        self.ledger.snapshots.add((guest.vmid, name, str(now)))

    def destroy(self, guest: Guest) -> None:
        """Destroy a guest with ``--purge``, which also removes its HA resource and its replication jobs."""
        self.set_power(guest, running=False)
        if guest.is_reachable:
            self.log(guest, "destroy")
            guest.statuses.pop(guest.vmid, None)
            for name in guest.volumes():
                del self.world.pools.volumes[guest.node][name]
        del self.world.shared.confs[guest.place]
        save_jobs(self.world, {name: job for name, job in jobs_of(self.world).items() if job.guest != guest.vmid})
        if hasattr(self.world, "ha") and guest.sid.replace(":", ": ") + "\n" in self.world.ha.resources:
            self.world.ha.resources = re.sub(rf"(?s)\w+: {guest.vmid}\n.*?\n\n", "", self.world.ha.resources)
            self.world.ha.manager.get("service_status", {}).pop(guest.sid, None)
            if self.world.ha.rules:
                self.world.ha.rules = _rules_without(self.world.ha.rules, guest.sid)

    def copy_settings(self, other: Any) -> None:
        """Give the replication jobs and HA the settings that they have in the cluster model *other*."""
        save_jobs(self.world, jobs_of(other))
        if hasattr(other, "ha"):
            self.world.ha, self.world.armed = deepcopy(other.ha), set(other.armed)


def _rules_without(text: str, sid: str) -> str:
    rules = section.parse(text)
    for rule in rules.values():
        rule.options["resources"] = ",".join(name for name in rule.options["resources"].split(",") if name != sid)
    return section.text({name: rule for name, rule in rules.items() if rule.options["resources"]})


def do_nothing(_person: Person) -> None:
    """Leave the cluster as the run has left it."""


def finish_the_job(person: Person) -> None:
    """Bring the guests, the jobs and HA into the state that an undisturbed run reaches."""
    world, goal = person.world, person.goal.world
    remaining = [argv for _, argv in remaining_commands(person.stage, person.goal)]
    for vmid, wanted in guests_of(goal).items():
        guest = guests_of(world).get(vmid)
        if not is_up(world[wanted.node]):
            continue
        if guest is None:
            guest = Guest(world, *wanted.place)
            guest.save(wanted.conf)
            guest.statuses[vmid] = "stopped"
        elif guest.node != wanted.node:
            guest = (person.migrate if guest.is_reachable else person.move_config)(guest, wanted.node)
        new_snapshots = [name for name in wanted.conf.snapshots if name not in guest.conf.snapshots]
        for argv in remaining:
            if argv[1:3] == ["rollback", str(vmid)] or native_call(argv) == f"qmrestore {vmid}":
                person.set_power(guest, running=False)
                person.log(guest, "rollback" if argv[1] == "rollback" else "restore")
        world.shared.confs[guest.place] = goal.shared.confs[wanted.place]
        for name in new_snapshots:
            person.delete_snapshot(guest, name)
            person.take_snapshot(guest, name)
    if guests_of(goal):
        world.pools = deepcopy(goal.pools)
    for guest in person.guests:
        if (wanted := guests_of(goal).get(guest.vmid)) is not None:
            person.set_power(guest, running=wanted.is_running)
    person.copy_settings(goal)


def reverse_the_steps(person: Person) -> None:
    """Bring the guests, the jobs and HA back into their state before the run, as far as no data is gone."""
    before = guests_of(person.start)
    for guest in person.guests:
        if (original := before.get(guest.vmid)) is None:
            person.destroy(guest)
            continue
        if original.node not in (node.name for node in person.world.nodelist):
            continue
        if guest.node != original.node:
            if not is_up(person.world[original.node]):
                power_on(person.stage, original.node)
            guest = person.migrate(guest, original.node)
        for name in guest.conf.snapshots.keys() - original.conf.snapshots.keys():
            person.delete_snapshot(guest, name)
        conf = guest.conf
        if changed := {
            key: value
            for key, value in original.conf.options.items()
            if key in ("onboot", "ide2") and conf.options.get(key) != value
        }:
            conf.options |= changed
            guest.save(conf)
        person.set_power(guest, running=original.statuses.get(guest.vmid) == "running")
    person.copy_settings(person.start)


def start_guests(person: Person) -> None:
    for guest in person.guests:
        person.set_power(guest, running=True)


def use_guests_for_an_hour(person: Person) -> None:
    """Start the guests, and shut them down again, so that only their disks and the task log show the use."""
    start_guests(person)
    person.wait(HOUR)
    for guest in person.guests:
        person.set_power(guest, running=False)


def migrate_guests(person: Person) -> None:
    """Migrate each guest to the next node that is up."""
    names = [node.name for node in person.world.nodelist if is_up(node) and node.corosync == "running"]
    for guest in person.guests:
        if len(names) > 1 and guest.node in names and "lock" not in guest.conf.options:
            person.migrate(guest, names[(names.index(guest.node) + 1) % len(names)])


def start_guests_from_replicas(person: Person) -> None:
    """Move each configuration to the first node that has a replica, and start the guest there.

    The guest's former node keeps unreplicated data.
    """
    for guest in guests_of(person.world).values():
        others = (node.name for node in person.world.nodelist if is_up(node) and node.name != guest.node)
        if target := next((name for name in others if guest.volumes(name)), ""):
            person.set_power(guest, running=False)
            for volume in guest.volumes().values():
                volume.written += 2**20
            person.set_power(person.move_config(guest, target), running=True)


def fail_over_and_protect(person: Person) -> None:
    """Start the guests from their replicas, and keep the jobs and HA from overwriting the data on the former nodes."""
    before = guests_of(person.world)
    start_guests_from_replicas(person)
    jobs = jobs_of(person.world)
    for guest in person.guests:
        if guest.node == before[guest.vmid].node:
            continue
        for job in jobs.values():
            job.options |= {"disable": "1"} if job.guest == guest.vmid else {}
        if guest.sid in section.parse(person.world.ha.resources):
            person.world.set_ha_options(guest.sid, failback="0")
    save_jobs(person.world, jobs)


def rename_disks(person: Person) -> None:
    """Move each disk to a new volume on the guest's node. The replicas keep the old name and become stale."""
    for guest in person.guests:
        volumes, confs = person.world.pools.volumes.get(guest.node, {}), person.world.shared.confs
        for dataset, volume in guest.volumes().items():
            if "-disk-" in dataset and "lock" not in guest.conf.options:
                old, new = dataset.rpartition("/")[2], dataset.replace("-disk-", "-disk-1")
                volume.snapshots = [entry for entry in volume.snapshots if not entry[0].startswith("__replicate_")]
                volumes[new] = volumes.pop(dataset)
                confs[guest.place] = re.sub(rf"{old}\b", new.rpartition("/")[2], confs[guest.place])


def fail_over_and_rename_disks(person: Person) -> None:
    """Leave unreplicated data in volumes that the guests no longer refer to, as a restore on another node does."""
    fail_over_and_protect(person)
    rename_disks(person)


def start_tasks(person: Person) -> None:
    """Start a task that locks each guest. If the guest had a lock before the run, the task takes the same lock."""
    before = guests_of(person.start)
    for guest in person.guests:
        conf = guest.conf
        lock = before[guest.vmid].conf.options.get("lock", "backup") if guest.vmid in before else "backup"
        conf.options["lock"] = person.ledger.tasks[guest.vmid] = lock
        guest.save(conf)
        kind = task_type(guest.type, _TASK_OF_LOCK[lock]) if lock in _TASK_OF_LOCK else "vzdump"
        person.world.task(guest.node, kind, guest.vmid)
        add_task(person.world[guest.node], kind, guest.vmid, None)


def recreate_guests(person: Person) -> None:
    """Replace each guest by a new one with the same VMID, settings, snapshot names, lock and power state.

    If the guest's node is down, or the VMID is free, the new guest appears where the run would put the old one.
    """
    world, present, planned = person.world, guests_of(person.world), guests_of(person.goal.world)
    for vmid, old in (planned | present).items():
        node = old.node if vmid in present and old.is_reachable else planned.get(vmid, old).node
        if not is_up(world[node]) or node in world.standalone_nodes:
            continue
        conf, running = old.conf, vmid in present and old.is_running
        if vmid in present:
            person.destroy(old)
        names = sorted(conf.snapshots, key=lambda name: conf.snapshots[name]["snaptime"])
        lock = conf.options.pop("lock", "")
        conf.snapshots.clear()
        conf.options.pop("parent", None)
        conf.options |= _new_identity(old.type, vmid, conf.options, int(person.stage.now))
        guest = Guest(world, node, old.type, vmid)
        guest.save(conf)
        guest.statuses[vmid] = "stopped"
        world.pools.volumes.setdefault(node, {}).update({name: Volume() for name in guest.datasets})
        person.log(guest, "create")
        person.ledger.guests.add(vmid)
        person.ledger.writes[vmid] = node
        for name in names:
            person.take_snapshot(guest, name)
        person.set_power(guest, running=running)
        if lock:
            conf = guest.conf
            conf.options["lock"] = lock
            guest.save(conf)


def _new_identity(kind: str, vmid: int, options: dict[str, str], now: int) -> dict[str, str]:
    address = f"BC:24:11:EE:EE:{vmid % 100:02d}"
    default = "virtio={},bridge=vmbr0" if kind == "qemu" else "name=eth0,bridge=vmbr0,hwaddr={}"
    network = {"net0": re.sub(r"(\w\w:){5}\w\w", address, options.get("net0", default.format(address)))}
    if kind == "lxc":
        return network
    return network | {
        "smbios1": f"uuid=eeeeeeee-0000-0000-0000-{vmid:012d}",
        "meta": f"creation-qemu=10.0.2,ctime={now}",
    }


def recreate_snapshots(person: Person) -> None:
    """Take a new snapshot under every name that a guest had before the run, or has after an undisturbed run."""
    for guest in person.guests:
        versions = [guests_of(world).get(guest.vmid) for world in (person.start, person.goal.world)]
        for name in dict.fromkeys(name for version in versions if version for name in version.conf.snapshots):
            if name in guest.conf.snapshots:
                person.delete_snapshot(guest, name)
            person.take_snapshot(guest, name)


def enable_jobs(person: Person) -> None:
    jobs = jobs_of(person.world)
    for job in jobs.values():
        job.options.pop("disable", None)
    save_jobs(person.world, jobs)


def retarget_jobs(person: Person) -> None:
    """Re-create each job under its ID with another target. The replica of a disabled job is then written to."""
    jobs = {name: job for world in (person.start, person.world) for name, job in jobs_of(world).items()}
    guests = {guest.vmid: guest for guest in person.guests}
    changed = jobs_of(person.world)
    for job in jobs.values():
        if (guest := guests.get(job.guest)) is None:
            continue
        taken = {
            guest.node,
            *(effective_target(other, guest.node) for other in jobs.values() if other.guest == job.guest),
        }
        target = next((name for name, node in person.world.nodes.items() if is_up(node) and name not in taken), "")
        if target:
            job.options |= {"source": guest.node, "target": target}
            job.options.pop("remove_job", None)
            changed[job.id] = job
            person.ledger.jobs.add(job.id)
            for name, volume in guest.volumes().items():
                now = int(person.stage.now)
                volume.snapshots.append((f"__replicate_{job.id}_{now}__", now + job.guest, NOW - now))
                replica = person.world.pools.volumes.setdefault(target, {})[name] = deepcopy(volume)
                replica.written = 2**20 if job.is_disabled else 0
    save_jobs(person.world, changed)


Action = Callable[[Person], None]
ACTIONS: tuple[Action, ...] = (
    do_nothing,
    finish_the_job,
    reverse_the_steps,
    start_guests,
    use_guests_for_an_hour,
    migrate_guests,
    start_guests_from_replicas,
    fail_over_and_protect,
    rename_disks,
    fail_over_and_rename_disks,
    start_tasks,
    recreate_guests,
    recreate_snapshots,
    enable_jobs,
    retarget_jobs,
)
