"""The running kernel, the bootable kernels, and whether the SSH session comes from the node itself."""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, values_by_label


@dataclass(frozen=True, slots=True)
class NextBoot:
    """The facts that matter for a node's next boot.

    Attributes:
        running: the running kernel.
        installed: all installed kernels.
        pinned: the kernel chosen with ``proxmox-boot-tool kernel pin``; empty if there is none.
        client_is_on_node: whether the SSH client runs on the node itself, and so would end with a reboot.
    """

    running: str
    installed: tuple[str, ...] = ()
    pinned: str = ""
    client_is_on_node: bool = False

    @property
    def kernel(self) -> str:
        """The kernel that would be booted: the pinned one if it is installed, otherwise the newest."""
        if self.pinned in self.installed:
            return self.pinned
        return max(self.installed, key=kernel_sort_key, default=self.running)


def kernel_sort_key(kernel: str) -> tuple[int, ...]:
    """Return a key that sorts kernels by version: ``6.8.12-9-pve`` before ``6.14.11-4-pve``."""
    return tuple(map(int, re.findall(r"[0-9]+", kernel)))


# A pin for the next boot takes precedence over a permanent pin.
_READ = """\
read -r kernel </proc/sys/kernel/osrelease && echo "running $kernel"
for file in /boot/vmlinuz-*; do [ ! -e "$file" ] || echo "installed ${file#/boot/vmlinuz-}"; done
for file in next-boot-pin proxmox-boot-pin; do
  if [ -s "/etc/kernel/$file" ] && read -r kernel <"/etc/kernel/$file"; then echo "pinned $kernel"; break; fi
done
set -- ${SSH_CONNECTION-}
[ $# -ne 4 ] || [ "$1" != "$3" ] || echo here
true
"""
SOURCES = (Source("next-boot", _READ, 2, quick=True, inline=True),)


def _parse(text: str) -> NextBoot:
    by_label = values_by_label("next-boot", "unexpected line", ("running", "installed", "pinned", "here"), text)
    if len(by_label["running"]) != 1:
        raise ParseError("next-boot", "expected the version of the running kernel", excerpt=text[:80])
    return NextBoot(
        by_label["running"][0], tuple(by_label["installed"]), "".join(by_label["pinned"][:1]), bool(by_label["here"])
    )


NEXT_BOOT = section_of(SOURCES[0], "/boot", _parse, notes_only=True)
"""The running kernel, the bootable kernels, and whether pvefleet itself is running on the node."""
