"""Decide from the discovered nodes and the login results which nodes and addresses hosts.toml should contain."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_address
from typing import Any

from pvefleet.core.advice import native_step
from pvefleet.core.errors import Refused
from pvefleet.core.inventory import ClusterEntry, Endpoint, GatewayEntry, Inventory, NodeEntry, SshDestination
from pvefleet.features.access.discovery.neighbours import Neighbour, Neighbours
from pvefleet.features.access.discovery.report import DiscoveredNode, Listed
from pvefleet.transport.hosts_editing import HostsChange

_SSH_PORT = 22


@dataclass(frozen=True, slots=True)
class Member:
    """A discovered node of the cluster.

    Attributes:
        node: the node as the other nodes know it.
        entry: the addresses and login settings that were tried.
        listed: the node's existing entry in hosts.toml, or None.
        via: the route of a successful login, in the format of :attr:`~pvefleet.core.node.Node.via`; else empty.
        own_view: the node's own view of the cluster, or None if it was not read.
        pinned: the fingerprint of the key to pin for the node, or empty.
        login_error: why no login succeeded.
        may_succeed_with_ssh: whether the login failed for a reason that the system's ``ssh`` may not have.
    """

    node: Neighbour
    entry: NodeEntry
    listed: NodeEntry | None = None
    via: str = ""
    own_view: Neighbours | None = None
    pinned: str = ""
    login_error: str = ""
    may_succeed_with_ssh: bool = False

    @property
    def found_at(self) -> Endpoint | None:
        """The node's address at which a login succeeded without going through a peer, or None."""
        address, _, jump_host = self.via.partition(" via ")
        if jump_host and jump_host not in (self.entry.gateway, self.entry.proxy):
            return None
        endpoints = (
            *_endpoints(self.entry),
            *(Endpoint(host, self.entry.endpoint.port) for _, host in self.entry.links),
        )
        return next((endpoint for endpoint in endpoints if str(endpoint) == address), None)


def nodes_at_address(inventory: Inventory, host: str, port: int) -> tuple[NodeEntry, ...]:
    """Return the nodes in hosts.toml that have the address *host*. A *port* of 0 matches any port."""
    return tuple(
        entry
        for entry in inventory.nodes
        if port in (0, entry.endpoint.port)
        and host in (*(endpoint.host for endpoint in _endpoints(entry)), *(address for _, address in entry.links))
    )


def is_forwarded(entry: NodeEntry, view: Neighbours) -> bool:
    """Check whether the login to *entry*, which has read *view*, has passed through a port forward."""
    dialed, sshd = entry.endpoint, view.sshd
    if dialed.is_loopback or not entry.direct:
        return True
    # A proxy may choose the address by itself, for all members alike.
    if sshd is None or entry.proxy:
        return False
    if dialed.is_ip and sshd.is_ip and ip_address(dialed.host) != ip_address(sshd.host):
        return True
    return dialed.port != sshd.port


def entry_for(node: Neighbour, like: NodeEntry, view: Neighbours, endpoint: Endpoint | None = None) -> NodeEntry:
    """Return an entry for a node that is not in hosts.toml, with the login settings of *like*, which has read *view*.

    *endpoint* is the node's address in the user's ssh configuration. If it is given, no other address is used.
    """
    port, forwarded = like.endpoint.port, is_forwarded(like, view)
    if forwarded:
        port = view.sshd.port if view.sshd else _SSH_PORT
    hosts = dict.fromkeys(filter(None, (node.ip, *(host for _, host in node.links))))
    endpoints = [endpoint] if endpoint else [Endpoint(host, port) for host in hosts]
    if not endpoints:
        endpoints = [Endpoint(node.name, port)]
    return NodeEntry(
        name=node.name,
        pve_name=node.name,
        cluster=view.cluster,
        endpoint=endpoints[0],
        alternatives=tuple(endpoints[1:]),
        links=node.links,
        user=like.user,
        identity=like.identity,
        gateway=like.gateway,
        direct=endpoint is not None or not forwarded,
    )


def check_host_keys_agree(views: Sequence[Neighbours]) -> None:
    """Refuse if two nodes know different host keys for a third node, because one of them may be an impostor."""
    first: dict[tuple[str, str], Neighbours] = {}
    for view in views:
        for node, keys in view.host_keys.items():
            for key in keys:
                kind = key.partition(" ")[0]
                other = first.setdefault((node, kind), view)
                if other.name != view.name and key not in other.host_keys[node]:
                    hint = native_step(
                        f"check the key at the console of {node} with ssh-keygen -lf "
                        f"/etc/ssh/{_host_key_file(kind)}, then run on {node}",
                        "pvecm updatecerts",
                        node=node,
                    )
                    message = f"{other.name} and {view.name} have different SSH host keys for {node} ({kind})"
                    raise Refused(message, hint=hint)


