"""What a native command leaves behind if it fails or is interrupted, according to the error paths of Proxmox VE.

Each function changes the in-memory cluster, and names the source function that it follows. ``native_faults.py``
injects the leftovers into a run.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

from lab.pve import guest_config
from lab.pve.replication import config as replication_config
from tests.support.in_memory.node import NOW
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


@dataclass(frozen=True)
class Call:
    """One native command, such as ``qm migrate 100 pve03`` on pve02, in the cluster *world*."""

    world: Any
    node: str
    argv: tuple[str, ...]
    now: float

    @property
    def vmid(self) -> int:
        return int(self.argv[2].partition("-")[0])

    @property
    def is_container(self) -> bool:
        return self.argv[0] == "pct"

    def statuses(self, node: str = "") -> dict[int, str]:
        owner = self.world[node or self.node]
        return owner.containers if self.is_container else owner.vms

    def volumes(self) -> dict[str, Volume]:
        """Return the guest's ZFS volumes on its node."""
        volumes = self.world.pools.volumes.get(self.node, {})
        return {name: volume for name, volume in volumes.items() if f"-{self.vmid}-disk-" in name}

    def edit(self, change: Callable[[guest_config.GuestConfig], object]) -> None:
        """Change the guest's configuration."""
        confs = self.world.shared.confs
        key = next(key for key in confs if key[2] == self.vmid)
        conf = guest_config.parse(confs[key])
        change(conf)
        confs[key] = conf.to_text()

    def lock(self, name: str) -> None:
        self.edit(lambda conf: conf.options.update(lock=name))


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
    call.statuses()[call.vmid] = "stopped"


def locked_on_source(call: Call) -> None:
    """``phase1`` of ``QemuMigrate`` and of ``LXC::Migrate`` sets the lock and then copies the local volumes.

    ``LXC::Migrate::prepare`` has already shut a container down.
    """
    call.lock("migrate")
    for name in call.volumes():
        call.world.pools.volumes.setdefault(call.argv[3], {}).setdefault(name, Volume())
    if call.is_container:
        stopped(call)


def instance_on_target(call: Call) -> None:
    """``QemuMigrate::phase2`` starts QEMU on the target, where it waits for the RAM. Only the cleanup stops it."""
    locked_on_source(call)
    call.world[call.argv[3]].unconfigured_vms.add(call.vmid)


def locked_on_target(call: Call) -> None:
    """``QemuMigrate::phase3_cleanup`` and ``LXC::Migrate::final_cleanup`` unlock the moved guest over SSH, last.

    A VM is running on the target by then. A container is started only after the unlock.
    """
    target, world = call.argv[3], call.world
    locked_on_source(call)
    kind = "lxc" if call.is_container else "qemu"
    world.shared.confs[target, kind, call.vmid] = world.shared.confs.pop((call.node, kind, call.vmid))
    call.statuses(target)[call.vmid] = call.statuses().pop(call.vmid)
    jobs = replication_config.parse(world.cfg or "")
    for job in jobs.values():
        if job.guest == call.vmid:
            job.options |= {"source": target, "target": call.node if job.target == target else job.target}
    world.cfg = replication_config.text(jobs) or None


def incomplete_snapshot(call: Call) -> None:
    """``AbstractConfig::__snapshot_prepare`` writes the lock and the section before any disk has the snapshot."""

    def prepare(conf: guest_config.GuestConfig) -> None:
        conf.snapshots[call.argv[3]] = conf.options | {"snaptime": str(int(call.now)), "snapstate": "prepare"}

    call.edit(prepare)
    call.lock("snapshot")


def half_deleted_snapshot(call: Call) -> None:
    """``AbstractConfig::snapshot_delete`` sets the lock and ``snapstate``, and reverts neither after an error."""
    call.edit(lambda conf: conf.snapshots[call.argv[3]].update(snapstate="delete"))
    call.lock("snapshot-delete")


def snapshot_without_disks(call: Call) -> None:
    """``AbstractConfig::snapshot_delete`` destroys a disk's snapshot before it removes the disk from the section."""
    half_deleted_snapshot(call)
    for volume in call.volumes().values():
        volume.snapshots[:] = [snapshot for snapshot in volume.snapshots if snapshot[0] != call.argv[3]]


