"""The logins of ``cluster.discover``: after the first node, to all the nodes that it knows."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from pvefleet.cli.fleet import Fleet
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import NodeError, Refused, Unreachable, UnreachableReason
from pvefleet.core.inventory import SLOW_NODE_SECONDS, ClusterEntry, Inventory, NodeEntry, SshDestination
from pvefleet.core.node import Node, close_all
from pvefleet.core.node_name import same_host
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.features.access.discovery import inventory_plan as rules
from pvefleet.features.access.discovery import transport_choice as choice
from pvefleet.features.access.discovery.first_login_command import FirstLogin
from pvefleet.features.access.discovery.inventory_plan import Member
from pvefleet.features.access.discovery.neighbours import SCRIPT, Neighbour, Neighbours

if TYPE_CHECKING:
    from pvefleet.transport.ssh.known_hosts import HostKey

_ROUNDS = 3
"""The maximum rounds of logins. A node may know more members than the first node, if that node missed a change."""


class Logins(FirstLogin):
    """Logs in to all the nodes of a cluster, starting with one."""

    def find(self, address: str) -> tuple[str, tuple[Member, ...]]:
        """Return the cluster name and the members of the node at *address*. The members include that node.

        Raises:
            PvefleetError: the node is unreachable, is not trusted, does not run Proxmox VE, or is not in a cluster.
        """
        first, view = self.read_first(address)
        if view.cluster and not (first.openssh or first.cluster) and self._members_need_openssh(first, view):
            first, view = self.read_first(address, openssh=True)
        if not view.cluster:
            line = f'clusters.NAME.nodes.{view.name}.address = "{first.endpoint.host}"'
            hint = pvefleet_step(
                f"add a line like {line} to hosts.toml for each node, then create a cluster",
                TaskCall("cluster.wizard"),
            )
            raise Refused(f"{address} is the Proxmox VE node {view.name}, which is not in a cluster yet", hint=hint)
        existing = next((cluster for cluster in self.inventory.clusters if cluster.name == view.cluster), None)
        if existing:
            pinned = {entry.name: [key.text for key in self.known.keys(entry.name)] for entry in existing.nodes}
            rules.check_same_cluster(existing, view, pinned, self.inventory.path)
        return view.cluster, self._members(first, view, existing)

    def _members_need_openssh(self, first: NodeEntry, view: Neighbours) -> bool:
        """Check whether the jump host is itself a member, or whether ssh reaches the members in different ways."""
        from pvefleet.transport.ssh.user_config import ssh_settings

        if first.gateway in {gateway.name for gateway in self.gateways} and not self.options.gateway:
            member_keys = {key for keys in view.host_keys.values() for key in keys}
            has_member_key = any(key.text in member_keys for key in self.known.keys(first.gateway))
            if has_member_key or any(same_host(first.gateway, node.name) for node in view.nodes):
                return True
        first_settings = ssh_settings(self.typed)
        hosts = (self._ssh_host(node.name, view) for node in view.nodes if not same_host(node.name, view.name))
        others = [ssh_settings(SshDestination(host)) for host in hosts if host]
        has_gateway = bool(self.options.gateway)
        return any(other.member_needs_openssh(first_settings, has_gateway=has_gateway) for other in others)

    def _ssh_host(self, name: str, view: Neighbours) -> str:
        """Return the host name under which the operator probably reaches node *name* with ssh, or empty."""
        from pvefleet.transport.ssh.user_config import ssh_settings

        similar = choice.name_like(self.typed.host, view.name, name)
        for host in dict.fromkeys(filter(None, (similar, name))):
            if ssh_settings(SshDestination(host)).endpoint.host != host.lower():
                return host
        return similar

    def _member_with_openssh(self, entry: NodeEntry, view: Neighbours, user: str) -> NodeEntry:
        """Return the entry of a node that is not in hosts.toml, for a login with ``ssh``."""
        from pvefleet.transport.ssh.user_config import resolve_entry, ssh_settings

        host = self._ssh_host(entry.pve_name, view)
        if not entry.direct:
            # Only the operator's ssh configuration can provide an address on this side of the port forward.
            has_address = bool(host) and ssh_settings(SshDestination(host)).endpoint.host != host.lower()
            if not has_address:
                own = SshDestination(entry.endpoint.host, entry.endpoint.port, user)
                return resolve_entry(choice.with_openssh(entry, own))
            entry = resolve_entry(choice.with_openssh(entry, SshDestination(host, 0, user)))
            return replace(entry, direct=True, alternatives=())
        port = entry.endpoint.port if self.typed.port and entry.endpoint.port == self.typed.port else 0
        addresses = (entry.endpoint, *entry.alternatives) if host else entry.alternatives
        entry = resolve_entry(choice.with_openssh(entry, SshDestination(host or entry.endpoint.host, port, user)))
        # On this side of a port forward, the node's own addresses could belong to any host.
        others = () if entry.endpoint.is_loopback else addresses
        return replace(entry, alternatives=tuple(address for address in others if address != entry.endpoint))

    def _retry_with_openssh(self, members: list[Member], view: Neighbours, peers: Sequence[NodeEntry]) -> list[Member]:
        """Repeat with ``ssh`` the logins that Fabric could not make. Keep the results of those that succeed."""
        from pvefleet.transport.ssh.user_config import ssh_keywords

        failed = [member for member in members if member.may_succeed_with_ssh and not member.entry.openssh]
        if not (failed and ssh_keywords()):
            return members
        retries = [
            replace(
                member,
                entry=self.listed_with_openssh(member.entry)
                if member.listed
                else self._member_with_openssh(member.entry, view, self.typed.user),
            )
            for member in failed
        ]
        results = self._log_in_to(retries, peers)
        succeeded = {member.node.name: member for member in results if member.own_view}
        return [succeeded.get(member.node.name, member) for member in members]

    def _members(self, first: NodeEntry, first_view: Neighbours, existing: ClusterEntry | None) -> tuple[Member, ...]:
        """Log in to every node that the responding nodes know."""
        first_keys = [key for key in self.keys if key.name == first.name]
        members: dict[str, Member] = {}
        views, newest = [first_view], first_view
        for _ in range(_ROUNDS):
            new_members = [
                self._locate_member(node, first, first_view, existing, first_keys)
                for node in newest.nodes
                if node.name not in members
            ]
            if not new_members:
                break
            self._adopt_cluster_keys(new_members, newest)
            peers = [member.entry for member in members.values()]
            for member in self._retry_with_openssh(self._log_in_to(new_members, peers), first_view, peers):
                members[member.node.name] = member
                if member.own_view:
                    views.append(member.own_view)
            rules.check_host_keys_agree(views)
            newest = max(views, key=lambda view: view.config_version)
        listed = {node.name for node in newest.nodes}
        return tuple(member for name, member in members.items() if name in listed)

    def _locate_member(
        self,
        node: Neighbour,
        first: NodeEntry,
        view: Neighbours,
        existing: ClusterEntry | None,
        first_keys: Sequence[HostKey],
    ) -> Member:
        """Return the member with its address from hosts.toml, else from the ssh settings, else from the cluster."""
        from pvefleet.transport.ssh.user_config import resolve_entry, ssh_settings

        listed = next((entry for entry in existing.nodes if entry.pve_name == node.name), None) if existing else None
        is_first = same_host(node.name, view.name)
        if listed:
            links = listed.links or node.links
            entry = resolve_entry(replace(first if is_first and first.cluster else listed, links=links))
        elif is_first:
            entry = replace(first, name=node.name, pve_name=node.name, cluster=view.cluster, links=node.links)
        elif first.openssh:
            entry = self._member_with_openssh(rules.entry_for(node, first, view), view, first.openssh.user)
        else:
            configured = ssh_settings(SshDestination(node.name)).endpoint
            entry = rules.entry_for(node, first, view, configured if configured.host != node.name else None)
        if first.openssh and first.openssh.prompts:
            entry = choice.with_prompts(entry if entry.openssh else self.listed_with_openssh(entry))
        if is_first:
            self._rename_keys(first_keys, entry.name)
        return Member(node, entry, listed)

    def _rename_keys(self, keys: Sequence[HostKey], name: str) -> None:
        """Store the first node's key under the node's name. Before the login, only its address was known."""
        known = self.known
        for key in keys if keys and keys[0].name != name else ():
            self.keys.remove(key)
            pinned = known.keys(name)
            if pinned and all(pinned_key.base64 != key.base64 for pinned_key in pinned):
                hint = (
                    f"if {name} was reinstalled, remove line {pinned[0].line} of {known.path}; otherwise do not log in"
                )
                raise Refused(
                    f"{key.name} is node {name}, but its SSH host key differs from the trusted key", hint=hint
                )
            if not pinned:
                self.keys.append(replace(key, name=name))

    def _adopt_cluster_keys(self, members: Sequence[Member], view: Neighbours) -> None:
        """For members without a known host key, adopt the keys that the cluster has for them."""
        from pvefleet.transport.ssh.known_hosts import HostKey

        known = self.known
        for member in members:
            if not known.keys(member.entry.name):
                for key in view.host_keys.get(member.node.name, ()):
                    kind, _, blob = key.partition(" ")
                    self.keys.append(HostKey(member.entry.name, kind, blob))

    def _log_in_to(self, members: Sequence[Member], peers: Sequence[NodeEntry]) -> list[Member]:
        """Log in to *members* in parallel, through *peers* if necessary, and return them with the results."""
        from pvefleet.transport.ssh.connect import ssh_nodes

        entries = tuple(member.entry for member in members)
        nodes = ssh_nodes(
            entries,
            self.inventory_of((*entries, *peers)),
            passphrase=self.fleet.passphrase,
            peers=peers,
            known_hosts=self.known,
        )
        try:
            outcomes = self.fleet.fan_out(self.read_view, nodes=nodes, seconds=SCRIPT.max_seconds(SLOW_NODE_SECONDS))
        finally:
            close_all(nodes)
        visited = []
        for member, outcome in zip(members, outcomes, strict=True):
            view: Neighbours | None = outcome.value
            failure = _login_error(outcome.error)
            if view and not same_host(view.name, member.node.name):
                failure = f"the host at {outcome.via} is {view.name}, not {member.node.name}"
                view = None
            pins = [key.fingerprint for key in self.keys if key.name == member.entry.name]
            via = outcome.via if view else ""
            result = replace(member, own_view=view, via=via, login_error=failure, pinned=pins[0] if pins else "")
            visited.append(replace(result, may_succeed_with_ssh=choice.may_succeed_with_ssh(outcome.error)))
        return visited


def open_cluster(fleet: Fleet, inventory: Inventory, name: str) -> Fleet:
    """Return a fleet for the cluster *name* in *inventory*, as the command line would create it."""
    from pvefleet.transport.ssh.connect import ssh_nodes
    from pvefleet.transport.ssh.user_config import resolve_entries

    cluster = next(cluster for cluster in inventory.clusters if cluster.name == name)
    cluster = replace(cluster, nodes=resolve_entries(cluster.nodes))

    def opener(entries: Sequence[NodeEntry]) -> tuple[Node, ...]:
        return ssh_nodes(entries, inventory, passphrase=fleet.passphrase, peers=cluster.nodes)

    return replace(
        fleet,
        cluster=name,
        targets=cluster.nodes,
        entries=cluster.nodes,
        nodes=opener(cluster.nodes),
        policy=cluster.policy,
        inventory=inventory,
        _open=opener,
    )


def pin_host_keys(inventory: Inventory, keys: Sequence[HostKey]) -> None:
    """Append *keys* to the inventory's known_hosts file."""
    from pvefleet.transport.ssh import known_hosts

    for key in keys:
        known_hosts.append(inventory.known_hosts, key)


def _login_error(error: NodeError | None) -> str:
    if isinstance(error, Unreachable) and error.reason is UnreachableReason.HOST_KEY_UNKNOWN:
        return f"no reachable node knows this node's SSH host key; verify it with: {PROGRAM} cluster.trust {error.node}"
    return error.message if error else ""
