"""An identifier for the process of each running guest. It changes when the guest is stopped and started again."""

from __future__ import annotations

import re
from collections.abc import Mapping

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

_NAME = "guest-instances"
# A container has no PID file. The inode of the socket on which its monitor process listens serves the same purpose.
_READ = r"""
grep -Hs . /run/qemu-server/[1-9]*.pid
sed -n 's|^[^ ]* [^ ]* [^ ]* 00010000 [^ ]* [^ ]*  *\([0-9]*\) @\(/var/lib/lxc/[0-9]*/command\)$|\2:\1|p' \
  /proc/net/unix
"""
_LINE = re.compile(r"/(?:run/qemu-server|var/lib/lxc)/([0-9]+)(?:\.pid|/command):(.*)")


def parse_guest_instances(answers: Answers) -> Seen[Mapping[int, str]]:
    """Return the identifiers by VMID. A VM that has crashed may still be listed."""
    return answers.read(_NAME, "/run/qemu-server/*.pid, /proc/net/unix", _parse)


def _parse(text: str) -> Mapping[int, str]:
    instances = {}
    for number, line in enumerate(text.splitlines(), 1):
        if not (match := _LINE.fullmatch(line)):
            raise ParseError(_NAME, "expected a PID file or a socket", line=number, excerpt=line)
        instances[int(match[1])] = match[2]
    return instances


GUEST_INSTANCES = ParsedSection(_NAME, (Source(_NAME, _READ, 3),), parse_guest_instances)
"""The process of each running guest, by VMID."""