MISSING_SNAPSHOT_ERROR = "zfs error: could not find any snapshots to destroy; check snapshot names."
"""``ZFSPoolPlugin::volume_snapshot_delete`` fails for such a snapshot. Only a forced deletion ignores that."""


def half_rolled_back(call: Call) -> None:
    """``AbstractConfig::snapshot_rollback`` stops and locks the guest, and has no cleanup for a disk that fails."""
    stopped(call)
    call.lock("rollback")


def _begin_replication(call: Call) -> dict[str, Any]:
    job = replication_config.parse(call.world.cfg)[call.argv[2]]
    states = call.world.states.setdefault(call.node, {}).setdefault(str(call.vmid), {})
    state = states.setdefault(f"local/{job.target}", {"last_sync": 0, "last_iteration": 0, "fail_count": 0})
    state["last_try"] = int(call.now)
    return state


def failed_replication(call: Call) -> None:
    """``Replication::replicate`` deletes its new snapshot, and ``ReplicationState::record_job_end`` has the error."""
    state = _begin_replication(call)
    state.update(duration=1.0, error="cannot receive incremental stream: I/O error", fail_count=state["fail_count"] + 1)


def interrupted_replication(call: Call) -> None:
    """The PID from ``ReplicationState::record_job_start`` stays, without an error. So does the new snapshot."""
    _begin_replication(call).update(pid=77, ptime="770")
    for volume in call.volumes().values():
        volume.snapshots.append((f"__replicate_{call.argv[2]}_{int(call.now)}__", 77, NOW - call.now))


_EMPTY_CONFIG = 'echo "memory: 128" >"$config"'
"""``QemuServer::restore_vma_archive`` frees the new volumes, and ``API2::Qemu::create_vm`` only removes the lock."""
_PARTIAL_VOLUME = """\
printf 'lock: create\\nmemory: 128\\n' >"$config"
number=0
while [ -e "$STAGE_NODE/zfs/vm-$2-disk-$number" ]; do number=$((number + 1)); done
echo partial >"$STAGE_NODE/zfs/vm-$2-disk-$number"
"""
"""``AbstractConfig::create_and_lock_config`` comes first. No configuration names the volumes until the restore ends."""
_NO_CONFIG = 'rm -f "$STAGE_NODE/../../pve/firewall/$2.fw"'
"""``API2::LXC::create_vm`` frees the new volumes, and deletes the configuration and the firewall rules."""
_PARTIAL_SUBVOL = _PARTIAL_VOLUME.replace("vm-$2", "subvol-$2").replace(r"memory: 128\n", "")
"""``API2::LXC::create_vm`` also writes the configuration last. Until then, that has only the lock."""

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
        shell: applies the leftover at once, for a command whose calling script reads it. It gets the command's
            arguments, and the path of the guest's configuration in ``$config``.
        join_break: the value for ``JoinStage.breaks_off``.
        vm_only: the leftover does not exist for a container.
        irreversible: the guest's previous state is lost, so only the goal is an acceptable end.
    """

    name: str
    verbs: tuple[str, ...]
    ending: Ending
    leave: Callable[[Call], None] = unchanged
    error: str = ""
    shell: str = ""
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
    Leftover("empty configuration", ("qmrestore",), _ERROR, error="vma: write failed", shell=_EMPTY_CONFIG),
    *_interrupted("partial volume", ("qmrestore",), unchanged, shell=_PARTIAL_VOLUME),
    Leftover("no configuration", ("restore",), _ERROR, error="command 'tar' failed: exit code 2", shell=_NO_CONFIG),
    *_interrupted("partial volume", ("restore",), unchanged, shell=_PARTIAL_SUBVOL),
    Leftover("failed job", ("schedule-now",), _ERROR, failed_replication),
    Leftover("interrupted job", ("schedule-now",), _KILLED, interrupted_replication),
    Leftover("interrupted job", ("schedule-now",), Ending.POWER_CUT, interrupted_replication),
    *(Leftover(name, ("add",), ending, join_break=how) for name, ending, how in _JOIN_BREAKS),
)
