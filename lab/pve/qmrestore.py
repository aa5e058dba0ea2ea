"""Emulate `qmrestore`, which restores a VM from an archive that the lab's `vzdump` has written."""

from __future__ import annotations

from . import arguments, cfs
from .cfs import CommandError
from .guests import QEMU
from .restore import OWN_OPTIONS, restore

_USAGE = "qmrestore <archive> <vmid> [OPTIONS]"


def main(argv: list[str]) -> int:
    """Restore a VM and return the exit code."""

    def body() -> int:
        args, options = arguments.split(argv)
        if unknown := sorted(options.keys() - OWN_OPTIONS):
            raise CommandError(f"Unknown option: {unknown[0]}\n400 unable to parse option\n{_USAGE}", 2)
        arguments.check_count(args, _USAGE, least=2)
        return restore(QEMU, arguments.vmid(args[1], _USAGE), args[0], options)

    return cfs.run(body)
