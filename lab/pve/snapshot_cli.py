"""The snapshot commands of `qm` and `pct`."""

from __future__ import annotations

import re
import sys
from pathlib import Path

from . import arguments, guest_config, snapshots
from .cfs import CommandError
from .guest_cli import Command, Options, load, program, task, vmid
from .guests import QEMU, Kind
from .snapshots import Snapshots

_NAME = re.compile(r"[a-z][a-z0-9_-]+", re.IGNORECASE)
_LONGEST_NAME = 40
_BLOCKS_VMSTATE = re.compile(r"amd-sev|intel-tdx|virtiofs\d+")
_LAST_LATIN1 = 0xFF
_ALLOWED_OPTIONS = {"snapshot": {"description"}, "delsnapshot": {"force"}, "rollback": {"start"}}
"""The options of each command. `qm snapshot` also takes `vmstate`."""


def commands(kind: Kind) -> dict[str, Command]:
    """Return the snapshot commands by name."""
    return {
        "snapshot": _snapshot(kind),
        "delsnapshot": _delsnapshot(kind),
        "rollback": _rollback(kind),
        "listsnapshot": _listsnapshot(kind),
    }


def _snapname(kind: Kind, action: str, args: list[str], options: Options) -> tuple[int, str]:
    usage = f"{program(kind)} {action} <vmid> <snapname> [OPTIONS]"
    with_memory = {"vmstate"} if kind is QEMU and action == "snapshot" else set[str]()
    for option in options.keys() - _ALLOWED_OPTIONS[action] - with_memory:
        raise CommandError(f"Unknown option: {option}\n400 unable to parse option\n{usage}")
    arguments.check_count(args, usage, least=2)
    number, name = arguments.vmid(args[0], usage), args[1]
    if not _NAME.fullmatch(name):
        problem = f"snapname: invalid format - invalid configuration ID '{name}'\n"
        raise CommandError(f"400 Parameter verification failed.\n{problem}\n{usage}", 2)
    if len(name) > _LONGEST_NAME:
        problem = f"snapname: value may only be {_LONGEST_NAME} characters long"
        raise CommandError(f"400 Parameter verification failed.\n{problem}\n{usage}", 2)
    load(kind, number)
    return number, name


def _snapshot(kind: Kind) -> Command:
    def command(args: list[str], options: Options) -> int:
        number, name = _snapname(kind, "snapshot", args, options)
        reserved = name == "current" or (name.lower() == "pending" if kind is QEMU else name == "vzdump")
        if reserved:
            raise CommandError(f"unable to use snapshot name '{name}' (reserved name)", 2)
        ram, text = options.get("vmstate", "0") in ("1", "on", "yes", "true"), options.get("description", "")
        blockers = [key for key in load(kind, number) if _BLOCKS_VMSTATE.fullmatch(key)] if ram else []
        if blockers:
            names = ", ".join(sorted({key.rstrip("0123456789") for key in blockers}))
            raise CommandError(f"Cannot live-migrate, snapshot (with RAM), or hibernate a VM with: {names}")
        return task(kind, "snapshot", number, lambda task: Snapshots(kind, number, task).take(name, text, ram=ram))

    return command


def _delsnapshot(kind: Kind) -> Command:
    def command(args: list[str], options: Options) -> int:
        number, name = _snapname(kind, "delsnapshot", args, options)
        force = options.get("force", "0") in ("1", "on", "yes", "true")
        return task(kind, "delsnapshot", number, lambda task: Snapshots(kind, number, task).delete(name, force=force))

    return command


def _rollback(kind: Kind) -> Command:
    def command(args: list[str], options: Options) -> int:
        number, name = _snapname(kind, "rollback", args, options)
        start = options.get("start", "0") in ("1", "on", "yes", "true")
        return task(kind, "rollback", number, lambda task: Snapshots(kind, number, task).rollback(name, start=start))

    return command


def _listsnapshot(kind: Kind) -> Command:
    def command(args: list[str], _options: Options) -> int:
        number = vmid(args, f"{program(kind)} listsnapshot <vmid>")
        load(kind, number)
        lines = snapshots.tree(guest_config.load(kind, number))
        if any(ord(letter) > _LAST_LATIN1 for line in lines for letter in line):
            module = Path("/usr/share/perl5/PVE/GuestHelpers.pm")
            print(f"Wide character in printf at {module} line 175.", file=sys.stderr)
        print("\n".join(lines))
        return 0

    return command
