"""Implement `qmrestore`, `qm create --archive` and `pct restore`, including the state that each failure leaves.

`--force`, `--live-restore`, `--ha-managed`, rate limits and the conversion of templates are not emulated.
"""

from __future__ import annotations

import os
import re
import time
from pathlib import Path

from . import archives, cfs, guest_cli, guest_config, guests, identity, pvesm, storage, volumes
from .cfs import CommandError
from .guest_config import GuestConfig, Options
from .guests import LXC, QEMU, Kind
from .layout import ETC_PVE, node_name
from .replication import state as replication_state
from .tasks import Task
from .zfs_plugin import ZfsPlugin

OWN_OPTIONS = frozenset({"storage", "force", "unique", "pool", "bwlimit", "live-restore", "start", "ha-managed"})
"""The options of the restore itself. Any other option overrides the configuration in the archive."""
_DRIVE = re.compile(r"(?:ide|sata|scsi|virtio|efidisk|tpmstate)\d+")
_MOUNT = re.compile(r"rootfs|mp\d+")
_MAP = re.compile(r"^#qmdump#map:([^:]+):[^:]+:([^:]*):([^:]*):\n", re.MULTILINE)
_SIZE = re.compile(r"size=(\d+(?:\.\d+)?)([KMGT]?)")
_GIB = {"": 2**-30, "K": 2**-20, "M": 2**-10, "G": 1.0, "T": 1024.0}
_MAC = re.compile(r"(?:[0-9A-Fa-f]{2}:){5}[0-9A-Fa-f]{2}")
_TAR = (
    "tar xpf - --zstd --totals --one-file-system -p --sparse --numeric-owner --acls --xattrs '--xattrs-include=user.*' "
    "'--xattrs-include=security.capability' '--warning=no-file-ignored' '--warning=no-xattr-write' "
    "-C /var/lib/lxc/{}/rootfs --skip-old-files --anchored --exclude './dev/*'"
)


def restore(kind: Kind, number: int, archive: str, options: Options) -> int:
    """Create a guest from an archive, with new volumes, and return the exit code.

    Raises:
        CommandError: the restore is refused before its task starts.
    """
    cfs.require_quorum()
    job = _VmRestore(number, archive, options) if kind is QEMU else _ContainerRestore(number, archive, options)
    job.check()
    identity.reserve_vmid(number)
    job.write_config("lock: create\n")
    return guest_cli.task(kind, "restore", number, job.run)


class _Restore:
    """The base class for the restore of a VM or container."""

    kind: Kind

    def __init__(self, number: int, archive: str, options: Options) -> None:
        self.number, self.archive, self.options = number, archive, options
        self.overrides = {key: value for key, value in options.items() if key not in OWN_OPTIONS | {"archive"}}
        self.allocated: list[str] = []
        self.config_file = ETC_PVE / guests.path(self.kind, number)
        self.firewall_file = ETC_PVE / f"firewall/{number}.fw"

    def check(self) -> None:
        if "pool" in self.options and not self._pool_line().search(cfs.read_once(ETC_PVE / "user.cfg")):
            raise CommandError(f"pool '{self.options['pool']}' does not exist")

    def in_use(self) -> str:
        """Return the error message if the VMID is in use, or an empty string."""
        owner = guests.owner(self.number)
        if owner is None:
            return ""
        is_container = (ETC_PVE / f"nodes/{owner}/lxc/{self.number}.conf").exists()
        return f"{'CT' if is_container else 'VM'} {self.number} already exists on node '{owner}'"

    def write_config(self, text: str) -> None:
        identity.write_config(self.config_file, text)

    def allocate(self, spec: str) -> str:
        """Create the volume for a value such as ``local-zfs:8``, and return the value for the configuration."""
        taken = {volid: volid for volid in self.allocated}
        value = guest_cli.allocate(spec, self.number, taken, container=self.kind is LXC)
        if value != spec:
            self.allocated.append(value.partition(",")[0])
        return value

    def free_allocated(self) -> None:
        for volid in self.allocated:
            storage.free(storage.volume(volid), ZfsPlugin())

    def finish(self, config: Options, task: Task) -> None:
        text = GuestConfig(config).to_text()
        identity.write_config(
            self.config_file, text, adopt="" if self.options.get("unique") == "1" else identity.uid_of(text)
        )
        if "pool" in self.options:
            file = ETC_PVE / "user.cfg"
            members = self._pool_line().sub(self._with_member, cfs.read_once(file))
            cfs.write(file, members)
        if self.options.get("start") == "1":
            guest_cli.boot(self.kind, self.number, config, task)

    def _pool_line(self) -> re.Pattern[str]:
        return re.compile(rf"^(pool:{re.escape(self.options['pool'])}:[^:\n]*:)([^:\n]*)", re.MULTILINE)

    def _with_member(self, line: re.Match[str]) -> str:
        return line[1] + ",".join(sorted({*filter(None, line[2].split(",")), str(self.number)}))


