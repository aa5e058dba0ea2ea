"""The providers of the cluster's storages and of its QDevice, and what goes down with a node or a guest."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.host.neighbors import NEIGHBORS
from pvefleet.facts.pve.node_logins import TRANSFER_NETWORKS
from pvefleet.facts.section import Section
from pvefleet.features.guests.storages import storages_of
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.quorum.state import quorum_row
from pvefleet.model.quorum.votes import has_configured_quorum
from pvefleet.model.storage_providers import HostIndex, Provider, is_replicated_by_nodes, storage_providers

READS = frozenset[Section]({GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG, TRANSFER_NETWORKS, NEIGHBORS})
"""The sections from which providers are found. Without the last two, fewer addresses are known."""


@dataclass(frozen=True, slots=True)
class Providers:
    """What the cluster provides for itself. A server that is not listed here may still be inside the cluster.

    Attributes:
        storages: the provider of each storage that has one.
        qdevice: the provider of the QNetd server; None if none is known.
        replicated: the storages whose data the nodes replicate with other software than Ceph.
    """

    storages: Mapping[str, Provider]
    qdevice: Provider | None
    replicated: frozenset[str]

    @property
    def all(self) -> tuple[Provider, ...]:
        """The providers of the storages and of the QDevice."""
        return (*self.storages.values(), *filter(None, (self.qdevice,)))


@dataclass(frozen=True, slots=True)
class Outage:
    """The services that go down with some nodes and guests, each with its provider."""

    storages: Mapping[str, Provider]
    qdevice: Provider | None

    def storages_of(self, guest: Guest) -> list[str]:
        """Return the unavailable storages that have a disk of *guest*, except those that the guest itself provides."""
        names = storages_of(guest.conf) if self.storages else ()
        return sorted(name for name in names if name in self.storages and self.storages[name].vmid != guest.vmid)

    def describe(self, storage: str) -> str:
        """Return a clause that names the provider of an unavailable storage."""
        return self.storages[storage].describe(f"storage {storage}")


@cached_per_facts
def current_providers(cluster: Cluster) -> Providers:
    """Return the providers, from :data:`READS`.

    A guest that is stopped and stays stopped provides nothing. It may be an old copy of the real server.
    """
    guests = [guest for guest in cluster.guests if _is_in_service(guest)]
    return find_providers(cluster, sorted(guests, key=lambda guest: guest.state is not GuestState.RUNNING))


def find_providers(cluster: Cluster, guests: Iterable[Guest]) -> Providers:
    """Return the providers among the nodes and *guests*."""
    candidates = ((Provider(guest.node, guest.vmid), guest.conf) for guest in guests if guest.conf)
    tables = (node.neighbor_table.or_else({}) for node in cluster.responding_nodes)
    hosts = HostIndex(_node_hosts(cluster), candidates, {entry for table in tables for entry in table.items()})
    storages = cluster.storages.or_else({})
    record = cluster.corosync_conf
    device = record.conf.qdevice if record else None
    return Providers(
        storages=storage_providers(storages, hosts),
        qdevice=hosts.find(device.host) if device and device.host else None,
        replicated=frozenset(name for name, storage in storages.items() if is_replicated_by_nodes(storage, hosts)),
    )


def _is_in_service(guest: Guest) -> bool:
    if guest.conf is None or guest.is_template or guest.outside is not None:
        return False
    return guest.state is not GuestState.STOPPED or guest.ha_managed.is_yes or guest.starts_at_boot.is_yes


def _node_hosts(cluster: Cluster) -> dict[str, set[str]]:
    """Return the names and addresses of each node."""
    hosts = {peer.name: {peer.name, *(address for _, address in peer.addresses)} for peer in cluster.membership.peers}
    names = cluster.names
    for node in cluster.nodes:
        networks = node.transfer_networks.or_none
        hosts.setdefault(node.name, set()).update((node.pve_name, *(networks.addresses if networks else ())))
    members = next((node.members.value for node in cluster.responding_nodes if node.members.or_none), None)
    for member in members.nodes if members else ():
        if member.ip:
            hosts.setdefault(names.in_inventory(member.name), set()).add(member.ip)
    return hosts


def outage_of(
    cluster: Cluster, *, nodes: Collection[str] = (), vmids: Collection[int] = (), moved: Collection[int] = ()
) -> Outage:
    """Return what goes down with *nodes* and the guests *vmids*. The guests *moved* leave those nodes while running.

    A guest whose own disks become unavailable takes down what it provides.
    """
    providers = current_providers(cluster)

    def is_down(provider: Provider, outage: Outage) -> bool:
        if provider.vmid in vmids or (provider.node in nodes and provider.vmid not in moved):
            return True
        return provider.vmid is not None and bool(outage.storages_of(cluster.guests_by_vmid[provider.vmid]))

    outage = Outage({}, None)
    while True:
        storages = {name: provider for name, provider in providers.storages.items() if is_down(provider, outage)}
        if len(storages) == len(outage.storages):
            break
        outage = Outage(storages, None)
    return Outage(storages, providers.qdevice if providers.qdevice and is_down(providers.qdevice, outage) else None)


def keeps_quorum(cluster: Cluster, lost: Collection[str], *, has_qdevice: bool) -> bool:
    """Return whether the remaining nodes would be quorate without *lost*. True if the votes are unknown.

    *has_qdevice* is false if the QNetd server goes down too.
    """
    if cluster.is_config_only and (record := cluster.corosync_conf):
        return has_configured_quorum(record.conf, lost, has_qdevice=has_qdevice)
    members = cluster.membership
    row = quorum_row(cluster, members)
    if row.total is None or row.needed is None or not members.main:
        return True
    present = [peer for peer in members.peers if peer.nodeid in members.main.members]
    total = row.total if has_qdevice else sum(peer.votes for peer in present)
    return total - sum(peer.votes for peer in present if peer.name in lost) >= row.needed
