"""Whether /etc/pve is mounted, responsive and writable, and the members and guests that pmxcfs lists."""

from __future__ import annotations

from dataclasses import dataclass

from parsers import pmxcfs_members, pmxcfs_vmlist
from parsers.errors import ParseError
from parsers.pmxcfs_members import Members
from parsers.pmxcfs_vmlist import VmList
from pvefleet.facts.observation import Seen
from pvefleet.facts.sources import Answers, ParseCache, Source, read_generated


@dataclass(frozen=True, slots=True)
class Pmxcfs:
    """The state of pmxcfs on one node: whether /etc/pve is mounted, and whether pmxcfs allows writes."""

    mounted: bool
    writable: bool


_NOT_MOUNTED = 3

PROBE = Source(
    "pmxcfs",
    # The mount table is readable even if the mount hangs. Without the mount, /etc/pve is a plain writable directory,
    # which must not be mistaken for pmxcfs.
    f"grep -q ' /etc/pve fuse' /proc/self/mounts || exit {_NOT_MOUNTED}; "
    "cat /etc/pve/.version >/dev/null && stat -c %A /etc/pve/local",
    2,
)
SOURCES = (
    Source("members", read_generated("/etc/pve/.members"), 2, needs_pmxcfs=True, quick=True),
    Source("vmlist", read_generated("/etc/pve/.vmlist"), 2, needs_pmxcfs=True, quick=True),
)
FOLDERS = Source("node-folders", "cd /etc/pve/nodes && echo *", 2, needs_pmxcfs=True, quick=True)


def pmxcfs(answers: Answers) -> Seen[Pmxcfs]:
    """Return whether /etc/pve is mounted and writable. A hung mount gives a problem of kind ``TIMED_OUT``."""

    def parse(text: str) -> Pmxcfs:
        if answers.by_name["pmxcfs"].exit == _NOT_MOUNTED:
            return Pmxcfs(mounted=False, writable=False)
        mode = text.strip()
        if len(mode) != 10 or not mode.startswith("l"):
            raise ParseError("pmxcfs", "expected the file mode of a symlink", excerpt=text[:80])
        return Pmxcfs(mounted=True, writable=mode[2] == "w")

    return answers.read("pmxcfs", "/etc/pve", parse, exits=(0, _NOT_MOUNTED))


def members(answers: Answers) -> Seen[Members]:
    """Return ``/etc/pve/.members``."""
    return answers.read("members", "/etc/pve/.members", pmxcfs_members.read)


def folders(answers: Answers) -> Seen[tuple[str, ...]] | None:
    """Return the names of the directories in ``/etc/pve/nodes``, or None if they were not requested."""
    if FOLDERS.name not in answers.by_name:
        return None
    return answers.read(FOLDERS.name, "/etc/pve/nodes", lambda text: tuple(text.split()))


def guests_owned(answers: Answers, alike: ParseCache) -> Seen[VmList]:
    """Return ``/etc/pve/.vmlist``: every guest of the cluster with the node that owns its config."""
    return answers.read("vmlist", "/etc/pve/.vmlist", alike.cached(pmxcfs_vmlist.read))
