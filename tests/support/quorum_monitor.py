"""Monitor a lab, and record the times at which no majority of its nodes has quorum."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from select import select

from lab.client import Lab
from lab.errors import LabError

_POLL_SECONDS = 0.1
_MAX_SILENCE_SECONDS = 2.0
"""After this time without output from a node, the monitor asks the lab whether the node is still running."""
_TOLERATED_LOSS_SECONDS = 0.1
"""When a node joins, votequorum withdraws quorum for a few milliseconds until all votes have been exchanged."""
_REPORT_QUORUM = """\
while :; do
  stdbuf -oL corosync-quorumtool -m 2>/dev/null | sed -un 's/^Quorate: *//p'
  echo gone
  sleep 0.05
done &
while echo alive; do sleep 0.5; done
"""
"""Each node reports corosync's quorum changes. Polling ten times a second would cost more than the lab itself."""


@dataclass
class _QuorumStatus:
    """The quorum status that a node has reported.

    Attributes:
        quorate: whether the node has quorum.
        last: the latest time at which the node is known to have had quorum.
    """

    quorate: bool
    last: float

    def has_quorum(self, now: float) -> bool:
        """Check whether the node counts as quorate. A very short loss of quorum is ignored."""
        return now - self.last < (_MAX_SILENCE_SECONDS if self.quorate else _TOLERATED_LOSS_SECONDS)


@contextmanager
def monitor_quorum(lab: Lab) -> Iterator[list[str]]:
    """Monitor the quorum of every node. Yield a list that collects the times at which no majority had quorum."""
    losses: list[str] = []
    stopped = threading.Event()
    nodes = {name: _QuorumStatus(True, time.monotonic()) for name in lab.names}

    def listen(name: str) -> None:
        with lab.follow(name, ["sh", "-c", _REPORT_QUORUM]) as output:
            while not stopped.is_set():
                if not select([output], [], [], _POLL_SECONDS)[0]:
                    continue
                tokens = output.read(4096).split()
                if not tokens:
                    return
                for token in tokens:
                    # A loss of quorum begins with its report, not with the previous sign of life.
                    if nodes[name].quorate or token == b"Yes":
                        nodes[name].last = time.monotonic()
                    nodes[name].quorate = nodes[name].quorate if token == b"alive" else token == b"Yes"

    def watch(name: str) -> None:
        while not stopped.is_set():
            try:
                listen(name)
            except LabError:
                return
            # The node is powered off.
            nodes[name].quorate = False
            stopped.wait(_POLL_SECONDS)

    def check_majority() -> None:
        while not stopped.wait(_POLL_SECONDS):
            now = time.monotonic()
            statuses = {name: replace(node) for name, node in nodes.items()}
            quorate = {name for name, node in statuses.items() if node.has_quorum(now)}
            silent = {name for name, node in statuses.items() if node.quorate} - quorate
            if silent and len(quorate) <= len(nodes) // 2:
                # A running node that is silent on a busy machine has not lost quorum.
                quorate |= silent & {node["name"] for node in lab.status()["nodes"] if node["state"] == "running"}
            if len(quorate) <= len(nodes) // 2:
                ages = {name: round(now - node.last, 1) for name, node in statuses.items()}
                losses.append(f"{time.strftime('%H:%M:%S')}: seconds since each last had quorum: {ages}")

    threads = [threading.Thread(target=watch, args=(name,)) for name in lab.names] + [
        threading.Thread(target=check_majority)
    ]
    for thread in threads:
        thread.start()
    try:
        yield losses
    finally:
        stopped.set()
        for thread in threads:
            thread.join()
        if losses:
            _print_corosync_logs(lab)


def _print_corosync_logs(lab: Lab) -> None:
    """Print the logs for the failure report. They show whether corosync was starved of processor time."""
    for name in lab.names:
        with suppress(LabError, TimeoutError):
            print(lab.exec(name, ["journalctl", "-u", "corosync", "-n", "70", "-o", "short-precise"])[1].decode())
