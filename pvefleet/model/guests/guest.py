"""The guest inventory: each guest once, disagreements between nodes, and hosts outside the cluster with guests."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from parsers.guest_conf import GuestConf, GuestSnapshot
from pvefleet.facts.guests.machine_states import is_onboot
from pvefleet.facts.observation import Seen
from pvefleet.model.maybe import Maybe
from pvefleet.model.nodes.standing import Standing
from pvefleet.model.replicas.volumes import split_properties

TYPE_LABELS = {"qemu": "VM", "lxc": "CT"}
PROGRAMS = {"qemu": "qm", "lxc": "pct"}
CONFIG_DIRECTORIES = {"qemu": "qemu-server", "lxc": "lxc"}


def memory_mib(conf: GuestConf | Mapping[str, str]) -> int:
    """Return the memory in MiB; 0 if it is invalid. Since Proxmox VE 8.1, it can be a list with ``current=NUMBER``."""
    first, properties = split_properties(conf.get("memory") or "512")
    return whole_number(properties.get("current", first.removeprefix("current=")))


def whole_number(text: str) -> int:
    """Return the value of a numeric option; 0 if it is invalid."""
    return int(text) if text.isascii() and text.isdigit() and len(text) < 12 else 0


def resource_id(kind: str, vmid: int) -> str:
    """Return the HA resource ID of a guest, such as ``vm:100``."""
    return f"{'vm' if kind == 'qemu' else 'ct'}:{vmid}"


class GuestState(StrEnum):
    """The state of a guest, as its node reports it."""

    RUNNING = "running"
    STOPPED = "stopped"
    OTHER = "other"
    """Another state that Proxmox VE reports; see ``detail``."""
    UNKNOWN = "unknown"
    """The owner or its guest lists were not read."""


@dataclass(frozen=True, slots=True)
class Guest:
    """A VM or container.

    Attributes:
        type: ``qemu`` or ``lxc``.
        node: the node that owns the guest, by its name in hosts.toml.
        name: empty if the guest has no name.
        state, detail: the guest's state according to its owner, and Proxmox VE's own term for that state.
        conf: the guest's configuration. Every guest has one, so None means that it was not read or parsed.
        problem: the parse error of the configuration; empty if it was parsed or if there was none to read.
        config_from: the node from which the configuration was read; empty if it was not read.
        config_missing: if there is no configuration, whether its directory was read and the file was missing.
        pool: empty if the guest is in no pool.
        ha_managed: whether the guest is an HA resource.
        has_running_task: whether a task is running on the guest.
        owner_down: whether the owner is missing from the membership of every responding node.
        outside: the owner's relation to the cluster if the owner is outside it; None for a guest on a member.
        config_changed_at: the Unix time at which the configuration was last written or moved; 0 if that is unknown.
    """

    vmid: int
    type: str
    node: str
    name: Seen[str]
    state: GuestState
    detail: str
    conf: GuestConf | None
    problem: str
    config_from: str
    config_missing: bool
    pool: Seen[str]
    ha_managed: Maybe
    has_running_task: Maybe
    owner_down: bool
    outside: Standing | None = None
    config_changed_at: int = 0

    @property
    def known_name(self) -> str:
        """The guest's name for a message; empty if it has none, or if the name is unknown."""
        return self.name.or_else("")

    @property
    def label(self) -> str:
        """The guest in a message: ``VM 100``."""
        return f"{TYPE_LABELS[self.type]} {self.vmid}"

    @property
    def sid(self) -> str:
        """The ID that the guest has as an HA resource."""
        return resource_id(self.type, self.vmid)

    @property
    def known_snapshots(self) -> tuple[GuestSnapshot, ...]:
        """The guest's snapshots; none if its configuration was not read."""
        return self.conf.snapshots if self.conf else ()

    def known_snapshot(self, name: str) -> GuestSnapshot | None:
        """Return the snapshot *name*, if the guest is known to have it."""
        return next((snapshot for snapshot in self.known_snapshots if snapshot.name == name), None)

    @property
    def lock(self) -> Seen[str]:
        """The guest's lock; empty if it is not locked."""
        return Seen.derived(f"the configuration of guest {self.vmid}", self.known_lock if self.conf else None)

    @property
    def known_lock(self) -> str:
        """The guest's lock; empty unless the guest is known to be locked."""
        return (self.conf.get("lock") or "") if self.conf else ""

    @property
    def is_template(self) -> bool:
        """Whether the guest is known to be a template."""
        return self.conf is not None and self.conf.get("template") == "1"

    @property
    def bridges(self) -> frozenset[str]:
        """The bridges to which the guest is known to be attached."""
        cards = (value for key, value in self.conf.options if key.startswith("net")) if self.conf else ()
        return frozenset(split_properties(f",{card}")[1].get("bridge", "") for card in cards)

    @property
    def starts_at_boot(self) -> Maybe:
        """Whether the configuration asks for a start at boot. A template never starts."""
        return Maybe.UNKNOWN if self.conf is None else Maybe(is_onboot(dict(self.conf.options)))


@dataclass(frozen=True, slots=True)
class Dispute:
    """A guest about which the nodes disagree.

    Attributes:
        across_partitions: whether the nodes that disagree are in different partitions. If not, the guest may simply
            have changed during the poll.
        views: one line per node, with its name and what it reports.
    """

    vmid: int
    across_partitions: bool
    views: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class OutsideHost:
    """A host outside the cluster, with its own guests.

    Attributes:
        inventory: the host's full inventory. It includes guests of the cluster that were left behind when it was
            removed.
        own_guests: the host's guests, without the cluster's guests that run there.
    """

    name: str
    standing: Standing
    inventory: GuestInventory
    own_guests: tuple[Guest, ...]


@dataclass(frozen=True, slots=True)
class GuestInventory:
    """All guests, and the disagreements between nodes about them.

    Attributes:
        known: whether at least one node reported the guest list.
        pools: all pools; None if no node reported them.
        owner_disputes: guests whose owner is disputed.
        config_disputes: guests whose configuration differs between nodes.
        running_twice: guests that run on several nodes, each with those nodes.
        running_unowned: guests that run on a node that does not own their configuration or is outside the cluster, each
            with that node.
    """

    guests: tuple[Guest, ...]
    known: bool
    pools: tuple[str, ...] | None
    owner_disputes: tuple[Dispute, ...]
    config_disputes: tuple[Dispute, ...]
    running_twice: tuple[tuple[int, tuple[str, ...]], ...]
    running_unowned: tuple[tuple[int, str], ...]
    outside_hosts: tuple[OutsideHost, ...] = ()
