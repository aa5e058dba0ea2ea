"""`ceph-volume lvm activate --all`: starts the OSDs whose disks have survived a reinstallation of the node."""

from __future__ import annotations

import subprocess
import sys

from .ceph_config import DATA, INACTIVE_OSDS, NOT_INSTALLED


def main(argv: list[str]) -> int:
    """Move each inactive OSD back into place, and start it."""
    if NOT_INSTALLED.exists():
        print("ceph-volume: command not found", file=sys.stderr)
        return 127
    if argv != ["lvm", "activate", "--all"]:
        print("ceph-volume: the lab emulates only `lvm activate --all`", file=sys.stderr)
        return 2
    for directory in sorted(INACTIVE_OSDS.glob("ceph-*")):
        number, fsid = directory.name.removeprefix("ceph-"), (directory / "fsid").read_text().strip()
        print(f"--> Activating OSD ID {number} FSID {fsid}", file=sys.stderr)
        directory.rename(DATA / "osd" / directory.name)
        if code := subprocess.call(["systemctl", "enable", "--now", f"ceph-osd@{number}"]):
            return code
        print(f"--> ceph-volume lvm activate successful for osd ID: {number}", file=sys.stderr)
    return 0
