"""Running Proxmox VE tasks that change a guest's power state.

Such a task holds the lock file of the guest's configuration until it ends, but sets no ``lock:`` option. Any other
command for the guest waits 10 s for that file, and then fails.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from pvefleet.core.advice import Fix, native_step
from pvefleet.core.formatting import span
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster

_TYPE = re.compile(r"(?:qm|vz)(start|stop|shutdown|reboot)")


@dataclass(frozen=True, slots=True)
class PowerTask:
    """A running task.

    Attributes:
        action: ``start``, ``stop``, ``shutdown`` or ``reboot``.
        path: the task's path in the API.
        age: seconds since its start; None if the node's clock was not read.
    """

    node: str
    action: str
    path: str
    age: float | None

    @property
    def description(self) -> str:
        """A clause that names the task as the reason for a failure."""
        age = "" if self.age is None else f" for {span(self.age)}"
        return f"a {self.action} task has been running on {self.node}{age}, and holds the guest's lock file"

    @property
    def end_command(self) -> str:
        """The native command that ends the task."""
        return f"pvesh delete {shlex.quote(self.path)}"

    @property
    def fix(self) -> Fix:
        """The fix of a finding about the task."""
        return (
            native_step(f"Wait for the {self.action} task, or end it on {self.node}", self.end_command, node=self.node),
        )


def power_tasks(cluster: Cluster, node: str, vmid: int) -> Sequence[PowerTask]:
    """Return the guest's running tasks on *node*, the oldest first."""
    return _by_guest(cluster).get((node, str(vmid)), ())


@cached_per_facts
def _by_guest(cluster: Cluster) -> Mapping[tuple[str, str], Sequence[PowerTask]]:
    found: dict[tuple[str, str], list[PowerTask]] = {}
    for node in cluster.responding_nodes:
        running = node.running_tasks.or_else(())
        listing = node.recent_guest_tasks.or_none
        for upid in sorted((task.upid for task in running), key=lambda upid: upid.starttime):
            if match := _TYPE.fullmatch(upid.type):
                age = max(0.0, listing.clock - upid.starttime) if listing else None
                task = PowerTask(node.name, match[1], f"/nodes/{upid.node}/tasks/{upid.text}", age)
                found.setdefault((node.name, upid.id), []).append(task)
    return found
