"""What one node's word and our logins amount to: which nodes hosts.toml should have, and how they are reached."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from pvefleet.core.errors import Refused
from pvefleet.core.inventory import ClusterEntry, Endpoint, GatewayEntry, Inventory, NodeEntry
from pvefleet.discovery.report import DiscoveredNode, Listed
from pvefleet.facts.neighbours import Neighbour, Neighbours
from pvefleet.fleet.hosts_editing import Change

_SSH_PORT = 22


@dataclass(frozen=True, slots=True)
class Member:
    """A node of the cluster.

    Attributes:
        node: what the others know of it.
        entry: how it was looked for.
        listed: what hosts.toml had of it, or None.
        via: where a login worked, as :attr:`~pvefleet.core.node.Node.via` has it; empty where none did.
        said: what it says itself.
        pinned: fingerprint of the key that is to be pinned for it, or empty.
        why: why no login worked.
    """

    node: Neighbour
    entry: NodeEntry
    listed: NodeEntry | None = None
    via: str = ""
    said: Neighbours | None = None
    pinned: str = ""
    why: str = ""

    @property
    def found_at(self) -> Endpoint | None:
        """The address of its own at which a login from here has worked, without a peer in between."""
        place, _, past = self.via.partition(" via ")
        if past and past != self.entry.gateway:
            return None
        places = (*_places(self.entry), *(Endpoint(host, self.entry.endpoint.port) for _, host in self.entry.links))
        return next((one for one in places if str(one) == place), None)


def newest(said: Iterable[Neighbours]) -> Neighbours:
    """Return the word of the node with the newest corosync.conf; the first's where several have it."""
    return max(said, key=lambda one: one.config_version)


def at_address(inventory: Inventory, host: str, port: int) -> tuple[NodeEntry, ...]:
    """Return the nodes that hosts.toml has at an address, on whatever *port* where that is 0."""
    return tuple(
        entry
        for entry in inventory.nodes
        if port in (0, entry.endpoint.port)
        and host in (*(place.host for place in _places(entry)), *(address for _, address in entry.links))
    )


def entry_for(node: Neighbour, like: NodeEntry, cluster: str, at: Endpoint | None = None) -> NodeEntry:
    """Return how to look for a node that hosts.toml does not have: logged in to *like* the first one.

    *at* is where ssh's own settings have it, and nowhere else.
    """
    port = _SSH_PORT if like.endpoint.is_loopback else like.endpoint.port
    hosts = dict.fromkeys(filter(None, (node.ip, *(host for _, host in node.links))))
    places = [at] if at else [Endpoint(host, port) for host in hosts]
    if not places:
        places = [Endpoint(node.name, port)]
    return NodeEntry(
        name=node.name,
        pve_name=node.name,
        cluster=cluster,
        endpoint=places[0],
        alternatives=tuple(places[1:]),
        links=node.links,
        user=like.user,
        identity=like.identity,
        gateway=like.gateway,
    )


def check_vouched(said: Sequence[tuple[str, Neighbours]]) -> None:
    """Refuse where two nodes vouch for different host keys of a third: one of them is not what it seems."""
    first: dict[tuple[str, str], tuple[str, str]] = {}
    for witness, one in said:
        for node, keys in (one.host_keys or {}).items():
            for key in keys:
                kind, _, blob = key.partition(" ")
                other, known = first.setdefault((node, kind), (witness, blob))
                if other != witness and known != blob and key not in _vouched(said, other, node):
                    hint = (
                        f"check the key at the console of {node} with ssh-keygen -lf /etc/ssh/{_file(kind)}, "
                        f"then run on {node}: pvecm updatecerts"
                    )
                    raise Refused(f"{other} and {witness} have different SSH host keys for {node} ({kind})", hint=hint)


def _vouched(said: Sequence[tuple[str, Neighbours]], witness: str, node: str) -> tuple[str, ...]:
    return next((one.host_keys or {}).get(node, ()) for name, one in said if name == witness)


def _file(kind: str) -> str:
    name = "ecdsa" if kind.startswith("ecdsa") else kind.removeprefix("ssh-")
    return f"ssh_host_{name}_key.pub"


def check_same_cluster(
    cluster: ClusterEntry, said: Neighbours, pinned: Mapping[str, Sequence[str]], path: object
) -> None:
    """Refuse where hosts.toml has another cluster of the same name: by its nodes' names, and by their host keys.

    *pinned* are the keys, as type and base64, by the nodes' names in hosts.toml.
    """
    names = {node.name for node in said.nodes}
    common = [entry for entry in cluster.nodes if entry.pve_name in names]
    alike = [
        bool(set(keys) & set(vouched))
        for entry in common
        if (keys := pinned.get(entry.name)) and (vouched := (said.host_keys or {}).get(entry.pve_name))
    ]
    if not common or (alike and not any(alike)):
        why = "whose nodes have different SSH host keys" if common else "with different nodes"
        hint = "use a separate hosts.toml for this cluster: set PVEFLEET_HOSTS=FILE"
        raise Refused(f"{path} already has another cluster named {cluster.name}, {why}", hint=hint)


def check_names(inventory: Inventory, cluster: str, members: Iterable[Member]) -> None:
    """Refuse where a new node has the name of another cluster's."""
    taken = {entry.name: entry.cluster for entry in inventory.nodes if entry.cluster != cluster}
    for one in members:
        if one.listed is None and one.entry.name in taken:
            key = f"clusters.{cluster}.nodes.{cluster}-{one.entry.name}"
            line = f'{key} = {{ address = "{_text(_address(one, ()))}", pve_name = "{one.entry.name}" }}'
            raise Refused(
                f"{inventory.path} already has a node named {one.entry.name}, in cluster {taken[one.entry.name]}",
                hint=f"add the node under another name with this line, then run the command again: {line}",
            )


