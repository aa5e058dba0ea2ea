"""What a native command leaves behind if it fails or is interrupted, according to the error paths of Proxmox VE.

Each function changes the in-memory cluster, and names the source function that it follows. ``native_faults.py``
injects the leftovers into a run.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any

from tests.support.in_memory.call import Call
from tests.support.in_memory.node import NOW
from tests.support.in_memory.programs import replication, restore
from tests.support.in_memory.state.pools import Volume


class Ending(StrEnum):
    """How a native command ends."""

    ERROR = "error"
    """The command runs its own cleanup, prints an error and exits with status 255."""
    KILLED = "killed"
    """Its worker gets SIGKILL, and cleans nothing up. The caller sees status 255."""
    POWER_CUT = "power cut"
    """Its node loses power, and boots a minute later."""
    STILL_RUNS = "still runs"
    """pvefleet is killed. The task runs for some more minutes, and is then killed too."""


def _vmid(call: Call) -> int:
    return int(call.argv[2].partition("-")[0])


def unchanged(_call: Call) -> None:
    """Leave the guest unchanged.

    - ``QemuServer::vm_start_nolock`` sets no lock, and deactivates the volumes if QEMU does not start.
    - ``QemuServer::_do_vm_stop`` sets no lock, and dies after its timeout while the guest keeps running.
    - ``QemuMigrate::phase1_cleanup`` and ``phase2_cleanup`` remove the lock and everything on the target.
      ``LXC::Migrate::final_cleanup`` removes the lock and starts the container again.
    - ``AbstractConfig::snapshot_create`` deletes the incomplete snapshot and its lock after a storage error.
    - ``AbstractConfig::snapshot_rollback`` tests the storages before it stops or locks the guest.
    """


def stopped(call: Call) -> None:
    """``QemuServer::vm_reboot`` and ``LXC::vm_reboot`` shut the guest down, and the separate start fails."""
    call.world.statuses(_vmid(call))[_vmid(call)] = "stopped"


def locked_on_source(call: Call) -> None:
    """``phase1`` of ``QemuMigrate`` and of ``LXC::Migrate`` sets the lock and then copies the local volumes.

    ``LXC::Migrate::prepare`` has already shut a container down.
    """
    call.world.set_lock(_vmid(call), "migrate")
    for name in call.world.disks(_vmid(call)):
        call.world.pools.volumes.setdefault(call.argv[3], {}).setdefault(name, Volume())
    if call.argv[0] == "pct":
        stopped(call)


def instance_on_target(call: Call) -> None:
    """``QemuMigrate::phase2`` starts QEMU on the target, where it waits for the RAM. Only the cleanup stops it."""
    locked_on_source(call)
    call.world[call.argv[3]].unconfigured_vms.add(_vmid(call))


def locked_on_target(call: Call) -> None:
    """``QemuMigrate::phase3_cleanup`` and ``LXC::Migrate::final_cleanup`` unlock the moved guest over SSH, last.

    A VM is running on the target by then. A container is started only after the unlock.
    """
    target, world, vmid = call.argv[3], call.world, _vmid(call)
    locked_on_source(call)
    status = world.statuses(vmid).pop(vmid)
    for name, volume in world.disks(vmid).items():
        world.pools.volumes[target][name] = replace(volume, snapshots=list(volume.snapshots))
    world.move_config(vmid, target)
    world.statuses(vmid)[vmid] = status
    replication.adopt_jobs(world, target)


def incomplete_snapshot(call: Call) -> None:
    """``AbstractConfig::__snapshot_prepare`` writes the lock and the section before any disk has the snapshot."""

    config = call.world.config(_vmid(call))
    config.snapshots[call.argv[3]] = config.options | {"snaptime": str(int(call.stage.now)), "snapstate": "prepare"}
    call.world.save(_vmid(call), config)
    call.world.set_lock(_vmid(call), "snapshot")


def half_deleted_snapshot(call: Call) -> None:
    """``AbstractConfig::snapshot_delete`` sets the lock and ``snapstate``, and reverts neither after an error."""
    config = call.world.config(_vmid(call))
    config.snapshots[call.argv[3]]["snapstate"] = "delete"
    call.world.save(_vmid(call), config)
    call.world.set_lock(_vmid(call), "snapshot-delete")


def snapshot_without_disks(call: Call) -> None:
    """``AbstractConfig::snapshot_delete`` destroys a disk's snapshot before it removes the disk from the section."""
    half_deleted_snapshot(call)
    for volume in call.world.disks(_vmid(call)).values():
        volume.snapshots[:] = [snapshot for snapshot in volume.snapshots if snapshot[0] != call.argv[3]]


def half_rolled_back(call: Call) -> None:
    """``AbstractConfig::snapshot_rollback`` stops and locks the guest, and has no cleanup for a disk that fails."""
    stopped(call)
    call.world.set_lock(_vmid(call), "rollback")


def _begin_replication(call: Call) -> dict[str, Any]:
    state = replication.job_state(call.world, call.name, call.world.replication_jobs[call.argv[2]])
    state["last_try"] = int(call.stage.now)
    return state


