"""Emulate `vzdump` to a file-based storage or a backup server. Only a container's top-level files are backed up.

Without `--compress`, it behaves as if /etc/vzdump.conf had `compress: zstd`. It never prunes, or stops a running guest.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from . import archives, arguments, backup_server, cfs, guest_cli, guest_config, guests, storage
from .cfs import CommandError
from .guest_config import GuestConfig, Options
from .guests import LXC, QEMU, Kind
from .layout import ETC_PVE, node_name
from .storage import Storage
from .tasks import Task
from .tasks import run as run_task
from .zfs_plugin import ZfsPlugin

_PID_FILE = Path("/run/vzdump.pid")
_EXTENSIONS = {"zstd": "zst", "gzip": "gz", "0": ""}


def _is_included(kind: Kind, key: str, config: Options) -> bool:
    properties = config[key].split(",")
    if kind is LXC:
        return key == "rootfs" or "backup=1" in properties
    return "backup=0" not in properties and (key != "efidisk0" or config.get("bios") == "ovmf")


def _config_text(kind: Kind, config: Options, included: Options) -> str:
    omitted = re.compile(r"lock|parent|unused\d+" if kind is QEMU else "lock|parent")
    text = GuestConfig({key: value for key, value in config.items() if not omitted.fullmatch(key)}).to_text()
    for key, volid in included.items() if kind is QEMU else ():
        device = f"drive-{key}-backup" if key == "tpmstate0" else f"drive-{key}"
        text += f"#qmdump#map:{key}:{device}:{volid.partition(':')[0]}:{'qcow2' if '.qcow2' in volid else 'raw'}:\n"
    return text


def _disks(included: Options) -> archives.Disks:
    disks: archives.Disks = []
    for key, volid in included.items():
        volume = storage.volume(volid)
        if volume.path.is_dir():
            disks += [(key, file.name, file.read_bytes().hex()) for file in volume.path.glob("*") if file.is_file()]
        elif volume.storage.has_content and storage.exists(volume, ZfsPlugin()) and not volume.is_file_system:
            disks.append((key, ".", storage.read_content(volume).hex()))
    return disks


def _notes(template: str, kind: Kind, number: int, config: Options) -> str:
    name = config.get("name" if kind is QEMU else "hostname", f"{kind.word} {number}")
    for variable, value in (("guestname", name), ("vmid", str(number)), ("node", node_name())):
        template = template.replace(f"{{{{{variable}}}}}", value)
    return template


@contextmanager
def _locked(kind: Kind, number: int) -> Iterator[None]:
    """Hold the guest's backup lock. A stopped VM gets a paused process, which ends unless `qm start` has resumed it."""
    config = guest_cli.load(kind, number, 255)
    guest_cli.refuse_locked(kind, config)
    _set_lock(kind, number, "backup")
    try:
        if kind is QEMU and not guests.pid(kind, number):
            print("INFO: starting kvm to execute backup task")
            guests.start(kind, number, config, paused=True)
        yield
    finally:
        if guests.is_paused_for_backup(kind, number):
            print("INFO: stopping kvm after backup task")
            guests.stop(kind, number)
        _set_lock(kind, number, "")


def _set_lock(kind: Kind, number: int, lock: str) -> None:
    config = guest_config.load(kind, number)
    config.options.pop("lock", None)
    if lock:
        config.options["lock"] = lock
    guest_config.save(kind, number, config)


def _archive(kind: Kind, number: int, target: Storage, options: Options, task: Task) -> None:
    config = guest_config.load(kind, number).options
    volumes = guest_config.volumes(kind, config)
    included = {key: volid for key, volid in volumes.items() if _is_included(kind, key, config)}
    notes, protected = _notes(options.get("notes-template", ""), kind, number, config), options.get("protected") == "1"
    if target.type == "pbs":
        attributes = {key: value for key, value in (("notes", notes), ("protected", int(protected))) if value}
        file = backup_server.new_snapshot(target, kind.name, number, attributes)
    else:
        name = archives.file_name(kind.name, number, _EXTENSIONS.get(options.get("compress", ""), "zst"))
        file = storage.Volume(target, f"backup/{name}").path
        print(f"INFO: creating vzdump archive '{file}'")
    firewall = ETC_PVE / f"firewall/{number}.fw"
    disks = _disks(included)
    task.work()
    archives.write(
        file, _config_text(kind, config, included), firewall.read_text() if firewall.exists() else None, disks
    )
    if notes:
        Path(f"{file}.notes").write_text(notes)
    if protected:
        Path(f"{file}.protected").touch()


def _dump(args: list[str], options: dict[str, str]) -> int:
    kinds = {number: kind for kind in (QEMU, LXC) for number in guests.local(kind)}
    if options.get("all") == "1" or "exclude" in options:
        numbers = sorted(number for number in kinds if str(number) not in options.get("exclude", "").split(","))
    else:
        requested = [guest_cli.vmid([arg], "vzdump {<vmid>} [OPTIONS]") for arg in args]
        # A guest of another node is skipped, and a guest that does not exist fails.
        numbers = sorted(number for number in requested if number in kinds or guests.owner(number) is None)
        if not requested:
            raise CommandError("400 Parameter verification failed.\nvmid: property is missing")
        if not numbers:
            return 0
    target = options.get("storage", "local")

    def body(task: Task) -> None:
        try:
            target_storage = archives.active_storage(target)
        except CommandError as error:
            raise CommandError(f"could not activate storage '{target}': {error}") from None
        command = " ".join(["vzdump", *args, *(f"--{key} {value}" for key, value in options.items())])
        print(f"INFO: starting new backup job: {command}")
        _PID_FILE.write_text(task.upid)
        failed = False
        for number in numbers:
            try:
                if number not in kinds:
                    raise CommandError(f"unable to find VM '{number}'")
                print(f"INFO: Starting Backup of VM {number} ({kinds[number].name})")
                with _locked(kinds[number], number):
                    _archive(kinds[number], number, target_storage, options, task)
                print(f"INFO: Finished Backup of VM {number} (00:00:00)")
            except CommandError as error:
                print(f"ERROR: Backup of VM {number} failed - {error}")
                failed = True
        _PID_FILE.unlink(missing_ok=True)
        print(f"INFO: Backup job finished {'with errors' if failed else 'successfully'}")
        if failed:
            raise CommandError("job errors")

    return run_task("vzdump", str(numbers[0]) if len(numbers) == 1 else "", body, tag="vzdump")


def main(argv: list[str]) -> int:
    """Back up guests and return the exit code."""
    return cfs.run(lambda: _dump(*arguments.split(argv)))
