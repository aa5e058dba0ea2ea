"""Threads of pmxcfs and corosync that cannot run, which prove a hang on a node whose load would explain a timeout.

A thread that only waits for a CPU is in state R, and a thread on a slow disk keeps switching. A stalled thread is
stopped or in uninterruptible sleep before and after the poll, and has not switched in between.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

_MIN_BLOCKED_SECONDS = 5.0
"""A single write to a busy disk can take a few seconds."""

SAMPLE = """\
sample_stalls() {
  pmxcfs_pid=none corosync_pid=none
  read -r pmxcfs_pid </run/pve-cluster.pid
  read -r corosync_pid </run/corosync.pid
  read -r up _ </proc/uptime
  for file in $(grep -l '^State:.[TtD]' /proc/"$pmxcfs_pid"/task/*/status /proc/"$corosync_pid"/task/*/status); do
    case $file in /proc/"$pmxcfs_pid"/*) daemon=pmxcfs ;; *) daemon=corosync ;; esac
    set -- $(grep -e ^State: -e ^Pid: -e ctxt_switches: "$file")
    load="${load}stalled $daemon $up $*
"
  done
} 2>/dev/null
sample_stalls
"""
"""Appends a line to ``$load`` for each thread that cannot run now. It starts a process, so only busy nodes run it."""
SAMPLE_AGAIN = "case $load in *stalled*) sample_stalls ;; esac\n"

_LINE = re.compile(
    r"^stalled (\w+) (\d+\.\d+) State: ([TtD]) \(.*\) Pid: (\d+) (voluntary_ctxt_switches: .+)$", re.MULTILINE
)


@dataclass(frozen=True, slots=True)
class Stall:
    """A thread that did not run for *seconds*. It is stopped by a signal or debugger, or else blocked in the kernel."""

    daemon: str
    thread_id: str
    stopped: bool
    seconds: float


def parse_stalls(samples: bytes) -> tuple[Stall, ...]:
    """Return the stalled threads in a node's load samples."""
    first_seen: dict[tuple[str, ...], float] = {}
    stalls = []
    for daemon, uptime, state, thread_id, switches in _LINE.findall(samples.decode("ascii", "replace")):
        seconds = float(uptime) - first_seen.setdefault((daemon, thread_id, state, switches), float(uptime))
        if seconds > (_MIN_BLOCKED_SECONDS if state == "D" else 0):
            stalls.append(Stall(daemon, thread_id, state != "D", seconds))
    return tuple(stalls)
