"""A node's mounted file systems, and whether its network mounts respond."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from parsers.errors import ParseError
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts import load
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class Mount:
    """A mounted file system.

    Attributes:
        device: the block device, ZFS dataset or share.
        options: the options of the mount and of its superblock.
        hangs: the mount is a network mount that did not respond within the timeout.
        error: the error with which a network mount responded, such as ``Stale file handle``.
    """

    directory: str
    type: str
    device: str
    options: frozenset[str]
    hangs: bool = False
    error: str = ""


_NAME = "mounts"
_SOURCE = "/proc/self/mountinfo, stat -f"
_READ = shell_script(__package__, "mounts.sh")

_MOUNT = re.compile(r"mount (\d+) \S+ \S+ \S+ (\S+) (\S+)(?: \S+)*? - (\S+) (\S*) (\S+).*")
_PROBE = re.compile(r"probe (\d+)")
_EXIT = re.compile(r"exit (\d+) (\d+) (.*)")
_ESCAPE = re.compile(r"\\([0-7]{3})")
_STAT_FAILED = 1
_SIGNALED = 128
_NOT_A_FAULT = frozenset({"Permission denied", "No such file or directory", "Required key not available"})
"""The mount belongs to another user, or has just been unmounted."""


def parse_mounts(answers: Answers) -> Seen[tuple[Mount, ...]]:
    """Return the mounts in the order in which they were mounted.

    If the source timed out, its partial output shows which mounts hang. On an overloaded node it proves nothing.
    """
    answer, sample = answers.by_name.get(_NAME), load.highest(answers.load_samples)
    if answer is not None and answer.timed_out and not (sample and sample.is_overloaded):
        finished = replace(answers, by_name={_NAME: replace(answer, exit=0)}).read(_NAME, _SOURCE, _mounts)
        if any(mount.hangs for mount in finished.or_else(())):
            return finished
    return answers.read(_NAME, _SOURCE, _mounts)


def _mounts(text: str) -> tuple[Mount, ...]:
    mounts: dict[str, Mount] = {}
    for line in filter(None, text.split("\n")):
        if match := _MOUNT.fullmatch(line):
            number, directory, options, type_, device, shared_options = match.groups()
            all_options = frozenset(f"{options},{shared_options}".split(","))
            mounts[number] = Mount(_unescape(directory), type_, _unescape(device), all_options)
        elif (match := _PROBE.fullmatch(line)) and match[1] in mounts:
            mounts[match[1]] = replace(mounts[match[1]], hangs=True)
        elif (match := _EXIT.fullmatch(line)) and match[1] in mounts:
            status, error = int(match[2]), match[3]
            if _STAT_FAILED < status < _SIGNALED:
                raise ParseError("mounts", f"cannot probe {mounts[match[1]].directory}", excerpt=error[:80])
            is_fault = status == _STAT_FAILED and _is_fault(mounts[match[1]], error)
            mounts[match[1]] = replace(mounts[match[1]], hangs=status >= _SIGNALED, error=error if is_fault else "")
        else:
            raise ParseError("mounts", "expected a line of /proc/self/mountinfo", excerpt=line[:80])
    return tuple(mounts.values())


def _is_fault(mount: Mount, error: str) -> bool:
    # Without Kerberos, an NFS server denies the probe only if it no longer exports the share to this node.
    is_export_revoked = error == "Permission denied" and mount.type.startswith("nfs") and "sec=sys" in mount.options
    return is_export_revoked or error not in _NOT_A_FAULT


def _unescape(text: str) -> str:
    return _ESCAPE.sub(lambda match: chr(int(match[1], 8)), text)


def is_below(path: str, directory: str) -> bool:
    """Check that *path* is *directory* or lies inside it."""
    return f"{path}/".startswith(f"{directory.rstrip('/')}/")


def mount_of(path: str, mounts: tuple[Mount, ...]) -> Mount | None:
    """Return the mount that holds *path*. Symbolic links are not resolved."""
    holders = (mount for mount in reversed(mounts) if is_below(path, mount.directory))
    return max(holders, key=lambda mount: len(mount.directory), default=None)


# Proxmox VE itself gives a mount 2 s before it reports the storage as unreachable.
MOUNTS = ParsedSection(_NAME, (Source(_NAME, _READ, 4),), parse_mounts, notes_only=True)
"""The root file system, the other disk file systems, and the network mounts with their state."""