def failed_replication(call: Call) -> None:
    """``Replication::replicate`` deletes its new snapshot, and ``ReplicationState::record_job_end`` has the error."""
    state = _begin_replication(call)
    state.update(duration=1.0, error="cannot receive incremental stream: I/O error", fail_count=state["fail_count"] + 1)


def interrupted_replication(call: Call) -> None:
    """The PID from ``ReplicationState::record_job_start`` stays, without an error. So does the new snapshot."""
    _begin_replication(call).update(pid=77, ptime="770")
    for volume in call.world.disks(_vmid(call)).values():
        volume.snapshots.append((f"__replicate_{call.argv[2]}_{int(call.stage.now)}__", 77, NOW - call.stage.now))


def failed_restore(call: Call) -> None:
    """A VM keeps an empty configuration, and a container has none."""
    restore.leave_failed_restore(call, _vmid(call))


def partial_volume(call: Call) -> None:
    """``AbstractConfig::create_and_lock_config`` comes first. No configuration names the volumes until the end."""
    kind, text = ("lxc", "") if call.argv[0] == "pct" else ("qemu", restore.PLACEHOLDER)
    call.world.shared.confs[call.name, kind, _vmid(call)] = f"lock: create\n{text}"
    call.world.update_guest_lists(_vmid(call))
    restore.allocate(call, _vmid(call), "partial")


_JOIN_BREAKS = (
    # Cluster::Setup::join logs in before it changes anything.
    ("login refused", Ending.ERROR, "refused"),
    # The cluster lists the node as soon as it has answered the request of Cluster::Setup::join.
    ("listed without configuration", Ending.KILLED, "request"),
    ("listed without configuration", Ending.POWER_CUT, "dies"),
    # Cluster::Setup::finish_join creates the node's certificate only after it has waited for quorum.
    ("member without certificate", Ending.KILLED, "quorum"),
)


@dataclass(frozen=True)
class Leftover:
    """One way in which a native command can end badly.

    Attributes:
        verbs: the subcommands of ``qm``, ``pct``, ``pvesr`` or ``pvecm`` that can end like this, or ``qmrestore``.
        leave: applies the leftover to the cluster.
        error: what the command prints, for :attr:`Ending.ERROR`.
        join_break: the value for ``WorldNode.join_break``.
        vm_only: the leftover does not exist for a container.
        irreversible: the guest's previous state is lost, so only the goal is an acceptable end.
    """

    name: str
    verbs: tuple[str, ...]
    ending: Ending
    leave: Callable[[Call], None] = unchanged
    error: str = ""
    join_break: str = ""
    vm_only: bool = False
    irreversible: bool = False


def _interrupted(name: str, verbs: tuple[str, ...], leave: Callable[[Call], None], **options: Any) -> list[Leftover]:
    endings = (Ending.KILLED, Ending.POWER_CUT, Ending.STILL_RUNS)
    return [Leftover(name, verbs, ending, leave, **options) for ending in endings]


_ERROR, _KILLED = Ending.ERROR, Ending.KILLED
LEFTOVERS = (
    Leftover("unchanged", ("start",), _ERROR, error="start failed: QEMU exited with code 1"),
    Leftover("unchanged", ("stop", "shutdown"), _ERROR, error="VM quit/powerdown failed - got timeout"),
    *_interrupted("unchanged", ("start", "stop", "shutdown"), unchanged),
    Leftover("stopped", ("reboot",), _ERROR, stopped, error="startup for the guest failed"),
    Leftover("unchanged", ("migrate",), _ERROR, error="migration aborted"),
    *_interrupted("locked on source", ("migrate",), locked_on_source),
    Leftover("instance on target", ("migrate",), _KILLED, instance_on_target, vm_only=True),
    Leftover("locked on target", ("migrate",), _KILLED, locked_on_target),
    Leftover("locked on target", ("migrate",), Ending.POWER_CUT, locked_on_target),
    Leftover("unchanged", ("snapshot", "rollback"), _ERROR, error="zfs error: pool I/O is currently suspended"),
    *_interrupted("incomplete snapshot", ("snapshot",), incomplete_snapshot),
    Leftover("half deleted", ("delsnapshot",), _ERROR, half_deleted_snapshot, error="zfs error: I/O error"),
    *_interrupted("half deleted", ("delsnapshot",), half_deleted_snapshot),
    *_interrupted("without disks", ("delsnapshot",), snapshot_without_disks),
    Leftover("half rolled back", ("rollback",), _ERROR, half_rolled_back, "zfs error: I/O error", irreversible=True),
    *_interrupted("half rolled back", ("rollback",), half_rolled_back, irreversible=True),
    Leftover("empty configuration", ("qmrestore",), _ERROR, failed_restore, error="vma: write failed"),
    *_interrupted("partial volume", ("qmrestore",), partial_volume),
    Leftover("no configuration", ("restore",), _ERROR, failed_restore, error="command 'tar' failed: exit code 2"),
    *_interrupted("partial volume", ("restore",), partial_volume),
    Leftover("failed job", ("schedule-now",), _ERROR, failed_replication),
    Leftover("interrupted job", ("schedule-now",), _KILLED, interrupted_replication),
    Leftover("interrupted job", ("schedule-now",), Ending.POWER_CUT, interrupted_replication),
    *(Leftover(name, ("add",), ending, join_break=how) for name, ending, how in _JOIN_BREAKS),
)
