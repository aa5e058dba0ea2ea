"""``pvesr``, the replication scheduler, and the transfer of a guest's volumes to another node."""

from __future__ import annotations

import re
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from itertools import chain, count
from typing import TYPE_CHECKING, Any

from lab.pve import arguments
from lab.pve.cfs import CommandError
from lab.pve.replication import state
from lab.pve.replication.config import Job
from tests.support.in_memory import invariants
from tests.support.in_memory.call import Call, Work
from tests.support.in_memory.node import SCHEDULER, SSH
from tests.support.in_memory.programs.locks import require_cfs_lock
from tests.support.in_memory.state.pools import DATA
from tests.support.in_memory.world import World

if TYPE_CHECKING:
    from tests.support.in_memory.stage import Stage

SCHEDULER_SECONDS = 60.0
"""The time between two passes of the scheduler."""
_VOLUME_NAME = re.compile(r"[:/]((?:vm|base|subvol|basevol)-\d+-[\w-]+)")
"""A job also replicates the unused volumes, and the volumes that only a snapshot refers to."""


def pvesr(call: Call) -> str | None:
    world, jobs = call.world, call.world.replication_jobs
    (verb, job_id, *operands), options = arguments.split(call.argv[1:])
    if verb != "schedule-now":
        require_cfs_lock(call.stage, call.name, "file-replication_cfg")
    if verb == "create-local-job":
        if job_id in jobs:
            raise CommandError(f"replication job '{job_id}' already exists")
        jobs[job_id] = Job(job_id, {"target": operands[0], "source": world.owner(int(job_id.partition("-")[0]))})
    if job_id not in jobs:
        raise CommandError(f"no such job '{job_id}'", 2)
    job = jobs[job_id]
    match verb:
        case "schedule-now":
            # On another node, and while a job of the guest holds the lock, the command exits with 0 and does nothing.
            if world.owner(job.guest) == call.name and not _is_replicating(world, call.name, job.guest):
                job_state(world, call.name, job).update(last_try=0, last_iteration=0)
        case "enable" | "disable":
            job.options["disable"] = str(int(verb == "disable"))
            call.world.cfg_changed_at = int(call.stage.now)
        case "update" | "create-local-job":
            for key in options.pop("delete", "").split(","):
                job.options.pop(key, None)
            job.options |= options
        case "delete" if "force" in options:
            del jobs[job_id]
        case "delete":
            job.options["remove_job"] = "local" if "keep" in options else "full"
        case _:
            return None
    if job.options.get("disable") == "0":
        del job.options["disable"]
    world.replication_jobs = jobs
    return ""


def job_state(world: World, name: str, job: Job) -> dict[str, Any]:
    """Return the entry of a job in the node's state file, and create the entry if necessary."""
    entries = world.states.setdefault(name, {}).setdefault(str(job.guest), {})
    return entries.setdefault(state.key(job), state.entry({}, job))


def _is_replicating(world: World, name: str, vmid: int) -> bool:
    pids = {pid for pid, _ in world.processes.get(name, ())}
    return any(entry.get("pid") in pids for entry in world.states.get(name, {}).get(str(vmid), {}).values())


def wait_for_migration_lock(world: World, name: str, vmid: int, seconds: int) -> Work:
    """Wait up to *seconds* for a running job of the guest, which holds the guest's migration lock."""
    for _ in range(seconds):
        if _is_replicating(world, name, vmid):
            yield 1.0
    if _is_replicating(world, name, vmid):
        raise CommandError(f"can't lock file '/var/lock/pve-manager/pve-migrate-{vmid}' - got timeout")
    return ""


def _is_migrating(world: World, name: str, vmid: int) -> bool:
    return any(f"migrate:{vmid}:" in task for task in world.tasks.get(name, ()))


def run_scheduler(stage: Stage) -> None:
    """Make one pass of pvescheduler on every node that can."""
    world = stage.world
    for name in world.nodes if world.cfg else ():
        if not (world.is_active(name, SCHEDULER) and world.is_writable(name)):
            continue
        jobs = [
            job
            for job in adopt_jobs(world, name)
            if _is_due(stage, name, job) and not _is_migrating(world, name, job.guest)
        ]
        for vmid in sorted({job.guest for job in jobs if not _is_replicating(world, name, job.guest)}):
            stage.spawn(name, run_jobs(stage, [job.id for job in jobs if job.guest == vmid]))


