"""Emulate `qm`: list, status, create, showcmd, set, suspend, resume, guest cmd, and what it shares with `pct`."""

from __future__ import annotations

import re
import time

from . import cfs, guest_cli, guest_config, guests, identity, snapshot_cli
from .cfs import CommandError
from .guests import QEMU
from .layout import ETC_PVE
from .tasks import Task

_DISK = re.compile(r"(?:ide|sata|scsi|virtio|efidisk|tpmstate)\d+")
_NET = re.compile(r"net\d+")
_AGENT_PING_SECONDS = 3.0


def _qmp_status(vmid: int) -> str:
    from . import qmp

    return qmp.status(vmid)


def _list(_args: list[str], flags: dict[str, str]) -> int:
    vmids = guests.local(QEMU)
    if vmids:
        print(f"{'VMID':>10} {'NAME':<20} {'STATUS':<10} {'MEM(MB)':<10} {'BOOTDISK(GB)':>12} {'PID':<10}")
    for vmid in vmids:
        options = guest_cli.load(QEMU, vmid)
        pid = guests.pid(QEMU, vmid)
        name, status = options.get("name", f"VM {vmid}"), "running" if pid else "stopped"
        if pid and "full" in flags:
            status = _qmp_status(vmid)
        memory, disk = options.get("memory", "512"), guests.bootdisk_gib(options)
        print(f"{vmid:>10} {name:<20} {status:<10} {memory:<10} {disk:>12.2f} {pid:<10}")
    return 0


def _status(args: list[str], options: dict[str, str]) -> int:
    vmid = guest_cli.vmid(args, "qm status <vmid> [OPTIONS]")
    config = guest_cli.load(QEMU, vmid)
    pid = guests.pid(QEMU, vmid)
    status = "running" if pid else "stopped"
    if "verbose" in options:
        print(f"name: {config.get('name', f'VM {vmid}')}")
        if pid:
            print(f"pid: {pid}\nqmpstatus: {_qmp_status(vmid)}")
    elif pid:
        status = _qmp_status(vmid)
    print(f"status: {status}")
    return 0


def _suspend(args: list[str], _options: dict[str, str]) -> int:
    """Pause a VM. `--todisk` is not emulated."""
    from . import qmp

    vmid = guest_cli.vmid(args, "qm suspend <vmid> [OPTIONS]")
    guest_cli.load(QEMU, vmid, 255)
    if not guests.pid(QEMU, vmid):
        raise CommandError(f"VM {vmid} not running")
    return guest_cli.task(QEMU, "pause", vmid, lambda _task: qmp.command(vmid, "stop"))


def _resume(args: list[str], _options: dict[str, str]) -> int:
    from . import qmp

    vmid = guest_cli.vmid(args, "qm resume <vmid> [OPTIONS]")
    config = guest_cli.load(QEMU, vmid, 255)
    hibernated = config.get("lock") == "suspended"
    if not hibernated and not guests.pid(QEMU, vmid):
        raise CommandError(f"VM {vmid} not running")

    def body(task: Task) -> None:
        if hibernated:
            guest_cli.boot(QEMU, vmid, config, task)
        elif qmp.status(vmid) != "running":
            if config.get("lock") != "backup":
                guest_cli.refuse_locked(QEMU, config)
            qmp.command(vmid, "cont")

    return guest_cli.task(QEMU, "resume", vmid, body)


def _guest(args: list[str], _options: dict[str, str]) -> int:
    """Run `guest cmd VMID ping`. Other commands of the guest agent are not emulated."""
    import socket

    usage = "qm guest cmd <vmid> <command>"
    if args[:1] != ["cmd"] or args[2:] != ["ping"]:
        raise CommandError(f"400 Parameter verification failed.\n{usage}")
    vmid = guest_cli.vmid(args[1:2], usage)
    if "agent" not in guest_cli.load(QEMU, vmid):
        raise CommandError("No QEMU guest agent configured")
    if not guests.pid(QEMU, vmid):
        raise CommandError(f"VM {vmid} is not running")
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(_AGENT_PING_SECONDS)
        try:
            connection.connect(str(guests.PIDS["qemu"] / f"{vmid}.qga"))
            connection.sendall(b'{"execute": "guest-ping"}\n')
            answered = bool(connection.recv(4096))
        except OSError:
            answered = False
    if not answered:
        raise CommandError("QEMU guest agent is not running")
    return 0


