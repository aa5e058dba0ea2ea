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


DATABASE_PATH = "/var/lib/pve-cluster/config.db"
_NOT_MOUNTED = 3

# The mount table is readable even if the mount hangs. Without the mount, /etc/pve is a plain writable directory, which
# must not be mistaken for pmxcfs. `read` costs one system call per byte, so grep searches a long table.
# cat runs only after a failed read, to report the cause.
_PROBE = f"""\
lines=0 mounted=
while [ $((lines += 1)) -le 40 ] && read -r _ directory type _; do
  case "$directory $type" in '/etc/pve fuse'*) mounted=yes; break ;; esac
done </proc/self/mounts
[ -n "$mounted" ] || grep -q ' /etc/pve fuse' /proc/self/mounts || exit {_NOT_MOUNTED}
{{ read -r _ </etc/pve/.version; }} 2>/dev/null || cat /etc/pve/.version >/dev/null || exit
stat -c %A /etc/pve/local
"""
PROBE = Source("pmxcfs", _PROBE, 2)
SOURCES = (
    Source("members", read_generated("/etc/pve/.members"), 2, needs_pmxcfs=True, quick=True, inline=True),
    Source("vmlist", read_generated("/etc/pve/.vmlist"), 2, needs_pmxcfs=True, quick=True, inline=True),
)
FOLDERS = Source("node-folders", "cd /etc/pve/nodes && echo *", 2, needs_pmxcfs=True, quick=True, inline=True)


def pmxcfs(answers: Answers) -> Seen[Pmxcfs]:
    """Return whether /etc/pve is mounted and writable. A hung mount gives a problem of kind ``TIMED_OUT``."""

    def parse(text: str) -> Pmxcfs:
        if answers.by_name["pmxcfs"].exit == _NOT_MOUNTED:
            return Pmxcfs(mounted=False, writable=False)
        mode = text.strip()
        if len(mode) != 10 or not mode.startswith("l"):
            raise ParseError("pmxcfs", "expected the file mode of a symlink", excerpt=text[:80])
        return Pmxcfs(mounted=True, writable=mode[2] == "w")

    seen = answers.read("pmxcfs", "/etc/pve", parse, exits=(0, _NOT_MOUNTED))
    # A pmxcfs that has crashed leaves its mount behind. Its next start removes that mount.
    has_crashed = seen.problem is not None and "Transport endpoint is not connected" in seen.problem.message
    return Seen(seen.source, Pmxcfs(mounted=False, writable=False)) if has_crashed else seen


def members(answers: Answers) -> Seen[Members]:
    """Return ``/etc/pve/.members``."""
    return answers.read("members", "/etc/pve/.members", pmxcfs_members.read)


def folders(answers: Answers) -> Seen[tuple[str, ...]] | None:
    """Return the names of the directories in ``/etc/pve/nodes``, or None if they were not requested."""
    return answers.read_if_requested(FOLDERS.name, "/etc/pve/nodes", lambda text: tuple(text.split()))


def guests_owned(answers: Answers, alike: ParseCache) -> Seen[VmList]:
    """Return ``/etc/pve/.vmlist``: every guest of the cluster with the node that owns its config."""
    return answers.read("vmlist", "/etc/pve/.vmlist", alike.cached(pmxcfs_vmlist.read))
