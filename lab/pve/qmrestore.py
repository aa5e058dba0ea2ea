"""`qmrestore`: a machine from what the lab's `vzdump` has written."""

from __future__ import annotations

from . import arguments, cfs
from .cfs import CommandError
from .guests import QEMU
from .restore import OWN_OPTIONS, restore

_USAGE = "qmrestore <archive> <vmid> [OPTIONS]"


def main(argv: list[str]) -> int:
    """Restore one."""

    def body() -> int:
        words, options = arguments.split(argv)
        if unknown := sorted(options.keys() - OWN_OPTIONS):
            raise CommandError(f"Unknown option: {unknown[0]}\n400 unable to parse option\n{_USAGE}", 2)
        arguments.count(words, _USAGE, least=2)
        return restore(QEMU, arguments.vmid(words[1], _USAGE), words[0], options)

    return cfs.run(body)
