"""The report of ``guest.list``."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from pvefleet.core.report import ClusterReport
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.nodes.standing import Standing


@dataclass(frozen=True, slots=True)
class ListedGuest:
    """One guest. The values from its configuration are null if no copy of the configuration was read.

    Attributes:
        vmid: the guest's ID.
        type: ``qemu`` or ``lxc``.
        name: the guest's name; empty if it has none, null if it is unknown.
        node: the node that owns the configuration.
        state: the run state, as reported by that node.
        detail: the native name of the run state.
        config_from: the node from which the configuration was read; empty if it was not read.
        memory_mib: the memory in MiB.
        cores: the number of CPU cores; also null for a container without a limit.
        tags: the tags, in the order of the configuration.
        pool: the resource pool; empty if the guest is in none.
        lock: the lock, such as ``backup``; empty if the guest is unlocked.
        template: whether the guest is a template.
        ha_managed: whether the guest is an HA resource.
        snapshots: the number of snapshots.
        outside: the node's relation to the cluster if the node is outside it; otherwise null.
    """

    vmid: int
    type: str
    name: str | None
    node: str
    state: GuestState
    detail: str
    config_from: str
    memory_mib: int | None
    cores: int | None
    tags: tuple[str, ...] | None
    pool: str | None
    lock: str | None
    template: bool | None
    ha_managed: bool | None
    snapshots: int | None
    outside: Standing | None = None


@dataclass(frozen=True, slots=True)
class GuestListReport(ClusterReport):
    """The report of ``guest.list``.

    Attributes:
        selector: the guest selector that was passed.
        guests_total: the number of known guests in the cluster.
        guests: the selected guests, sorted by VMID.
        outside: the matching guests of nodes outside the cluster, grouped by node. Their VMIDs are independent of the
            cluster's.
    """

    scope = "guests"

    selector: str
    guests_total: int
    guests: tuple[ListedGuest, ...]
    outside: tuple[ListedGuest, ...] = ()

    @property
    def names(self) -> Iterator[str]:
        """The VMIDs that ``-o name`` prints."""
        return (str(guest.vmid) for guest in self.guests)