def _is_due(stage: Stage, name: str, job: Job) -> bool:
    entry = state.entry(stage.world.states.get(name, {}), job)
    if job.is_disabled or not (stage.is_live or job.removal or not entry["last_try"]):
        return False
    online = {member.name for member in stage.world.members(name) if member.pmxcfs != "stopped"}
    with suppress(CommandError):
        return 0 < state.next_sync(job, entry, online) <= stage.now
    return False


def adopt_jobs(world: World, name: str) -> list[Job]:
    """Return the jobs of the node's guests. The job of a guest that has arrived gets the node as its source."""
    jobs, owners = world.replication_jobs, world.owners
    own = [job for job in jobs.values() if owners.get(job.guest) == name]
    for job in own:
        if job.source != name:
            job.options |= {"target": job.source if job.target == name and job.source else job.target, "source": name}
    world.replication_jobs = jobs
    for vmid in [vmid for vmid in world.states.get(name, ()) if owners.get(int(vmid), name) != name]:
        del world.states[name][vmid]
    return [job for job in own if job.target != name]


def run_jobs(stage: Stage, job_ids: list[str]) -> Work:
    """Run the jobs of one guest, one after another."""
    for job_id in job_ids:
        if (job := stage.world.replication_jobs.get(job_id)) and not job.is_disabled:
            with suppress(CommandError):
                yield from run_job(stage, job, 0 if job.removal else stage.seconds["replication"])
    return ""


def run_job(stage: Stage, job: Job, seconds: float = 0.0) -> Work:
    """Run a job on the guest's owner, and record the result. Raise CommandError if the run fails."""
    yield from wait_for_migration_lock(stage.world, stage.world.owner(job.guest), job.guest, 2)
    world, started_at = stage.world, int(stage.now)
    source, process = world.owner(job.guest), (7000 + job.guest, 770)
    entry = job_state(world, source, job)
    entry |= {"last_try": started_at, "last_iteration": started_at, "last_node": source}
    entry |= {"pid": process[0], "ptime": str(process[1]), "storeid_list": ["local-zfs"]}
    world.processes.setdefault(source, []).append(process)
    try:
        if seconds:
            yield seconds
    finally:
        world.processes[source] = [other for other in world.processes.get(source, ()) if other != process]
    del entry["pid"], entry["ptime"]
    entry["duration"] = seconds or 1.0
    try:
        _send(stage, job, source, started_at)
    except CommandError as error:
        entry |= {"fail_count": entry["fail_count"] + 1, "error": str(error)}
        _log(world, source, job, f"end replication job with error: {error}")
        raise
    entry |= {"fail_count": 0, "last_sync": started_at}
    entry.pop("error", None)
    _log(world, source, job, "end replication job")
    return ""


def _log(world: World, source: str, job: Job, last_line: str) -> None:
    lines = (f"2026-11-18 12:00:01 {job.id}: {line}\n" for line in ("start replication job", *last_line.splitlines()))
    world.logs.setdefault(source, {})[job.id] = "".join(lines)


