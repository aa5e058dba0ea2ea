"""The installed QEMU version and the machine versions of the running VMs, without the rest of ROOM."""

from __future__ import annotations

from pvefleet.facts.guests.prerequisites import QEMU, parse_qemu
from pvefleet.facts.section import ParsedSection

QEMU_VERSIONS = ParsedSection("qemu-versions", (QEMU,), parse_qemu)
