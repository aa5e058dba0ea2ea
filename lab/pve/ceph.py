"""`ceph` on a lab without Ceph. Every Proxmox VE node has the command, which fails while there is no ceph.conf."""

from __future__ import annotations

import sys


def main(_argv: list[str]) -> int:
    """Fail as the real command does."""
    reason = "ObjectNotFound('RADOS object not found (error calling conf_read_file)')"
    print(f"Error initializing cluster client: {reason}", file=sys.stderr)
    return 1
