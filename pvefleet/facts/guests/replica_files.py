"""Whether files in a container's replica have changed since its last replication snapshot.

The ZFS property ``written`` cannot show that: it also grows when a read updates access times, and when an encrypted
file system is mounted. Every change of a file or directory updates its ctime, and neither of those does.

``zfs diff`` is unsuitable for a poll, because it takes a temporary snapshot of the replica.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass

from pvefleet.facts.probes import exec_unless_stuck
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source, matching_lines, scaled_timeout


@dataclass(frozen=True, slots=True)
class FileScan:
    """The result for one file system. It is valid only for this newest snapshot and this value of ``written``."""

    snapshot_guid: int
    written: int
    changed: bool


_NAME = "replica-files"
_SECONDS = 8
_SCAN_SECONDS = 4
_RESULT = re.compile(r"([^\t]+)\t([0-9]+)\t([0-9]+)\t(changed|unchanged)")

# Reads "NAME WRITTEN" lines. It prints nothing for a file system that it cannot scan completely in time. O_NOATIME
# keeps the scan itself from writing. A snapshot's creation time is rounded down to the second.
_PROGRAM = r"""
import os, re, stat, subprocess, sys, time

def has_changed(name, parent, device, created):
    status = os.stat(name, dir_fd=parent, follow_symlinks=False)
    if status.st_dev != device or time.monotonic() > deadline:
        raise OSError("hidden by another mount, or out of time")
    if status.st_ctime >= created + 1:
        return True
    if not stat.S_ISDIR(status.st_mode):
        return False
    directory = os.open(name, os.O_DIRECTORY | os.O_NOFOLLOW | os.O_NOATIME, dir_fd=parent)
    try:
        with os.scandir(directory) as entries:
            return any(has_changed(entry.name, directory, device, created) for entry in entries)
    finally:
        os.close(directory)

deadline = time.monotonic() + int(sys.argv[1])
running = set(re.findall(r"@/var/lib/lxc/(\d+)/command", open("/proc/net/unix", errors="replace").read()))
mounts = {}
for fields in map(str.split, open("/proc/self/mountinfo", errors="replace")):
    if fields[3] == "/" and fields[-3] == "zfs":
        mounts.setdefault(fields[-2], (fields[4], os.makedev(*map(int, fields[2].split(":")))))
rows = [line.rsplit(None, 1) for line in sys.stdin]
for dataset, written in sorted(rows, key=lambda row: int(row[1])):
    if dataset not in mounts or dataset.rpartition("/")[2].split("-")[1] in running or time.monotonic() > deadline:
        continue
    path, device = mounts[dataset]
    try:
        command = "zfs list -Hp -t snapshot -d 1 -s createtxg -o name,guid,creation".split()
        snapshot, guid, created = subprocess.check_output([*command, dataset], text=True).split()[-3:]
        if "@__replicate_" in snapshot and int(created) < time.time():
            changed = has_changed(path, None, device, int(created))
            print(dataset, guid, written, "changed" if changed else "unchanged", sep="\t")
    except (OSError, ValueError, RecursionError, subprocess.CalledProcessError):
        continue
"""

_READ = f"""\
grep -q ' - zfs .*vol-[0-9]' /proc/self/mountinfo || exit 0
list=$({exec_unless_stuck("replica-written", _SECONDS, "zfs list -Hp -t filesystem -o name,written")}) || exit
list=$(printf '%s\\n' "$list" | grep -E '/(subvol|basevol)-[0-9]+-[^/]*\t[1-9]') || exit 0
printf '%s\\n' "$list" | (
{exec_unless_stuck(_NAME, _SECONDS, f"python3 -I -S -c {shlex.quote(_PROGRAM)} {scaled_timeout(_SCAN_SECONDS)}")})
"""


def parse_replica_files(answers: Answers) -> Mapping[str, FileScan]:
    """Return the completed scans by dataset. For any other dataset, it is unknown whether its files have changed."""
    return answers.read(_NAME, "the files of container replicas", _scans).or_else({})


def _scans(text: str) -> Mapping[str, FileScan]:
    rows = matching_lines(_NAME, "expected a dataset and the result of its scan", _RESULT, text.splitlines())
    return {row[1]: FileScan(int(row[2]), int(row[3]), row[4] == "changed") for row in rows}


REPLICA_FILES = ParsedSection(_NAME, (Source(_NAME, _READ, _SECONDS),), parse_replica_files, notes_only=True)
"""The scans of mounted container replicas whose ``written`` is not 0. Only plans read this section."""
