"""How much of a node's CPUs, root disk and storages is in use.

``pvesm status`` is slow and can hang, so the storages come from the statistics that pvestatd publishes every 10 s.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Answers, Source, expecting


@dataclass(frozen=True, slots=True)
class Usage:
    """The total and the used amount of something, in bytes or inodes."""

    total: int
    used: int

    @property
    def share(self) -> float:
        """The used share, from 0 to 1; 0 if there is no total."""
        return self.used / self.total if self.total else 0.0

    @property
    def free(self) -> int:
        """The unused amount."""
        return max(0, self.total - self.used)


@dataclass(frozen=True, slots=True)
class RootDisk:
    """The root file system. As in ``df``, *space* excludes the reserved blocks. btrfs reports no inodes."""

    space: Usage
    inodes: Usage


@dataclass(frozen=True, slots=True)
class Statistics:
    """What the node's pvestatd has published recently.

    Attributes:
        cpus, cpu_share: the number of CPUs, and their used share from 0 to 1; None without a recent value.
        storages: the active storages by ID.
        silent_seconds: for how long pvestatd has published nothing, at least; None if that is unknown.
    """

    cpus: int | None
    cpu_share: float | None
    storages: Mapping[str, Usage]
    silent_seconds: float | None = None


# The file ends in a NUL byte. Its keys are pve2-TYPE/... up to Proxmox VE 8, and pve-TYPE-9.0/... since then.
# Without any entry, the PID files show whether pmxcfs or pvestatd has only just started.
_STATISTICS = """\
read -r own </proc/sys/kernel/hostname
LC_ALL=C grep -aE "^pve2?-(node|storage)[-0-9.]*/${own%%.*}[:/]" /etc/pve/.rrd && return
[ $? = 1 ] || return
[ ! -e /run/pvestatd.pid ] || stat -c 'started %Y' /run/pvestatd.pid /run/pve-cluster.pid 2>/dev/null || :
"""
_NODE = re.compile(r"pve2?-node[-0-9.]*/[^:]+:[^:]*:[^:]*:(\d{1,12}):[^:]*:(\d{1,6}):(\d+(?:\.\d+)?(?:e-\d+)?):")
"""Uptime, subscription level, time, load average, CPUs, used share of the CPUs."""
_STORAGE = re.compile(r"pve2?-storage[-0-9.]*/[^/]+/([^:]+):(\d{1,12}):(\d{1,20}):(\d{1,20})(?::|$)")
_STARTED = re.compile(r"^started (\d{1,12})$", re.MULTILINE)
_MAX_AGE_SECONDS = 120
_KEPT_SECONDS = 300
"""pmxcfs removes an entry that is older."""


def read_disk_usage(text: str) -> RootDisk:
    """Parse the block and inode counts that ``stat -f`` prints."""
    with expecting("stat -f", "expected block and inode counts", text):
        block_size, blocks, free, available, inodes, free_inodes = map(int, text.split())
    used = blocks - free
    return RootDisk(Usage((used + available) * block_size, used * block_size), Usage(inodes, inodes - free_inodes))


def parse_statistics(answers: Answers) -> Seen[Statistics]:
    """Return the recent statistics of the node itself. Undefined and outdated values are left out."""
    return answers.read("statistics", "/etc/pve/.rrd", lambda text: _statistics(text, answers.began))


def _statistics(text: str, now: float) -> Statistics:
    lines, oldest = text.splitlines(), now - _MAX_AGE_SECONDS
    # After an upgrade, the old and the new key are both listed for some minutes. The newer value wins.
    nodes = [(int(match[1]), int(match[2]), float(match[3])) for match in filter(None, map(_NODE.match, lines))]
    storages = sorted(filter(None, map(_STORAGE.match, lines)), key=lambda match: int(match[2]))
    newest = max((node for node in nodes if node[0] >= oldest), default=None)
    updates = [*(node[0] for node in nodes), *(int(match[2]) for match in storages)]
    return Statistics(
        cpus=newest[1] if newest else None,
        cpu_share=min(1.0, newest[2]) if newest else None,
        storages={match[1]: Usage(int(match[3]), int(match[4])) for match in storages if int(match[2]) >= oldest},
        silent_seconds=now - max(updates) if updates else _seconds_without_entry(text, now),
    )


def _seconds_without_entry(text: str, now: float) -> float | None:
    starts = [int(start) for start in _STARTED.findall(text)]
    return min(now - max(starts), _KEPT_SECONDS) if len(starts) == 2 else None


_ROOT = Source("root-disk", "stat -f -c '%S %b %f %a %c %d' /", 2, quick=True, inline=True)
_PUBLISHED = Source("statistics", _STATISTICS, 2, needs_pmxcfs=True, quick=True, inline=True)
ROOT_DISK = section_of(_ROOT, "stat -f /", read_disk_usage, notes_only=True)
"""The used space and inodes of the root file system."""
STATISTICS = ParsedSection("statistics", (_PUBLISHED,), parse_statistics, notes_only=True)
"""The usage of the CPUs and storages according to pvestatd."""
