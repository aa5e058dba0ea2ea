"""ZFS storages whose content is unknown although ``zfs list`` succeeded.

``zfs list`` omits a pool that is suspended or not imported, and exits with 0. A volume is therefore known to be absent
only if the root dataset of its storage is listed.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass
from shlex import quote

from pvefleet.core.advice import Fix, fix_text, native_step
from pvefleet.facts.storage.zfs_pools import DEGRADED, ONLINE

POOL_IS_LOST = "If the pool is permanently lost"
"""The condition of the advice to continue without the pool."""


@dataclass(frozen=True, slots=True)
class UnavailablePool:
    """Why a node does not list a storage's root dataset, and the *action* and *command* that make it available."""

    node: str
    why: str
    action: str
    command: str
    condition: str = ""

    @property
    def fix(self) -> Fix:
        """The way forward, as the fix of a finding."""
        action = self.action if self.condition else self.action.capitalize()
        return (native_step(f"{action} on {self.node}", self.command, node=self.node, condition=self.condition),)

    @property
    def explanation(self) -> str:
        """The cause and the way forward, as one clause."""
        advice = fix_text(self.fix)
        return f"{self.why}; {advice[:1].lower()}{advice[1:]}"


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
        why, command = f"{subject} is {state}", f"zpool clear {quote(pool)}"
        return UnavailablePool(node, why, "resume the pool", command, "After you have reconnected its disks")
    if pool in listed:
        why, command = f"{subject} has no dataset {root}", f"zfs create -p {quote(root)}"
        return UnavailablePool(node, why, "create the dataset", command, "If the pool is new")
    if states is None or state:
        return UnavailablePool(node, f"{subject} is not listed", "check the pool", f"zpool list {quote(pool)}")
    return UnavailablePool(node, f"{subject} is not imported", "import the pool", f"zpool import {quote(pool)}")
