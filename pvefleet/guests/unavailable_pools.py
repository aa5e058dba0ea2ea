"""ZFS storages whose content is unknown although ``zfs list`` succeeded.

``zfs list`` omits a pool that is suspended or not imported, and exits with 0. A volume is therefore known to be absent
only if the root dataset of its storage is listed.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass
from shlex import quote

from pvefleet.facts.zfs_pools import DEGRADED, ONLINE


@dataclass(frozen=True, slots=True)
class UnavailablePool:
    """Why a node does not list a storage's root dataset, and the *action* and *command* that make it available."""

    node: str
    why: str
    action: str
    command: str

    @property
    def fix(self) -> str:
        """The way forward, as the fix of a finding."""
        return f"{self.action.capitalize()} on {self.node}: `{self.command}`"

    @property
    def explanation(self) -> str:
        """The cause and the way forward, as one clause."""
        return f"{self.why}; {self.action} on {self.node}: {self.command}"


def unavailable_pool(
    node: str, roots: Iterable[str], listed: Container[str], states: Mapping[str, str] | None
) -> UnavailablePool | None:
    """Describe the first of the *roots* that is not *listed*. *states* has the imported pools, if they were read."""
    root = min((root for root in roots if root not in listed), default=None)
    if root is None:
        return None
    pool = root.partition("/")[0]
    state, subject = (states or {}).get(pool), f"ZFS pool {pool} on {node}"
    if state not in (None, ONLINE, DEGRADED):
        action = "reconnect its disks, and then resume the pool"
        return UnavailablePool(node, f"{subject} is {state}", action, f"zpool clear {quote(pool)}")
    if pool in listed:
        action = "if the pool is new, create the dataset"
        return UnavailablePool(node, f"{subject} has no dataset {root}", action, f"zfs create -p {quote(root)}")
    if states is None or state:
        return UnavailablePool(node, f"{subject} is not listed", "check the pool", f"zpool list {quote(pool)}")
    return UnavailablePool(node, f"{subject} is not imported", "import the pool", f"zpool import {quote(pool)}")