class _VmRestore(_Restore):
    kind = QEMU

    def check(self) -> None:
        super().check()
        for key in filter(_DRIVE.fullmatch, self.overrides):
            raise CommandError(f"400 Parameter verification failed.\n{key}: option conflicts with option 'archive'")
        source = storage.read().get(self.archive.partition(":")[0])
        self.is_from_server = source is not None and source.type == "pbs"
        if not self.is_from_server:
            archives.locate(self.archive)
        if message := self.in_use():
            raise CommandError(f"unable to restore VM {self.number} - {message}")

    def run(self, task: Task) -> None:
        if replication_state.read().get(str(self.number)):
            replication_state.replace_guest(self.number, {})
        try:
            config = self._restore(task)
        except CommandError:
            self.free_allocated()
            for volid in self.allocated:
                print(f"temporary volume '{volid}' successfully removed")
            leftover = cfs.read_once(self.config_file)
            if "lock: create" not in leftover:
                print("no lock found trying to remove 'create'  lock")
            self.write_config(leftover.replace("lock: create\n", ""))
            print(
                "error before or during data restore, some or all disks were not completely restored. "
                f"VM {self.number} state is NOT cleaned up."
            )
            raise
        print("rescan volumes...")
        self._add_unreferenced(config)
        self.finish(config, task)

    def _restore(self, task: Task) -> Options:
        file = archives.locate(self.archive)
        if self.is_from_server:
            return self._extract(file, task)
        directory = f"/var/tmp/vzdumptmp{os.getpid()}"
        extract = f"vma extract -v -r {directory}.fifo"
        unpack = {".zst": "zstd -q -d -c", ".gz": "zcat"}.get(file.suffix)
        command = f"{unpack} {file} | {extract} - {directory}" if unpack else f"{extract} {file} {directory}"
        print(f"restore vma archive: {command}")
        try:
            return self._extract(file, task)
        except CommandError as error:
            raise CommandError(f"command 'set -o pipefail && {command}' failed: {error}") from None

    def _extract(self, file: Path, task: Task) -> Options:
        content = archives.read(file)
        if content.config is None:
            print(content.error)
            raise CommandError("exit code 1")
        print(f"CFG: size: {len(content.config)} name: qemu-server.conf")
        if content.firewall is not None:
            print(f"CFG: size: {len(content.firewall)} name: qemu-server.fw")
            cfs.write(self.firewall_file, content.firewall)
        print(f"CTIME: {time.ctime()}")
        config = guest_config.parse(_MAP.sub("", content.config)).options
        specs = self._volume_specs(config, content.config)
        uid = identity.uid_of(content.config) if identity.is_enabled() else ""
        pending = f"\n[PENDING]\nmeta: uid={uid}\n" if uid else ""
        self.write_config(("memory: 128\nlock: create\n" if self.is_from_server else "memory: 128\n") + pending)
        for key, spec in sorted(specs.items()):
            self._refuse_existing_cloud_init(spec)
            volid = self.allocate(spec).partition(",")[0]
            print(f"new volume ID is '{volid}'")
            config[key] = ",".join([volid, *(part for part in config[key].split(",")[1:] if "format=" not in part)])
        task.work()
        if content.error:
            print(content.error)
            if file.suffix == ".vma":
                raise CommandError("got signal 5")
            if not self.is_from_server:
                print("vma: restore failed - short vma extent (991648 < 3801600)")
            raise CommandError("exit code 1" if self.is_from_server else "exit code 133")
        for key, _, data in content.disks:
            storage.write_content(storage.volume(config[key].partition(",")[0]), bytes.fromhex(data))
        return self._renewed(config) | self.overrides

    def _volume_specs(self, config: Options, text: str) -> Options:
        """Return the volume to create for each drive."""
        specs = {key: (name, f"{_gib(config[key]):f},format={form}") for key, name, form in _MAP.findall(text)}
        for key, value in config.items():
            if _DRIVE.fullmatch(key) and "-cloudinit" in value:
                specs[key] = (value.partition(":")[0], "cloudinit")
        targets = {key: self.options.get("storage", name) for key, (name, _) in specs.items()}
        for name in targets.values():
            if not archives.has_content(archives.active_storage(name), "images"):
                raise CommandError(f"Content type 'images' is not available on storage '{name}'")
        return {key: f"{targets[key]}:{spec}" for key, (_, spec) in specs.items()}

    def _refuse_existing_cloud_init(self, spec: str) -> None:
        if spec.endswith(":cloudinit"):
            volume = storage.volume(volumes.allocate(spec, self.number, 0, container=False).partition(",")[0])
            if volume.storage.is_zfs and storage.exists(volume, ZfsPlugin()):
                raise CommandError(f"zfs error: cannot create '{volume.dataset}': dataset already exists")
            if volume.storage.has_content and storage.exists(volume, ZfsPlugin()):
                raise CommandError(f"disk image '{volume.path}' already exists")

    def _renewed(self, config: Options) -> Options:
        """Turn the excluded drives into comments, and replace the identifiers."""
        comments = [config["description"]] if "description" in config else []
        for key in sorted(filter(_DRIVE.fullmatch, config)):
            if "backup=0" in config[key].split(","):
                comments.append(f"{key}: {config.pop(key)}")
        config |= {"description": "\n".join(comments)} if comments else {}
        if config.get("vmgenid", "0") != "0":
            config["vmgenid"] = _uuid()
        if self.options.get("unique") == "1":
            config |= _new_macs(config) | ({"smbios1": f"uuid={_uuid()}"} if "smbios1" in config else {})
        return config

    def _add_unreferenced(self, config: Options) -> None:
        referenced, zfs = {value.partition(",")[0] for value in config.values()}, ZfsPlugin()
        for target in storage.read().values():
            if not target.is_on(node_name()) or not archives.has_content(target, "images"):
                continue
            for volume, _ in pvesm.volumes_on(target, zfs):
                if volume.owner == self.number and volume.id not in referenced and "-state-" not in volume.name:
                    key = next(f"unused{index}" for index in range(256) if f"unused{index}" not in config)
                    print(f"VM {self.number} add unreferenced volume '{volume.id}' as '{key}' to config")
                    config[key] = volume.id


