"""The guest inventory: each guest once, disagreements between nodes, and hosts outside the cluster with guests."""

from __future__ import annotations

from dataclasses import dataclass

from parsers.guest_conf import GuestConf
from pvefleet.cluster.standing_checks import Standing
from pvefleet.cluster.status import GuestState


@dataclass(frozen=True, slots=True)
class Guest:
    """A VM or container.

    Attributes:
        type: ``qemu`` or ``lxc``.
        node: the node that owns the guest, by its name in hosts.toml.
        name: empty if the guest has no name, None if the name is unknown.
        state, detail: the guest's state according to its owner, and Proxmox VE's own term for that state.
        conf: the guest's configuration; None if it was not read or could not be parsed.
        problem: the parse error of the configuration; empty if it was parsed or if there was none to read.
        config_from: the node from which the configuration was read; empty if it was not read.
        looked_for: if there is no configuration, whether its directory was read and the file was missing.
        pool: empty if the guest is in no pool, None if that is unknown.
        ha_managed: whether the guest is an HA resource; None if that is unknown.
        at_work: whether a task is running on the guest; None if the owner's tasks were not read.
        owner_down: whether the owner is missing from the membership of every responding node.
        outside: the owner's relation to the cluster if the owner is outside it; None for a guest on a member.
    """

    vmid: int
    type: str
    node: str
    name: str | None
    state: GuestState
    detail: str
    conf: GuestConf | None
    problem: str
    config_from: str
    looked_for: bool
    pool: str | None
    ha_managed: bool | None
    at_work: bool | None
    owner_down: bool
    outside: Standing | None = None

    @property
    def lock(self) -> str | None:
        """The guest's lock; empty if it is not locked, None if its configuration was not read."""
        return None if self.conf is None else self.conf.get("lock") or ""


@dataclass(frozen=True, slots=True)
class Dispute:
    """A guest about which the nodes disagree.

    Attributes:
        apart: whether the nodes that disagree are in different partitions. If not, the guest may simply have changed
            during the poll.
        views: one line per node, with its name and what it reports.
    """

    vmid: int
    apart: bool
    views: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class OutsideMachine:
    """A host outside the cluster, with its own guests.

    Attributes:
        own: the host's full inventory. It includes guests of the cluster that were left behind when it was removed.
        apart: the host's guests, without the cluster's guests that run there.
    """

    name: str
    standing: Standing
    own: GuestInventory
    apart: tuple[Guest, ...]


@dataclass(frozen=True, slots=True)
class GuestInventory:
    """All guests, and the disagreements between nodes about them.

    Attributes:
        known: whether at least one node reported the guest list.
        pools: all pools; None if no node reported them.
        owners: guests whose owner is disputed.
        copies: guests whose configuration differs between nodes.
        twice: guests that run on several nodes, each with those nodes.
        ghosts: guests that run on a node that does not own their configuration or is outside the cluster, each with
            that node.
    """

    guests: tuple[Guest, ...]
    known: bool
    pools: tuple[str, ...] | None
    owners: tuple[Dispute, ...]
    copies: tuple[Dispute, ...]
    twice: tuple[tuple[int, tuple[str, ...]], ...]
    ghosts: tuple[tuple[int, str], ...]
    machines: tuple[OutsideMachine, ...] = ()
