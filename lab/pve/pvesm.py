"""`pvesm`: status, list, path, alloc, free, add, set, extractconfig, and `import` for replication and migration."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable

from . import arguments, cfs, storage
from .cfs import CommandError
from .layout import ETC_PVE, node_name
from .storage import Storage, Volume
from .zfs.values import size
from .zfs_plugin import ZfsPlugin

Options = dict[str, str]

_KIB = 1024
_UNREACHABLE = ".invalid"
"""The domain of storage servers that are offline. All other servers count as online."""


def _sizes(entry: Storage, zfs: ZfsPlugin) -> tuple[int, int]:
    """Return the total and used bytes of a storage."""
    if not entry.is_zfs:
        return entry.backend.sizes(entry)
    available, used = map(int, zfs.get("available,used", entry.options["pool"]))
    return available + used, used


def active_sizes(storages: dict[str, Storage]) -> dict[str, tuple[int, int]]:
    """Return the total and used bytes of the storages that are active on this node."""
    sizes = {}
    for name, entry in storages.items():
        if entry.is_on(node_name()) and not entry.options.get("server", "").endswith(_UNREACHABLE):
            with contextlib.suppress(CommandError):
                sizes[name] = _sizes(entry, ZfsPlugin())
    return sizes


def _status(_args: list[str], options: Options) -> int:
    from .archives import activation_error, has_content

    zfs = ZfsPlugin()
    rows: list[tuple[str, ...]] = []
    for entry in storage.read().values():
        if options.get("storage", entry.name) != entry.name:
            continue
        if "content" in options and not any(has_content(entry, content) for content in options["content"].split(",")):
            continue
        if not entry.is_on(node_name()):
            rows.append((entry.name, entry.type, "disabled", "0", "0", "0", "N/A"))
            continue
        try:
            if problem := activation_error(entry):
                raise CommandError(problem)
            total, used = _sizes(entry, zfs)
        except CommandError as error:
            print(error, file=sys.stderr)
            rows.append((entry.name, entry.type, "inactive", "0", "0", "0", "0.00%"))
            continue
        numbers = (str(number // _KIB) for number in (total, used, total - used))
        rows.append((entry.name, entry.type, "active", *numbers, f"{used / total * 100:.2f}%"))
    width = max([4, *(len(row[0]) for row in rows)])
    heads = ("Name", "Type", "Status", "Total (KiB)", "Used (KiB)", "Available (KiB)", "%")
    for row in (heads, *rows):
        print(f"{row[0]:<{width}} {row[1]:>10} {row[2]:>10} {row[3]:>15} {row[4]:>15} {row[5]:>15} {row[6]:>8}")
    return 0


def volumes_on(entry: Storage, zfs: ZfsPlugin) -> list[tuple[Volume, int]]:
    """Return the volumes of a storage with their sizes in bytes."""
    sizes = zfs.volume_sizes(entry.options["pool"]) if entry.is_zfs else entry.backend.volumes(entry)
    return [(Volume(entry, name), number) for name, number in sizes.items()]


def _list(args: list[str], options: Options) -> int:
    from . import archives

    arguments.check_count(args, "pvesm list <storage> [OPTIONS]", least=1)
    target = storage.read().get(args[0])
    if target is None:
        raise CommandError(f"storage '{args[0]}' does not exist")
    if options.get("content") == "backup":
        print(archives.table(archives.listing(target.name, options.get("vmid", ""))), end="")
        return 0
    containers = {file.stem for file in ETC_PVE.glob("nodes/*/lxc/*.conf")}
    items: list[archives.Item] = []
    for volume, number in volumes_on(target, ZfsPlugin()):
        # The owner's configuration decides the content type, and only the storage's own content types are listed.
        vmid, name = str(volume.owner), volume.name
        content = "rootdir" if vmid in containers else "images"
        if options.get("vmid", vmid) == vmid and archives.has_content(target, content):
            form = "subvol" if volume.is_file_system else name.rpartition(".")[2] if "." in name else "raw"
            items.append({"volid": volume.id, "format": form, "content": content, "size": number, "vmid": vmid})
    print(archives.table(items), end="")
    return 0


def _list_for_perl(args: list[str], _options: Options) -> int:
    """Print the volumes of a VMID for the stand-in of ``PVE::Storage::vdisk_list``, whatever their content type."""
    from . import archives

    name, vmid = args
    for volume, _ in volumes_on(archives.active_storage(name), ZfsPlugin()):
        if volume.owner == int(vmid):
            print(volume.id)
    return 0


def _path(args: list[str], _options: Options) -> int:
    arguments.check_count(args, "pvesm path <volume>", least=1)
    print(storage.volume(args[0]).path)
    return 0


def _extract_config(args: list[str], _options: Options) -> int:
    from . import archives

    arguments.check_count(args, "pvesm extractconfig <volume>", least=1)
    print(archives.configuration(args[0]))
    return 0


def _alloc(args: list[str], _options: Options) -> int:
    arguments.check_count(args, "pvesm alloc <storage> <vmid> <filename> <size> [OPTIONS]", least=4)
    volume = storage.volume(f"{args[0]}:{args[2]}")
    text = args[3] if not args[3].isdigit() else f"{args[3]}K"
    storage.allocate(volume, size(text), ZfsPlugin())
    print(f"successfully created '{volume.id}'")
    return 0


def _free(args: list[str], _options: Options) -> int:
    arguments.check_count(args, "pvesm free <volume> [OPTIONS]", least=1)
    volume, zfs = storage.volume(args[0]), ZfsPlugin()
    if volume.storage.is_zfs and not storage.exists(volume, zfs):
        raise CommandError(f"zfs error: cannot open '{volume.dataset}': dataset does not exist", 2)
    storage.free(volume, zfs)
    print(f"Removed volume '{volume.id}'")
    return 0


def _import(args: list[str], options: Options) -> int:
    from . import volume_stream

    arguments.check_count(args, "pvesm import <volume> <format> <filename> [OPTIONS]", least=3)
    volume, zfs = storage.volume(args[0]), ZfsPlugin()
    if not volume.storage.is_zfs:
        volume_stream.unpack(volume, sys.stdin.buffer)
        return 0
    zfs.receive(volume.dataset, options.get("base"))
    print(f"successfully imported '{volume.id}'")
    return 0


def _add(args: list[str], options: Options) -> int:
    from . import backup_server

    arguments.check_count(args, "pvesm add <type> <storage> [OPTIONS]", least=2)
    storage_type, name = args
    if name in storage.read():
        raise CommandError(f"create storage failed: storage ID '{name}' already defined")
    if "password" in options:
        cfs.write(backup_server.secret_file(name, "pw"), f"{options.pop('password')}\n")
    if options.get("encryption-key") == "autogen":
        options["encryption-key"], key = backup_server.new_key()
        cfs.write(backup_server.secret_file(name, "enc"), key)
    new_storage = Storage(name, storage_type, options)
    new_storage.backend.prepare(new_storage)
    file = ETC_PVE / "storage.cfg"
    section = "".join(f"\t{key} {value}\n" for key, value in options.items())
    cfs.write(file, f"{cfs.read_once(file).rstrip()}\n\n{storage_type}: {name}\n{section}\n")
    return 0


def _set(args: list[str], options: Options) -> int:
    arguments.check_count(args, "pvesm set <storage> [OPTIONS]", least=1)
    storage.change(args[0], options)
    return 0


_COMMANDS: dict[str, Callable[[list[str], Options], int]] = {
    "status": _status,
    "list": _list,
    "path": _path,
    "extractconfig": _extract_config,
    "alloc": _alloc,
    "free": _free,
    "import": _import,
    "add": _add,
    "set": _set,
    "x-lab-volumes": _list_for_perl,
}


def main(argv: list[str]) -> int:
    """Run one pvesm command."""
    command = _COMMANDS.get(argv[0]) if argv else None

    def body() -> int:
        if command is None:
            error = f"ERROR: unknown command 'pvesm {argv[0]}'\n" if argv else "ERROR: no command specified\n"
            raise CommandError(f"{error}USAGE: pvesm <COMMAND> [ARGS] [OPTIONS]")
        return command(*arguments.split(argv[1:]))

    return cfs.run(body)