def _create(args: list[str], options: dict[str, str]) -> int:
    vmid = guest_cli.vmid(args, "qm create <vmid> [OPTIONS]")
    if "archive" in options:
        from .restore import restore

        return restore(QEMU, vmid, options.pop("archive"), options)
    import uuid

    cfs.require_quorum()
    owner = guests.owner(vmid)
    if owner is not None:
        raise CommandError(f"unable to create VM {vmid} - VM {vmid} already exists on node '{owner}'")
    identity.reserve_vmid(vmid)
    start = options.pop("start", "0") == "1"
    for key in ("storage", "force", "unique", "pool"):
        options.pop(key, None)
    config = dict(options)
    for key in sorted(key for key in options if _DISK.fullmatch(key)):
        config[key] = guest_cli.allocate(options[key], vmid, config, container=False)
        if config[key] != options[key]:
            print(f"{key}: successfully created disk '{config[key]}'")
    boot = sorted((key for key in config if _DISK.fullmatch(key)), reverse=True) + sorted(
        filter(_NET.fullmatch, config)
    )
    config.setdefault("boot", f"order={';'.join(boot)}" if boot else " ")
    config |= {
        "meta": f"creation-qemu=10.0.13,ctime={int(time.time())}",
        "smbios1": f"uuid={uuid.uuid4()}",
        "vmgenid": str(uuid.uuid4()),
    }
    for key in filter(_NET.fullmatch, options):
        if "=" not in config[key].split(",")[0]:
            model, _, rest = config[key].partition(",")
            config[key] = f"{model}={_mac(vmid, key)},{rest}".rstrip(",")
    identity.write_config(
        ETC_PVE / guests.path(QEMU, vmid), guests.text({key: value.strip() for key, value in config.items()})
    )
    if start:
        guests.start(QEMU, vmid, config)
    return 0


def _mac(vmid: int, key: str) -> str:
    import hashlib

    digest = hashlib.sha1(f"{vmid}{key}".encode(), usedforsecurity=False).hexdigest().upper()
    return "BC:24:11:" + ":".join(digest[start : start + 2] for start in (0, 2, 4))


def _showcmd(args: list[str], _options: dict[str, str]) -> int:
    import shlex

    vmid = guest_cli.vmid(args, "qm showcmd <vmid> [OPTIONS]")
    print(shlex.join(guests.command(QEMU, vmid, guest_cli.load(QEMU, vmid))))
    return 0


def _set(args: list[str], options: dict[str, str]) -> int:
    vmid = guest_cli.vmid(args, "qm set <vmid> [OPTIONS]")
    config, skips_lock = guest_cli.load(QEMU, vmid), options.pop("skiplock", "0") != "0"
    removed = re.split(r"[,; ]+", options.pop("delete", "")) if "delete" in options else []
    changes = "".join(f" -{key} {value}" for key, value in options.items())
    print(f"update VM {vmid}:{changes}{''.join(f' -delete {key}' for key in removed)}", flush=True)
    if "vmstate" in removed and config.get("lock") == "suspended":
        removed += ["lock", "runningmachine", "runningcpu"]
    elif not skips_lock:
        guest_cli.refuse_locked(QEMU, config)
    _edit(vmid, options, removed)
    return 0


def _edit(vmid: int, changes: dict[str, str], removed: list[str]) -> None:
    """Change a VM's current options. A detached or replaced disk is kept as an unused disk."""
    full_config = guest_config.load(QEMU, vmid)
    before = guest_config.volumes(QEMU, full_config.options)
    for key, value in changes.items():
        is_disk = _DISK.fullmatch(key)
        full_config.options[key] = (
            guest_cli.allocate(value, vmid, full_config.options, container=False) if is_disk else value
        )
    for key in removed:
        full_config.options.pop(key, "")
    guest_config.keep_as_unused(QEMU, full_config.options, before.values())
    guest_config.save(QEMU, vmid, full_config)


def _migrate(args: list[str], options: guest_cli.Options) -> int:
    from . import migration  # Deferred, so that the other subcommands start faster.

    return migration.migrate(QEMU)(args, options)


_COMMANDS = {
    "migrate": _migrate,
    **guest_cli.common(QEMU),
    **snapshot_cli.commands(QEMU),
    "list": _list,
    "status": _status,
    "create": _create,
    "showcmd": _showcmd,
    "set": _set,
    "suspend": _suspend,
    "resume": _resume,
    "guest": _guest,
}


def main(argv: list[str]) -> int:
    """Run one qm command."""
    return guest_cli.run(QEMU, _COMMANDS, argv)