def changes(inventory: Inventory, cluster: str, members: Sequence[Member], home: str) -> Iterator[Change]:
    """Yield what hosts.toml has to say that it does not say yet; *home* is the folder that ``~`` stands for."""
    there = next((one for one in inventory.clusters if one.name == cluster), None)
    if there is None:
        others = inventory.clusters
        if len(others) == 1 and not others[0].default:
            # It was meant where a command names no node, and still is.
            yield Change(("clusters", others[0].name, "default"), True)
        if shared := _login(members[0].entry, NodeEntry("", "", "", members[0].entry.endpoint), home):
            yield Change(("clusters", cluster), shared)
    for one in members:
        keys = ("clusters", cluster, "nodes", one.entry.name)
        if one.listed is None:
            value: dict[str, Any] = {"address": _text(_address(one, members))}
            if one.node.links:
                value["links"] = _links(one.node.links)
            yield Change(keys, value, _bmc_remark(one))
            continue
        if one.node.links and one.listed.links != one.node.links:
            yield Change((*keys, "links"), _links(one.node.links))
        if (found := one.found_at) and found not in _known_places(one):
            yield Change((*keys, "address"), _text(found))


def gateway_table(gateway: GatewayEntry, home: str) -> dict[str, Any]:
    """Return what hosts.toml has to say of a gateway."""
    table = {"address": _text(gateway.endpoint), "user": gateway.user}
    return table | ({"identity": tilde(str(gateway.identity), home)} if gateway.identity else {})


def corrections(inventory: Inventory, cluster: str, members: Iterable[Member], home: str) -> Iterator[Change]:
    """Yield what new nodes need besides, as what their cluster in *inventory* says for all is not right for them."""
    entries = {entry.name: entry for one in inventory.clusters if one.name == cluster for entry in one.nodes}
    for one in members:
        if one.listed is None:
            entry = entries[one.entry.name]
            more = _login(one.entry, entry, home)
            wanted = one.found_at
            if wanted and wanted != entry.endpoint:
                more["address"] = str(wanted)
            for key, value in more.items():
                yield Change(("clusters", cluster, "nodes", entry.name, key), value)


def rows(
    inventory: Inventory, cluster: str, members: Sequence[Member], changed: Iterable[Change]
) -> Iterator[DiscoveredNode]:
    """Yield a row for each node, and for each that hosts.toml alone has in this cluster."""
    touched = {change.keys[3] for change in changed if len(change.keys) > 3}
    for one in members:
        listed = Listed.NEW if one.listed is None else Listed.CHANGED if one.entry.name in touched else Listed.SAME
        yield DiscoveredNode(one.entry.name, listed, one.via, one.pinned, _note(one))
    names = {one.entry.name for one in members}
    for there in inventory.clusters:
        for entry in there.nodes if there.name == cluster else ():
            if entry.name not in names:
                note = f"not a member of cluster {cluster}; remove the node from hosts.toml unless you plan to join it"
                yield DiscoveredNode(entry.name, Listed.NO_MEMBER, "", "", note)


def _note(one: Member) -> str:
    if one.why:
        return one.why
    if one.said and one.said.bmc and (one.listed is None or one.listed.bmc is None):
        return f'found a BMC at {one.said.bmc}; to use it, add its login to the node\'s "bmc" setting in hosts.toml'
    return ""


def _bmc_remark(one: Member) -> str:
    """Return a line to complete: who may log in to a BMC, no node tells."""
    if not (one.said and one.said.bmc):
        return ""
    return f'bmc = {{ type = "redfish", address = "{one.said.bmc}", user = "" }}'


def _address(one: Member, members: Sequence[Member]) -> Endpoint:
    """Return where a login has worked; for a silent node the address of the kind at which the others answer."""
    if found := one.found_at:
        return found
    kinds = Counter(kind for other in members if other.found_at for kind in _kinds(other.node, other.found_at.host))
    best = next((host for kind, _ in kinds.most_common() if (host := _of_kind(one.node, kind))), "")
    return next((place for place in _places(one.entry) if place.host == best), one.entry.endpoint)


def _kinds(node: Neighbour, host: str) -> Iterator[int]:
    """Yield what kind of address *host* is: a link's number, or -1 for what the name stands for."""
    if host == node.ip:
        yield -1
    yield from (number for number, address in node.links if address == host)


def _of_kind(node: Neighbour, kind: int) -> str:
    return node.ip if kind < 0 else dict(node.links).get(kind, "")


def _places(entry: NodeEntry) -> tuple[Endpoint, ...]:
    return (entry.endpoint, *entry.alternatives)


def _known_places(one: Member) -> tuple[Endpoint, ...]:
    listed = one.listed or one.entry
    return (*_places(listed), *(Endpoint(host, listed.endpoint.port) for _, host in one.node.links))


def _login(entry: NodeEntry, usual: NodeEntry, home: str) -> dict[str, Any]:
    """Return how *entry* is logged in to, as far as that is not *usual*."""
    told = {"user": entry.user, "identity": entry.identity, "gateway": entry.gateway}
    return {key: tilde(str(value), home) for key, value in told.items() if value and value != getattr(usual, key)}


def tilde(path: str, home: str) -> str:
    """Return a path as it is right for everybody who has the same in a home of their own."""
    return f"~{path.removeprefix(home)}" if home and path.startswith(f"{home}/") else path


def _links(links: Sequence[tuple[int, str]]) -> Any:
    in_order = [number for number, _ in links] == list(range(len(links)))
    return [host for _, host in links] if in_order else {str(number): host for number, host in links}


def _text(place: Endpoint) -> str:
    return place.host if place.port == _SSH_PORT else str(place)
