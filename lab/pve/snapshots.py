"""Create, delete and roll back guest snapshots in the same order as PVE, leaving the same locks after a failure."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from functools import partial

from . import guest_cli, guest_config, guests, locking, storage
from .cfs import CommandError
from .guest_config import SECTION_LOCAL_KEYS, GuestConfig, Options
from .guests import QEMU, Kind
from .replication import config as replication_config
from .storage import Volume
from .tasks import Task
from .zfs_plugin import ZfsPlugin

_VMSTATE_MIB = 500
_STOP_SECONDS = 5.0


def _volumes(kind: Kind, options: Options) -> dict[str, Volume]:
    storages = storage.read()
    return {key: storage.volume(volid, storages) for key, volid in guest_config.volumes(kind, options).items()}


def check_lock(kind: Kind, config: GuestConfig) -> None:
    """Check that a guest is not locked.

    Raises:
        CommandError: the guest is locked.
    """
    if "lock" in config.options:
        raise CommandError(f"{kind.word} is locked ({config.options['lock']})")


class Snapshots:
    """The snapshot operations of one task on a guest of this node."""

    def __init__(self, kind: Kind, vmid: int, task: Task, zfs: ZfsPlugin | None = None) -> None:
        self._kind, self._vmid, self._task = kind, vmid, task
        self._zfs = zfs or ZfsPlugin()

    def _load(self) -> GuestConfig:
        return guest_config.load(self._kind, self._vmid)

    def _save(self, config: GuestConfig) -> None:
        guest_config.save(self._kind, self._vmid, config)

    def take(self, name: str, description: str, *, ram: bool) -> None:
        """Create a snapshot: prepare its configuration section, save the RAM, snapshot each disk, and commit."""
        config = self._load()
        check_lock(self._kind, config)
        if config.options.get("template") == "1":
            raise CommandError("you can't take a snapshot if it's a template")
        if name in config.snapshots:
            raise CommandError(f"snapshot name '{name}' already used")
        paths = guest_config.paths(self._kind, config.options)
        disks = {} if paths else _volumes(self._kind, config.options)
        if paths or not all(disk.can_snapshot for disk in disks.values()):
            raise CommandError("snapshot feature is not available")
        ram = ram and self._kind is QEMU and guests.pid(QEMU, self._vmid) > 0
        section = {key: value for key, value in config.options.items() if key not in SECTION_LOCAL_KEYS}
        section |= {"snaptime": str(int(time.time())), "snapstate": "prepare"}
        section |= {"description": description} if description else {}
        section |= {"parent": config.options["parent"]} if "parent" in config.options else {}
        config.snapshots[name] = section
        config.options["lock"] = "snapshot"
        self._save(config)
        done: list[Volume] = []
        try:
            if ram:
                self._save_memory(config, name)
            self._task.work()
            for key, disk in disks.items():
                if self._kind is QEMU:
                    print(f"snapshotting 'drive-{key}' ({disk.id})", flush=True)
                storage.take_snapshot(disk, name, self._zfs)
                done.append(disk)
        except CommandError as error:
            # If the output pipe is closed, this print ends the task, and the cleanup does not run.
            print(f"snapshot create failed: starting cleanup\n{error}", flush=True)
            self._undo(name, done)
            raise
        # As in PVE, a snapshot is not cleaned up if the commit fails, for example because quorum was lost.
        self._commit(name)

    def _save_memory(self, config: GuestConfig, name: str) -> None:
        target = vmstate_storage(config.options)
        target_storage = storage.volume(f"{target}:x").storage
        basename = f"vm-{self._vmid}-state-{name}"
        file = f"{self._vmid}/{basename}.raw" if target_storage.type in storage.FILE_BASED else basename
        volume = Volume(target_storage, file)
        print(f"saving VM state and RAM using storage '{target}'", flush=True)
        size = (2 * int(config.options.get("memory", "512")) + _VMSTATE_MIB) << 20
        storage.allocate(volume, size, self._zfs)
        memory = f"memory of guest {self._vmid}, process {guests.pid(QEMU, self._vmid)}\n"
        storage.write_content(volume, memory.encode())
        section = config.snapshots[name]
        section |= {"vmstate": volume.id, "runningmachine": "pc-i440fx-10.0+pve0", "runningcpu": "kvm64,enforce"}
        # PVE writes this option even if it is empty because the VM has no VirtIO network device.
        nets = [key for key, value in sorted(config.options.items()) if re.match(r"net\d+=virtio", f"{key}={value}")]
        section["running-nets-host-mtu"] = ",".join(f"{key}=1500" for key in nets)
        self._save(config)
        print("completed saving the VM state in 1s, saved 64.00 MiB", flush=True)

    def _commit(self, name: str) -> None:
        config = self._load()
        if config.snapshots.get(name, {}).pop("snapstate", "") != "prepare":
            raise CommandError("wrong snapshot state")
        config.options.pop("lock", None)
        config.options["parent"] = name
        self._save(config)

    def _undo(self, name: str, done: list[Volume]) -> None:
        for disk in done:
            storage.drop_snapshot(disk, name, self._zfs)
        config = self._load()
        section = config.snapshots.pop(name, {})
        if "vmstate" in section:
            storage.free(storage.volume(section["vmstate"]), self._zfs)
        config.options.pop("lock", None)
        self._save(config)

    def _refuse_tpm(self, name: str) -> None:
        """Refuse to delete the newest snapshot in the volume chain of a running VM's TPM state.

        The check also applies with `--force`, and runs before the configuration is locked.
        """
        config = self._load()
        tpm_volume = config.snapshots.get(name, {}).get("tpmstate0", "").split(",")[0]
        if (
            self._kind is not QEMU
            or not tpm_volume
            or config.options.get("parent") != name
            or not guests.pid(QEMU, self._vmid)
        ):
            return
        if tpm_volume == config.options.get("tpmstate0", "").split(",")[0] and storage.volume(tpm_volume).is_chain:
            raise CommandError(
                f"top-most snapshot of TPM state '{tpm_volume}' on storage with 'snapshot-as-volume-chain'"
                " cannot be removed while the VM is running."
            )

    def delete(self, name: str, *, force: bool) -> None:
        """Delete a snapshot and attach its children to its parent. A failure leaves the lock and `snapstate` behind."""
        if force:
            self._refuse_tpm(name)
            self._delete(name, force=True)
            return
        with locking.guest(self._vmid, 10, "Failed to obtain guest migration lock - replication running?"):
            self._refuse_tpm(name)
            self._refuse_if_replication_base(name)
            self._delete(name, force=False)

    def _refuse_if_replication_base(self, name: str) -> None:
        config = self._load()
        if name not in config.snapshots:
            return
        for job in replication_config.of_guest(self._vmid):
            prefix = f"{storage.REPLICATION}{job.id}_"
            for volume in replicated(self._kind, config):
                existing = storage.replication_snapshots(volume, self._zfs)
                if not any(snapshot.startswith(prefix) for snapshot in existing):
                    raise CommandError(
                        f"snapshot '{name}' needed by replication job '{job.id}' - run replication first"
                    )

    def _delete(self, name: str, *, force: bool) -> None:
        config = self._load()
        check_lock(self._kind, config)
        if name not in config.snapshots:
            raise CommandError(f"snapshot '{name}' does not exist")
        section = config.snapshots[name]
        config.options["lock"] = "snapshot-delete"
        section["snapstate"] = "delete"
        self._save(config)
        self._task.work()
        if "vmstate" in section:
            memory = storage.volume(section["vmstate"])
            self._try(force, partial(storage.free, memory, self._zfs))
        for key, disk in _volumes(self._kind, section).items():
            self._try(force, partial(storage.drop_snapshot, disk, name, self._zfs))
            del section[key]
            self._save(config)
        config = self._load()
        deleted = config.snapshots.pop(name)
        for options in (config.options, *config.snapshots.values()):
            if options.get("parent") == name:
                options.pop("parent")
                if "parent" in deleted:
                    options["parent"] = deleted["parent"]
        del config.options["lock"]
        self._save(config)

    def _try(self, force: bool, action: Callable[[], None]) -> None:
        try:
            action()
        except CommandError as error:
            if not force:
                raise
            print(error, flush=True)

    def rollback(self, name: str, *, start: bool) -> None:
        """Roll back to a snapshot. After the pre-checks pass, the guest is stopped, even if the rollback then fails."""
        with locking.guest(self._vmid):
            config = self._load()
            if name not in config.snapshots:
                raise CommandError(f"snapshot '{name}' does not exist")
            section = config.snapshots[name]
            disks = _volumes(self._kind, section)
            self._clear_replication(name, disks)
            for disk in disks.values():
                if storage.newer_snapshots(disk, name, self._zfs):
                    text = f"can't rollback, '{name}' is not most recent snapshot on '{disk.id}'"
                    raise CommandError(text)
            if "snapstate" in section:
                raise CommandError(f"unable to rollback to incomplete snapshot (snapstate = {section['snapstate']})")
            check_lock(self._kind, config)
            guests.stop(self._kind, self._vmid, _STOP_SECONDS)
            config.options["lock"] = "rollback"
            self._save(config)
            self._task.work()
            for disk in disks.values():
                storage.rollback(disk, name, self._zfs)
            self._restore(config, name)
        if start or "vmstate" in section:
            guest_cli.activate(self._kind, guests.read(self._kind, self._vmid))
            guests.start(self._kind, self._vmid, guests.read(self._kind, self._vmid))

    def _clear_replication(self, name: str, disks: dict[str, Volume]) -> None:
        removed = False
        for disk in disks.values():
            newer = storage.newer_snapshots(disk, name, self._zfs)
            if all(snapshot.startswith(storage.REPLICATION) for snapshot in newer):
                for snapshot in newer:
                    self._task.warn(f"removing replication snapshot '{disk.id}@{snapshot}'")
                    storage.drop_snapshot(disk, snapshot, self._zfs)
                    removed = True
        if removed:
            self._task.warn(f"you shouldn't remove '{name}' before running the next replication!")

    def _restore(self, config: GuestConfig, name: str) -> None:
        current, saved = config.options, config.snapshots[name]
        options = {key: value for key, value in saved.items() if key not in SECTION_LOCAL_KEYS} | {"parent": name}
        options |= {key: current[key] for key in current if key == "description" or re.fullmatch(r"unused\d+", key)}
        used = guest_config.all_volumes(self._kind, GuestConfig(options))
        spare = (number for number in range(256) if f"unused{number}" not in options)
        for volid in guest_config.volumes(self._kind, current).values():
            if volid not in used:
                options[f"unused{next(spare)}"] = volid
        if "vmgenid" in options:
            import uuid

            options["vmgenid"] = str(uuid.uuid4())
        self._save(GuestConfig(options, config.snapshots, {}))


def vmstate_storage(options: Options) -> str:
    """Return the storage for a VM's saved RAM.

    `vmstatestorage` has priority. Otherwise a storage of the VM's disks is used, preferring shared and then file-based
    storages. The fallback is `local`.
    """
    if "vmstatestorage" in options:
        return options["vmstatestorage"]
    used = [volume.storage for volume in _volumes(QEMU, options).values()]
    used.sort(key=lambda candidate: (not candidate.is_shared, candidate.type not in storage.FILE_BASED))
    return used[0].name if used else "local"


def replicated(kind: Kind, config: GuestConfig) -> list[Volume]:
    """Return the volumes of the current configuration that replication includes."""
    storages = storage.read()
    return [
        storage.volume(volid, storages)
        for key, volid in guest_config.volumes(kind, config.options).items()
        if "replicate=0" not in config.options[key] and storage.volume(volid, storages).storage.is_zfs
    ]


def tree(config: GuestConfig) -> list[str]:
    """Return the output lines of `listsnapshot`."""
    children: dict[str, list[str]] = {}
    for name, options in config.snapshots.items():
        parent = options.get("parent", "")
        children.setdefault(parent if parent in config.snapshots else "", []).append(name)
    current = config.options.get("parent", "")
    children.setdefault(current if current in config.snapshots else "", []).append("")
    lines: list[str] = []

    def age(name: str) -> tuple[bool, int, str]:
        return (not name, int(config.snapshots[name].get("snaptime", "0")) if name else 0, name)

    def show(name: str, depth: int) -> None:
        prefix = f"{' ' * depth}`->"
        width = max(30 - len(prefix), 0)
        if not name:
            lines.append(f"{prefix} {'current':<{width}} {'':<23} You are here!")
            return
        options = config.snapshots[name]
        date = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(int(options.get("snaptime", "0"))))
        text = options.get("description", "").split("\n")[0] if "description" in options else "no-description"
        lines.append(f"{prefix} {name:<{width}} {date:<23} {text}")
        for child in sorted(children.get(name, []), key=age):
            show(child, depth + 1)

    for root in sorted(children.get("", []), key=age):
        show(root, 0)
    return lines