def _send(stage: Stage, job: Job, source: str, started_at: int) -> None:
    world, target = stage.world, job.target
    if error := world.obstacles.get(("replication", job.guest)):
        raise CommandError(error)
    if job.removal != "local" and not _can_log_in(world, source, target):
        raise CommandError(f"command '/usr/bin/ssh root@{world.addresses(target)[0]}' failed: exit code 255")
    disks, replicas = world.disks(job.guest, source), world.disks(job.guest, target)
    prefix = f"__replicate_{job.id}_"
    if job.removal:
        if job.removal == "full":
            _delete_stale_volumes(stage, job, wanted=())
        for disk in disks.values():
            disk.snapshots = [snapshot for snapshot in disk.snapshots if not snapshot[0].startswith(prefix)]
        world.replication_jobs = {key: other for key, other in world.replication_jobs.items() if key != job.id}
        return
    _delete_stale_volumes(stage, job, wanted=_VOLUME_NAME.findall(world.shared.confs[world.place(job.guest)]))
    for dataset in world.datasets(job.guest):
        if dataset not in disks:
            raise CommandError(f"zfs error: cannot open '{dataset}': dataset does not exist")
        if dataset in replicas and not set(disks[dataset].snapshots) & set(replicas[dataset].snapshots):
            raise CommandError(f"No common base snapshot on volume(s) local-zfs:{dataset.rpartition('/')[2]}")
    if any(replicas[dataset].is_held for dataset in disks if dataset in replicas):
        raise CommandError("cannot receive incremental stream: dataset is busy")
    if target in world.pools.full:
        raise CommandError("cannot receive incremental stream: out of space")
    for dataset, disk in disks.items():
        if dataset in replicas:
            invariants.check_loss(stage, target, dataset, is_replaced=True)
        disk.snapshots = [snapshot for snapshot in disk.snapshots if not snapshot[0].startswith(prefix)]
        world.pools.take_snapshot(disk, f"{prefix}{started_at}__", started_at)
        created = replicas[dataset].created if dataset in replicas else started_at
        world.pools.volumes.setdefault(target, {})[dataset] = replace(
            disk, snapshots=list(disk.snapshots), created=created, is_held=False
        )


def _delete_stale_volumes(stage: Stage, job: Job, *, wanted: Collection[str]) -> None:
    """Free the guest's volumes on the target that have a snapshot of the job, unless their name is in *wanted*.

    ``pvesr prepare-local-job`` does this before every transfer, even if the transfer then fails.
    """
    volumes = stage.world.pools.volumes.get(job.target, {})
    for dataset, volume in list(volumes.items()):
        parent, _, name = dataset.rpartition("/")
        if parent != DATA or name in wanted or not re.match(rf"(vm|base|subvol|basevol)-{job.guest}-", name):
            continue
        if any(snapshot.startswith(f"__replicate_{job.id}_") for snapshot in volume.names) and not volume.is_held:
            invariants.check_loss(stage, job.target, dataset)
            del volumes[dataset]


def _can_log_in(world: World, source: str, target: str) -> bool:
    """The keys of the cluster are in /etc/pve, so the target needs pmxcfs."""
    if target not in world.nodes or world[target].partition != world[source].partition:
        return False
    has_keys = world[target].pmxcfs not in ("stopped", "hung")
    return has_keys and world.can_ping(source, target, 0) and world.is_active(target, SSH)


def move_disks(stage: Stage, vmid: int, target: str) -> None:
    """Bring the volumes of a migrating guest to *target*: by its job to that node, or else by moving them."""
    world, source = stage.world, stage.world.owner(vmid)
    job = next((job for job in adopt_jobs(world, source) if (job.guest, job.target) == (vmid, target)), None)
    if (cloud_init := f"{DATA}/vm-{vmid}-cloudinit") in world.pools.volumes.get(target, ()):
        raise CommandError(f"volume '{cloud_init}' already exists")
    if job and world.disks(vmid):
        stage.wait_for(source, run_job(stage, job))
    for dataset in () if job else world.disks(vmid):
        # ``storage_migrate`` is called with ``allow_rename``, so a volume takes the next free name.
        names = chain([dataset], (f"{dataset.rpartition('-')[0]}-{number}" for number in count()))
        free = next(name for name in names if name not in world.pools.volumes.setdefault(target, {}))
        world.pools.volumes[target][free] = world.pools.volumes[source].pop(dataset)
        old, new = (name.rpartition("/")[2] for name in (dataset, free))
        world.shared.confs[world.place(vmid)] = world.shared.confs[world.place(vmid)].replace(old, new)
    world.disk_moves.append((vmid, source, target))
    if states := world.states.get(source, {}).pop(str(vmid), None):
        entries = {key.replace(target, source): entry for key, entry in states.items()}
        world.states.setdefault(target, {})[str(vmid)] = entries
