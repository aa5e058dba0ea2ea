"""The emulated `zfs` command. `tests/support/zfs_sequences.py` compares its behavior with OpenZFS."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Mapping

from . import datasets, destroy, encryption, listing, mounts, receive, snapshots, stream
from .arguments import UsageError
from .store import Store, ZfsError

Command = Callable[[Store, list[str]], None]


def locked(command: Command) -> Command:
    """Run a command under the pool's lock. Commands that can block on a pipe take the lock themselves."""

    def run_locked(store: Store, argv: list[str]) -> None:
        with store.lock():
            command(store, argv)

    return run_locked


_COMMANDS: dict[str, Command] = {
    "bookmark": locked(snapshots.bookmark),
    "clone": locked(datasets.clone),
    "create": datasets.create,
    "destroy": locked(destroy.destroy),
    "get": listing.get,
    "hold": locked(snapshots.hold),
    "holds": snapshots.holds,
    "inherit": locked(datasets.inherit),
    "list": listing.list_,
    "load-key": encryption.load_key,
    "mount": locked(mounts.mount),
    "receive": receive.command,
    "recv": receive.command,
    "release": locked(snapshots.release),
    "rename": locked(datasets.rename),
    "rollback": locked(destroy.rollback),
    "send": stream.command,
    "set": locked(datasets.set_properties),
    "snap": locked(snapshots.snapshot),
    "snapshot": locked(snapshots.snapshot),
    "umount": locked(mounts.unmount),
    "unload-key": locked(encryption.unload_key),
    "unmount": locked(mounts.unmount),
}


def dispatch(commands: Mapping[str, Command], store: Store, argv: list[str]) -> int:
    """Run a subcommand, print its error, and return the exit code."""
    if not argv or argv[0] not in commands:
        print(f"unrecognized command '{argv[0]}'" if argv else "missing command", file=sys.stderr)
        return 2
    try:
        commands[argv[0]](store, argv[1:])
        sys.stdout.flush()
    except UsageError as error:
        print(f"{error}\nusage:\n\t{argv[0]}", file=sys.stderr)
        return 2
    except ZfsError as error:
        if str(error):
            print(error, file=sys.stderr)
        return error.exit_code
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        return 1
    return 0


def run(store: Store, argv: list[str]) -> int:
    """Run `zfs` on a pool, and return the exit code."""
    return dispatch(_COMMANDS, store, argv)


def main(argv: list[str]) -> int:
    """Run `zfs` on this node's pool."""
    return run(Store(), argv)