def _host_key_file(kind: str) -> str:
    name = "ecdsa" if kind.startswith("ecdsa") else kind.removeprefix("ssh-")
    return f"ssh_host_{name}_key.pub"


def check_same_cluster(
    cluster: ClusterEntry, view: Neighbours, pinned: Mapping[str, Sequence[str]], path: object
) -> None:
    """Refuse if hosts.toml has a different cluster of the same name, judging by node names and host keys.

    *pinned* maps node names in hosts.toml to their keys, each as its type and base64 text.
    """
    names = {node.name for node in view.nodes}
    common = [entry for entry in cluster.nodes if entry.pve_name in names]
    keys_match = [
        bool(set(keys) & set(vouched))
        for entry in common
        if (keys := pinned.get(entry.name)) and (vouched := view.host_keys.get(entry.pve_name))
    ]
    if not common or (keys_match and not any(keys_match)):
        difference = "whose nodes have different SSH host keys" if common else "with different nodes"
        hint = "use a separate hosts.toml for this cluster: set PVEFLEET_HOSTS=FILE"
        raise Refused(f"{path} already has another cluster named {cluster.name}, {difference}", hint=hint)


def check_names_are_free(inventory: Inventory, cluster: str, members: Iterable[Member]) -> None:
    """Refuse if a new node has the same name as a node of another cluster."""
    taken = {entry.name: entry.cluster for entry in inventory.nodes if entry.cluster != cluster}
    for member in members:
        if member.listed is None and member.entry.name in taken:
            key = f"clusters.{cluster}.nodes.{cluster}-{member.entry.name}"
            line = f'{key} = {{ address = "{_address_text(_address(member, ()))}", pve_name = "{member.entry.name}" }}'
            raise Refused(
                f"{inventory.path} already has a node named {member.entry.name}, in cluster {taken[member.entry.name]}",
                hint=f"add the node under another name with this line, then run the command again: {line}",
            )


def hosts_changes(inventory: Inventory, cluster: str, members: Sequence[Member], home: str) -> Iterator[HostsChange]:
    """Yield the changes that bring hosts.toml up to date. *home* is the directory that ``~`` stands for."""
    others = inventory.clusters
    if all(other.name != cluster for other in others):
        if len(others) == 1 and not others[0].default:
            # The only cluster so far was the implicit default. Keep it as the default.
            yield HostsChange(("clusters", others[0].name, "default"), True)
        model = min(members, key=lambda member: member.entry.openssh is not None).entry
        if shared := _login_overrides(model, NodeEntry("", "", "", model.endpoint), home):
            yield HostsChange(("clusters", cluster), shared)
    for member in members:
        keys = ("clusters", cluster, "nodes", member.entry.name)
        if member.listed is None:
            value: dict[str, Any] = {"address": _address_text(_address(member, members))}
            if member.entry.openssh:
                value = _openssh_addresses(member.entry.openssh, member)
            if member.node.links:
                value["links"] = _links(member.node.links)
            if not member.entry.direct:
                value["direct"] = False
            yield HostsChange(keys, value, _bmc_comment(member))
            continue
        if member.node.links and member.listed.links != member.node.links:
            yield HostsChange((*keys, "links"), _links(member.node.links))
        if (destination := member.entry.openssh) is not None:
            if member.listed.openssh is None or destination.prompts > member.listed.openssh.prompts:
                yield HostsChange((*keys, "transport"), destination.transport)
            if member.listed.openssh is None and destination.host != member.listed.endpoint.host:
                yield HostsChange((*keys, "address"), _destination_text(destination))
        elif (found := member.found_at) and found not in _known_endpoints(member):
            yield HostsChange((*keys, "address"), _address_text(found))


def gateway_table(gateway: GatewayEntry, home: str) -> dict[str, Any]:
    """Return the hosts.toml table for *gateway*."""
    table = {"address": _address_text(gateway.endpoint), "user": gateway.user}
    return table | ({"identity": abbreviate_home(str(gateway.identity), home)} if gateway.identity else {})


def node_overrides(inventory: Inventory, cluster: str, members: Iterable[Member], home: str) -> Iterator[HostsChange]:
    """Yield per-node settings for new nodes that the cluster-wide settings in *inventory* do not fit."""
    entries = {entry.name: entry for entry in inventory.nodes}
    for member in members:
        if member.listed is None:
            entry = entries[member.entry.name]
            overrides = _login_overrides(member.entry, entry, home)
            wanted = member.found_at
            if wanted and wanted != entry.endpoint and member.entry.openssh is None:
                overrides["address"] = str(wanted)
            for key, value in overrides.items():
                yield HostsChange(("clusters", cluster, "nodes", entry.name, key), value)