class _ContainerRestore(_Restore):
    kind = LXC

    def check(self) -> None:
        if message := self.in_use():
            raise CommandError(message, 2)
        super().check()
        self.mounts = {key: self.overrides.pop(key) for key in list(filter(_MOUNT.fullmatch, self.overrides))}
        if self.mounts and "rootfs" not in self.mounts:
            raise CommandError("mount points configured, but 'rootfs' not set - aborting")
        self.storage = self.options.get("storage", "local")
        named = [value.partition(":")[0] for value in self.mounts.values() if not value.startswith("/")]
        for name in named or [self.storage]:
            if not archives.has_content(archives.active_storage(name), "rootdir"):
                message = f"storage: storage '{name}' does not support container directories"
                usage = "pct restore <vmid> <ostemplate> [OPTIONS]"
                raise CommandError(f"400 Parameter verification failed.\n{message}\n{usage}")

    def run(self, task: Task) -> None:
        try:
            config = self._restore(task)
        except CommandError as error:
            self.free_allocated()
            self.config_file.unlink()
            self.firewall_file.unlink(missing_ok=True)
            raise CommandError(f"unable to restore CT {self.number} - {error}") from None
        self.finish(config, task)

    def _restore(self, task: Task) -> Options:
        print(f"recovering backed-up configuration from '{self.archive}'")
        file = archives.locate(self.archive)
        content = archives.read(file)
        if content.config is None:
            raise CommandError("ERROR: archive contains no configuration file")
        old = guest_config.parse(content.config).options
        specs = self.mounts or {key: self._volume_spec(old[key]) for key in filter(_MOUNT.fullmatch, old)}
        mounts = {key: self.allocate(specs[key]) for key in sorted(specs, key=lambda key: (key != "rootfs", key))}
        print(f"restoring '{self.archive}' now..\nextracting archive '{file}'")
        task.work()
        if content.error:
            print(f"{content.error}\ntar: Unexpected EOF in archive\ntar: Error is not recoverable: exiting now")
            raise CommandError(f"command '{_TAR.format(self.number)}' failed: exit code 2")
        for key, name, data in content.disks:
            _unpack(mounts, key, old[key], name, bytes.fromhex(data))
        print("Total bytes read: 51200 (50KiB, 76MiB/s)\nmerging backed-up and given configuration..")
        if content.firewall:
            cfs.write(self.firewall_file, content.firewall)
        kept = {key: value for key, value in old.items() if not re.fullmatch(r"rootfs|(?:mp|unused)\d+", key)}
        # With --unique, the archive's network cards replace those of the command line.
        cards = _new_macs(old) if self.options.get("unique") == "1" else {}
        return kept | self.overrides | cards | mounts

    def _volume_spec(self, value: str) -> str:
        if value.startswith("/"):
            return value
        rest = [part for part in value.split(",")[1:] if not part.startswith("size=")]
        return ",".join([f"{self.storage}:{_gib(value):f}", *rest])


def _unpack(mounts: Options, key: str, old_value: str, name: str, data: bytes) -> None:
    """Write one file of a container. A mount point that no longer exists becomes a directory of the root disk."""
    volume = storage.volume(mounts.get(key, mounts["rootfs"]).partition(",")[0])
    if not volume.path.is_dir():
        storage.write_content(volume, storage.read_content(volume) + data)
        return
    mount_path = re.search(r"mp=/([^,]*)", old_value)
    directory = volume.path / (mount_path[1] if mount_path and key not in mounts else "")
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / ("image" if name == "." else name)).open("ab") as file:
        file.write(data)


def _gib(value: str) -> float:
    size = _SIZE.search(value)
    return float(size[1]) * _GIB[size[2]] if size else 1.0


def _uuid() -> str:
    digits = os.urandom(16).hex()
    return "-".join((digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]))


def _new_macs(config: Options) -> Options:
    return {
        key: _MAC.sub(f"BC:24:11:{os.urandom(3).hex(':').upper()}", value)
        for key, value in config.items()
        if re.fullmatch(r"net\d+", key)
    }
