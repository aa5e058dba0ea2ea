"""`qmrestore`: a machine from what the lab's `vzdump` has written."""

from __future__ import annotations

from . import arguments, cfs
from .guests import QEMU
from .vzdump import restore

_USAGE = "qmrestore <archive> <vmid> [OPTIONS]"


def main(argv: list[str]) -> int:
    """Restore one."""

    def body() -> int:
        words, options = arguments.split(argv)
        arguments.count(words, _USAGE, least=2)
        return restore(QEMU, arguments.vmid(words[1], _USAGE), words[0], options)

    return cfs.run(body)
