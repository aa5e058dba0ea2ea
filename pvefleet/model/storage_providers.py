"""Which node or guest of the cluster provides a storage, judged by names and addresses. No name is resolved."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from ipaddress import ip_address

from parsers.guest_conf import GuestConf
from parsers.storage_cfg import Storage
from pvefleet.core.grouping import grouped
from pvefleet.core.inventory import Endpoint
from pvefleet.core.storage.types import is_local_zfs

_ADDRESS_KEY = re.compile(r"(?:net|ipconfig)[0-9]+")
_STATIC_ADDRESS = re.compile(r"(?:^|,)ip6?=([0-9a-fA-F:.]+)/")
_MAC_ADDRESS = re.compile(r"=((?:[0-9a-f]{2}:){5}[0-9a-f]{2})(?:,|$)")
_WITH_PORT = re.compile(r"\[(.+)\](?::[0-9]+)?|([^:]+):[0-9]+")
_WITHOUT_ONE_SERVER = frozenset({"rbd", "cephfs"})
_LOOPBACK = frozenset({"localhost", "127.0.0.1", "::1"})


@dataclass(frozen=True, slots=True)
class Provider:
    """The node, or the guest on that node, that runs a server.

    Attributes:
        vmid: None if the node itself runs the server.
        is_certain: false if only a name or a path suggests the provider.
    """

    node: str
    vmid: int | None = None
    is_certain: bool = True

    @property
    def label(self) -> str:
        """The provider in a message: ``pve02``, or ``guest 150 on pve02``."""
        return self.node if self.vmid is None else f"guest {self.vmid} on {self.node}"

    def describe(self, service: str) -> str:
        """Return a clause such as ``storage nas is provided by pve02``."""
        return f"{service} {'is' if self.is_certain else 'may be'} provided by {self.label}"


class HostIndex:
    """The nodes and guests of a cluster, by their names and addresses."""

    def __init__(
        self,
        nodes: Mapping[str, Iterable[str]],
        guests: Iterable[tuple[Provider, GuestConf]],
        neighbors: Iterable[tuple[str, str]] = (),
    ) -> None:
        """Index the names and addresses of each of *nodes*. Of several *guests* with one address, the first counts.

        *neighbors* are the IP addresses that the nodes have resolved, each with its MAC address in lower case.
        """
        addresses_by_mac = grouped((mac, address) for address, mac in neighbors)
        owners: dict[str, set[str]] = {}
        for node, hosts in nodes.items():
            for host in hosts:
                owners.setdefault(_normalized(host), set()).add(node)
        # An address that several nodes have, such as that of a NAT bridge, identifies none of them.
        self._providers = {
            host: Provider(min(names)) for host, names in owners.items() if len(names) == 1 and host not in _LOOPBACK
        }
        for provider, conf in guests:
            macs = _mac_addresses(conf) if addresses_by_mac else ()
            seen = (address for mac in macs for address in addresses_by_mac.get(mac, ()))
            for address in (*_static_addresses(conf), *seen):
                self._providers.setdefault(_normalized(address), provider)
            # The name of a guest need not be its name in DNS.
            if name := conf.get("name") or conf.get("hostname"):
                self._providers.setdefault(name.lower(), replace(provider, is_certain=False))

    def find(self, server: str) -> Provider | None:
        """Return the provider of *server*, which is a name or an address with an optional port."""
        host = _normalized(server)
        if host in self._providers or Endpoint(host, 0).is_ip:
            return self._providers.get(host)
        # Another domain can have a host of the same name.
        provider = self._providers.get(host.partition(".")[0])
        return replace(provider, is_certain=False) if provider else None


def storage_providers(storages: Mapping[str, Storage], hosts: HostIndex) -> dict[str, Provider]:
    """Return the provider of each storage that has one. Ceph and replicated storages depend on no single node."""
    found = {name: _server_provider(storage, hosts) for name, storage in storages.items()}
    for name, storage in storages.items():
        if base := storage.get("base"):
            # LVM on an iSCSI LUN.
            found[name] = found.get(base.partition(":")[0])
        elif storage.shared and (parent := _parent_storage(storage, storages.values())):
            provider = found[parent.id] or _only_node(parent, hosts)
            found[name] = replace(provider, is_certain=False) if provider else None
    return {name: provider for name, provider in found.items() if provider}


def is_replicated_by_nodes(storage: Storage, hosts: HostIndex) -> bool:
    """Return whether the nodes keep replicas of the storage's data, with other software than Ceph."""
    if storage.type == "glusterfs":
        servers = filter(None, (storage.get("server"), storage.get("server2")))
        return any(_normalized(server) in _LOOPBACK or hosts.find(server) for server in servers)
    return storage.type == "drbd"


def _server_provider(storage: Storage, hosts: HostIndex) -> Provider | None:
    if storage.type == "glusterfs":
        return None
    if not (server := storage.get("server") or storage.get("portal")):
        return None if storage.type in _WITHOUT_ONE_SERVER else _provider_in_options(storage, hosts)
    return _only_node(storage, hosts) if _normalized(server) in _LOOPBACK else hosts.find(server)


def _provider_in_options(storage: Storage, hosts: HostIndex) -> Provider | None:
    """Return the one node or guest whose addresses a plugin's options name. Several servers stand in for each other."""
    servers = (server for _, value in storage.options for server in re.split("[,; ]+", value))
    found = {hosts.find(server) for server in servers if Endpoint(_normalized(server), 0).is_ip}
    return found.pop() if len(found) == 1 else None


def _only_node(storage: Storage, hosts: HostIndex) -> Provider | None:
    return hosts.find(storage.nodes[0]) if len(storage.nodes) == 1 and not storage.shared else None


def _parent_storage(storage: Storage, storages: Iterable[Storage]) -> Storage | None:
    """Return the storage whose directory contains that of *storage*, unless *storage* is a mount of its own."""
    path = storage.get("path")
    if storage.type != "dir" or not path or storage.get("is_mountpoint") not in (None, "0", "no", "off", "false"):
        return None
    others = (other for other in storages if other is not storage and _directory(other))
    parents = (other for other in others if f"{path}/".startswith(f"{_directory(other)}/"))
    return max(parents, key=lambda parent: len(_directory(parent)), default=None)


def _directory(storage: Storage) -> str:
    if is_local_zfs(storage):
        return (storage.get("mountpoint") or f"/{storage.get('pool')}").rstrip("/")
    return (storage.get("path") or "").rstrip("/")


def _static_addresses(conf: GuestConf) -> Iterator[str]:
    """Yield the addresses that a container's network devices or a VM's cloud-init settings have."""
    for key, value in conf.options:
        if "ip" in value and _ADDRESS_KEY.fullmatch(key):
            yield from _STATIC_ADDRESS.findall(value)


def _mac_addresses(conf: GuestConf) -> Iterator[str]:
    for key, value in conf.options:
        if key.startswith("net"):
            yield from _MAC_ADDRESS.findall(value.lower())


def _normalized(server: str) -> str:
    match = _WITH_PORT.fullmatch(server)
    host = (match[1] or match[2] if match else server).lower().rstrip(".")
    return str(ip_address(host)) if ":" in host and Endpoint(host, 0).is_ip else host
