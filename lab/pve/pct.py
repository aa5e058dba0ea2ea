"""Emulate `pct`: list, status, create, restore, set, fsck, and the subcommands that it shares with `qm`."""

from __future__ import annotations

import re

from . import arguments, cfs, guest_cli, guest_config, guests, identity, snapshot_cli
from .cfs import CommandError
from .guests import LXC
from .layout import ETC_PVE

_VOLUME = re.compile(r"rootfs|mp\d+")


def _list(_args: list[str], _options: dict[str, str]) -> int:
    vmids = guests.local(LXC)
    if vmids:
        print(f"{'VMID':<10} {'Status':<10} {'Lock':<12} {'Name':<20}")
    for vmid in vmids:
        config = guest_cli.load(LXC, vmid)
        status = "running" if guests.pid(LXC, vmid) else "stopped"
        print(f"{vmid:<10} {status:<10} {config.get('lock', ''):<12} {config.get('hostname', f'CT{vmid}'):<20}")
    return 0


def _status(args: list[str], _options: dict[str, str]) -> int:
    vmid = guest_cli.vmid(args, "pct status <vmid> [OPTIONS]")
    guest_cli.load(LXC, vmid)
    print(f"status: {'running' if guests.pid(LXC, vmid) else 'stopped'}")
    return 0


def _create(args: list[str], options: dict[str, str]) -> int:
    usage = "pct create <vmid> <ostemplate> [OPTIONS]"
    arguments.check_count(args, usage, least=2)
    vmid = arguments.vmid(args[0], usage)
    cfs.require_quorum()
    owner = guests.owner(vmid)
    if owner is not None:
        raise CommandError(f"unable to create CT {vmid} - VM {vmid} already exists on node '{owner}'")
    identity.reserve_vmid(vmid)
    start = options.pop("start", "0") == "1"
    for key in ("storage", "force", "unique", "restore", "pool", "password"):
        options.pop(key, None)
    config = {"arch": "amd64", "memory": "512", "swap": "512", "rootfs": "local:4", "ostype": "debian"} | options
    if config.get("unprivileged") == "0":
        del config["unprivileged"]
    config.setdefault("hostname", f"CT{vmid}")
    for key in sorted(filter(_VOLUME.fullmatch, config), key=lambda key: (key != "rootfs", key)):
        config[key] = guest_cli.allocate(config[key], vmid, config, container=True)
    template = args[1].rpartition("/")[2]
    print(f"extracting archive '/var/lib/vz/template/cache/{template}'\nTotal bytes read: 51200 (50KiB, 76MiB/s)")
    identity.write_config(ETC_PVE / guests.path(LXC, vmid), guests.text(config))
    if start:
        guests.start(LXC, vmid, config)
    return 0


def _set(args: list[str], options: dict[str, str]) -> int:
    vmid = guest_cli.vmid(args, "pct set <vmid> [OPTIONS]")
    guest_cli.refuse_locked(LXC, guest_cli.load(LXC, vmid))
    full_config = guest_config.load(LXC, vmid)
    for key in filter(None, re.split(r"[,; ]+", options.pop("delete", ""))):
        volid = guest_config.volumes(LXC, {key: full_config.options.pop(key, "")}).get(key)
        if volid:
            spare = next(number for number in range(256) if f"unused{number}" not in full_config.options)
            full_config.options[f"unused{spare}"] = volid
    for key, value in options.items():
        is_volume = _VOLUME.fullmatch(key)
        full_config.options[key] = (
            guest_cli.allocate(value, vmid, full_config.options, container=True) if is_volume else value
        )
    guest_config.save(LXC, vmid, full_config)
    return 0


def _restore(args: list[str], options: dict[str, str]) -> int:
    from .restore import restore

    usage = "pct restore <vmid> <ostemplate> [OPTIONS]"
    if "delete" in options:
        raise CommandError(f"Unknown option: delete\n400 unable to parse option\n{usage}", 2)
    arguments.check_count(args, usage, least=2)
    return restore(LXC, arguments.vmid(args[0], usage), args[1], options)


def _fsck(args: list[str], options: dict[str, str]) -> int:
    from .real.containers import check_volume

    vmid = guest_cli.vmid(args, "pct fsck <vmid> [OPTIONS]")
    config, device = guest_cli.load(LXC, vmid), options.get("device", "rootfs")
    if device not in config:
        raise CommandError(f"cannot run command on non-existing mount point {device}")
    if guests.pid(LXC, vmid):
        raise CommandError("cannot run fsck when container is running")
    check_volume(config[device].partition(",")[0])
    return 0


def _migrate(args: list[str], options: guest_cli.Options) -> int:
    from . import migration  # Deferred, so that the other subcommands start faster.

    return migration.migrate(LXC)(args, options)


_COMMANDS = {
    "migrate": _migrate,
    **guest_cli.common(LXC),
    **snapshot_cli.commands(LXC),
    "fsck": _fsck,
    "list": _list,
    "status": _status,
    "create": _create,
    "restore": _restore,
    "set": _set,
}


def main(argv: list[str]) -> int:
    """Run one pct command."""
    return guest_cli.run(LXC, _COMMANDS, argv)