def report_rows(
    inventory: Inventory, cluster: str, members: Sequence[Member], changed: Iterable[HostsChange]
) -> Iterator[DiscoveredNode]:
    """Yield a row for each member, and for each node that hosts.toml lists in this cluster but is not a member."""
    touched = {change.keys[3] for change in changed if len(change.keys) > 3}
    for member in members:
        listed = (
            Listed.NEW if member.listed is None else Listed.CHANGED if member.entry.name in touched else Listed.SAME
        )
        yield DiscoveredNode(member.entry.name, listed, member.via, member.pinned, _note(member))
    names = {member.entry.name for member in members}
    for entry in inventory.nodes:
        if entry.cluster == cluster and entry.name not in names:
            note = f"not a member of cluster {cluster}; remove the node from hosts.toml unless you plan to join it"
            yield DiscoveredNode(entry.name, Listed.NO_MEMBER, "", "", note)


def _note(member: Member) -> str:
    if member.login_error:
        return member.login_error
    if member.own_view and member.own_view.bmc and (member.listed is None or member.listed.bmc is None):
        return (
            f'found a BMC at {member.own_view.bmc}; to use it, add its login to the node\'s "bmc" setting in hosts.toml'
        )
    return ""


def _bmc_comment(member: Member) -> str:
    """Return a BMC setting for the operator to complete, because a node does not report its BMC's login."""
    if not (member.own_view and member.own_view.bmc):
        return ""
    return f'bmc = {{ type = "redfish", address = "{member.own_view.bmc}", user = "" }}'


def _address(member: Member, members: Sequence[Member]) -> Endpoint:
    """Return the address at which a login succeeded, or else the kind of address that works for the other nodes."""
    if found := member.found_at:
        return found
    kinds = Counter(kind for other in members if other.found_at for kind in _kinds(other.node, other.found_at.host))
    best = next((host for kind, _ in kinds.most_common() if (host := _of_kind(member.node, kind))), "")
    return next((endpoint for endpoint in _endpoints(member.entry) if endpoint.host == best), member.entry.endpoint)


def _kinds(node: Neighbour, host: str) -> Iterator[int]:
    """Yield the kinds of address that *host* is: a link number, or -1 for the address of the node's name."""
    if host == node.ip:
        yield -1
    yield from (number for number, address in node.links if address == host)


def _of_kind(node: Neighbour, kind: int) -> str:
    return node.ip if kind < 0 else dict(node.links).get(kind, "")


def _endpoints(entry: NodeEntry) -> tuple[Endpoint, ...]:
    return (entry.endpoint, *entry.alternatives)


def _known_endpoints(member: Member) -> tuple[Endpoint, ...]:
    listed = member.listed or member.entry
    return (*_endpoints(listed), *(Endpoint(host, listed.endpoint.port) for _, host in member.node.links))


def _login_overrides(entry: NodeEntry, defaults: NodeEntry, home: str) -> dict[str, Any]:
    """Return the login settings of *entry* that differ from those of *defaults*."""
    inherited = _login_settings(defaults)
    if entry.openssh and defaults.user not in ("root", entry.user):
        # The cluster's user would take precedence over the one in the ssh configuration.
        entry = replace(entry, openssh=replace(entry.openssh, user=entry.user))
    return {
        key: abbreviate_home(value, home)
        for key, value in _login_settings(entry).items()
        if value != inherited.get(key)
    }


def _login_settings(entry: NodeEntry) -> dict[str, str]:
    """Return the login settings that hosts.toml has to state. With ssh, its own configuration provides the rest."""
    settings = {
        "transport": entry.openssh.transport if entry.openssh else "fabric",
        "user": entry.openssh.user if entry.openssh else entry.user,
        "identity": str(entry.identity or ""),
        "gateway": entry.gateway,
    }
    return {key: value for key, value in settings.items() if value}


def _openssh_addresses(destination: SshDestination, member: Member) -> dict[str, Any]:
    """Return the name that ssh knows as the address, and the address that worked instead, unless it is a link."""
    value: dict[str, Any] = {"address": _destination_text(destination)}
    found = member.found_at
    if found and found != member.entry.endpoint and found.host not in dict(member.node.links).values():
        value["alternatives"] = [_address_text(found)]
    return value


def _destination_text(destination: SshDestination) -> str:
    return str(Endpoint(destination.host, destination.port)) if destination.port else destination.host


def abbreviate_home(path: str, home: str) -> str:
    """Abbreviate *home* in *path* to ``~``, so that the path also works for other users."""
    return f"~{path.removeprefix(home)}" if home and path.startswith(f"{home}/") else path


def _links(links: Sequence[tuple[int, str]]) -> Any:
    in_order = [number for number, _ in links] == list(range(len(links)))
    return [host for _, host in links] if in_order else {str(number): host for number, host in links}


def _address_text(endpoint: Endpoint) -> str:
    return endpoint.host if endpoint.port == _SSH_PORT else str(endpoint)
