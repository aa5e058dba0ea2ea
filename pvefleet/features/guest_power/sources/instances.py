"""An identifier for the process of each running guest. It changes when the guest is stopped and started again."""

from __future__ import annotations

import re
from collections.abc import Mapping

from parsers.errors import ParseError
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

_NAME = "guest-instances"
# A container has no PID file. The inode of the socket on which its monitor process listens serves the same purpose.
_READ = r"""
grep -Hs . /run/qemu-server/[1-9]*.pid
sed -n 's|^[^ ]* [^ ]* [^ ]* 00010000 [^ ]* [^ ]*  *\([0-9]*\) @\(/var/lib/lxc/[0-9]*/command\)$|\2:\1|p' \
  /proc/net/unix
"""
_LINE = re.compile(r"/(?:run/qemu-server|var/lib/lxc)/([0-9]+)(?:\.pid|/command):(.*)")


def _parse(text: str) -> Mapping[int, str]:
    instances = {}
    for number, line in enumerate(text.splitlines(), 1):
        if not (match := _LINE.fullmatch(line)):
            raise ParseError(_NAME, "expected a PID file or a socket", line=number, excerpt=line)
        instances[int(match[1])] = match[2]
    return instances


GUEST_INSTANCES = section_of(Source(_NAME, _READ, 3), "/run/qemu-server/*.pid, /proc/net/unix", _parse)
"""The process of each running guest, by VMID. A VM that has crashed may still be listed."""
