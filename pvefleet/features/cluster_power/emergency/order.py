"""A node's shutdown order and its timetable. This source is sent to the nodes; use only the standard library."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

HAND_OVER_STEP, HA_STEP = "hand-over", "ha/disarm"
END_NUMBER = 10**6
"""The number of the journal entry that closes the run. It sorts after the entries of all nodes."""
ENTRIES_PER_NODE = 1000
"""Each node numbers its journal entries within its own range."""
HAND_OVER_SECONDS = 5.0
"""How long a node waits for the other nodes to receive the job, before it stops anything."""
WATCHDOG_SECONDS = 60
"""The timeout of watchdog-mux."""

BOOTSTRAP = """\
import json, sys
with open(sys.argv[2] if sys.argv[2:] else 0) as file:
    bundle = json.load(file)
exec(bundle["program"])
"""
"""Runs the program in a bundle. The program is part of the bundle so that the job can pass itself on to its peers."""
RECEIVE = ("python3", "-ISBc", BOOTSTRAP, "receive")
"""The command that reads a bundle from standard input and starts the job."""
STATE_DIRECTORY = "/run/pvefleet-emergency"
"""In memory, so that the job does not need a writable root disk."""

EXCHANGE = f"""\
cd {STATE_DIRECTORY} 2>/dev/null && [ -e bundle ] || exit 3
cat >"inbox/.$$" && mv "inbox/.$$" "inbox/$1"
cat records 2>/dev/null
exit 0
"""
"""Delivers the records on standard input to a node's job, and prints that job's records. ``$1`` names the sender."""
NO_JOB = 3
CALLER = "@caller"


@dataclass(frozen=True, slots=True)
class Order:
    """The instructions for all nodes.

    Attributes:
        hostnames: the host name of each node that takes part if it can be reached, by its name in hosts.toml.
        boots: the boot IDs of the nodes that responded. A node that has rebooted since refuses the job.
        authkey: the digest of the cluster's authkey. A node with another key refuses the job.
        supports_disarm: all nodes support ``disarm-ha``.
        mark: the command that records the shutdown for ``cluster.status`` and the agent.
        header, first_entry: the start of the run journal; empty if the nodes already have the journal.
        providers: the level and the storages of each guest that provides a storage or the QDevice, by VMID.
    """

    run: str
    hostnames: Mapping[str, str]
    boots: Mapping[str, str]
    authkey: str
    supports_disarm: bool
    mark: Sequence[str]
    owner: str = ""
    fingerprint: str = ""
    header: str = ""
    first_entry: str = ""
    providers: Mapping[str, tuple[int, Sequence[str]]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Timetable:
    """The points in time between the *start* of a job and its deadline, *end*, on one monotonic clock."""

    start: float
    end: float

    @property
    def _seconds(self) -> float:
        return max(0.0, self.end - self.start)

    @property
    def ha_until(self) -> float:
        """When guests stop waiting for HA to be disarmed. That takes about 20 s."""
        return self.start + min(35.0, 0.35 * self._seconds)

    @property
    def force_guests(self) -> float:
        """When the remaining guests are forced off."""
        return self.power_off - min(6.0, 0.15 * self._seconds)

    @property
    def power_off(self) -> float:
        """When the node stops waiting and begins to power off, unless it runs Ceph."""
        return self.end - min(30.0, max(4.0, 0.15 * self._seconds))

    @property
    def force_power_off(self) -> float:
        """When the node powers off without stopping its services in order."""
        return self.end - 2.0


def guests_step(node: str) -> str:
    """Return the id of the step that stops the guests of *node*."""
    return f"guests/{node}"


def off_step(node: str) -> str:
    """Return the id of the step that powers off *node*."""
    return f"off/{node}"


def journal_line(number: int, at: str, step: str, phase: str, why: str = "") -> str:
    """Return an entry in the format of the run journal."""
    entry = {"epoch": 1, "number": number, "at": at, "step": step, "phase": phase, "why": why}
    return json.dumps(entry, separators=(",", ":"))
