"""NEXT_BOOT: the kernel that runs and those that could be booted; and does whoever looks stand on the node itself?"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class NextBoot:
    """What a node's next boot would bring.

    Attributes:
        running: the kernel that runs.
        installed: every kernel that is there.
        pinned: the one that ``proxmox-boot-tool kernel pin`` has chosen; empty where none is.
        asked_from_here: does the login that asks come from the node itself? It would end with the node.
    """

    running: str
    installed: tuple[str, ...] = ()
    pinned: str = ""
    asked_from_here: bool = False

    @property
    def kernel(self) -> str:
        """The kernel that would be booted: the pinned one if it is there, else the newest."""
        if self.pinned in self.installed:
            return self.pinned
        return max(self.installed, key=age, default=self.running)


def age(kernel: str) -> tuple[int, ...]:
    """Return what sorts kernels by age: ``6.8.12-9-pve`` before ``6.14.11-4-pve``."""
    return tuple(map(int, re.findall(r"[0-9]+", kernel)))


# What is pinned for the next boot alone comes before what is pinned for good.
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
SOURCES = (Source("next-boot", _READ, 2, quick=True),)


def next_boot(answers: Answers) -> Seen[NextBoot]:
    """Return what the node's next boot would bring."""
    return answers.read("next-boot", "/boot", _parse)


def _parse(text: str) -> NextBoot:
    said: dict[str, list[str]] = {"running": [], "installed": [], "pinned": [], "here": []}
    for line in text.splitlines():
        what, _, kernel = line.partition(" ")
        if what not in said:
            raise ParseError("next-boot", "unexpected line", excerpt=line[:80])
        said[what].append(kernel)
    if len(said["running"]) != 1:
        raise ParseError("next-boot", "expected the version of the running kernel", excerpt=text[:80])
    return NextBoot(said["running"][0], tuple(said["installed"]), "".join(said["pinned"][:1]), bool(said["here"]))


NEXT_BOOT = ParsedSection("next-boot", SOURCES, next_boot, notes_only=True)
"""The running kernel, the bootable kernels, and whether pvefleet itself is running on the node."""
