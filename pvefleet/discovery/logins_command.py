"""The logins of ``cluster.discover``: first to one node by its address, then to all the nodes that it knows."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from pvefleet.core.errors import NodeError, OutcomeUnknown, Refused, Unreachable, UnreachableReason, UsageError
from pvefleet.core.inventory import (
    SLOW_NODE_SECONDS,
    ClusterEntry,
    Endpoint,
    GatewayEntry,
    Inventory,
    NodeEntry,
    matching_nodes,
)
from pvefleet.core.node import Node, close_all
from pvefleet.core.node_name import same_host
from pvefleet.core.program import PROGRAM
from pvefleet.discovery import inventory_plan as rules
from pvefleet.discovery.inventory_plan import Member
from pvefleet.facts.cluster import read_node
from pvefleet.facts.neighbours import SCRIPT, Neighbour, Neighbours, parse_neighbours
from pvefleet.fleet.fleet import Fleet
from pvefleet.trust.command import verify_and_pin
from pvefleet.trust.report import TrustState

if TYPE_CHECKING:
    from pvefleet.fleet.ssh.known_hosts import HostKey, KnownHosts
    from pvefleet.fleet.ssh.user_config import SshDestination

_ROUNDS = 3
"""The maximum rounds of logins. A node may know more members than the first node, if that node missed a change."""


@dataclass(frozen=True, slots=True)
class LoginOptions:
    """The login options from the command line.

    Attributes:
        user, gateway: as typed, or empty.
        identity: the private key, or None.
        fingerprint: trust the node if and only if its host key has this fingerprint. If empty, the operator is asked.
        yes: trust the node without asking.
    """

    user: str = ""
    identity: Path | None = None
    gateway: str = ""
    fingerprint: str = ""
    yes: bool = False


@dataclass(slots=True)
class Logins:
    """Logs in to the nodes of a cluster, and collects the host keys and gateways used. It writes nothing.

    Attributes:
        keys: host keys that the operator confirmed or that a node vouches for. They are not pinned yet.
        gateways: gateways that are not in hosts.toml yet.
    """

    fleet: Fleet
    inventory: Inventory
    options: LoginOptions
    keys: list[HostKey] = field(default_factory=list)
    gateways: list[GatewayEntry] = field(default_factory=list)

    def find(self, address: str) -> tuple[str, tuple[Member, ...]]:
        """Return the cluster name and the members of the node at *address*. The members include that node.

        Raises:
            PvefleetError: the node is unreachable, is not trusted, does not run Proxmox VE, or is not in a cluster.
        """
        first = self._first_entry(address)
        view = self._read_first_node(first)
        if not view.cluster:
            line = f'clusters.NAME.nodes.{view.name}.address = "{first.endpoint.host}"'
            hint = (
                f"add a line like {line} to hosts.toml for each node, then create a cluster: {PROGRAM} cluster.wizard"
            )
            raise Refused(f"{address} is the Proxmox VE node {view.name}, which is not in a cluster yet", hint=hint)
        existing = next((cluster for cluster in self.inventory.clusters if cluster.name == view.cluster), None)
        if existing:
            pinned = {entry.name: [_key_text(key) for key in self._known.keys(entry.name)] for entry in existing.nodes}
            rules.check_same_cluster(existing, view, pinned, self.inventory.path)
        return view.cluster, self._members(first, view, existing)

    @property
    def _known(self) -> KnownHosts:
        from pvefleet.fleet.ssh.known_hosts import read

        return read(self.inventory.known_hosts).with_keys(self.keys)

    def _first_entry(self, address: str) -> NodeEntry:
        """Return the entry for the node at *address*: from hosts.toml if it is listed, else from the ssh settings."""
        from pvefleet.fleet.ssh.user_config import parse_destination, ssh_settings

        typed = parse_destination(address)
        listed = matching_nodes(typed.host, self.inventory.nodes) or rules.nodes_at_address(
            self.inventory, typed.host, typed.port
        )
        wanted = self.options
        if len(listed) == 1 and not wanted.gateway:
            (entry,) = listed
            return replace(entry, user=wanted.user or entry.user, identity=wanted.identity or entry.identity)
        login = replace(typed, user=wanted.user or typed.user)
        settings = ssh_settings(login, self.fleet.environment.variables, ignore_jump=bool(wanted.gateway))
        gateway = wanted.gateway or settings.jump
        return NodeEntry(
            name=typed.host,
            pve_name=typed.host,
            cluster="",
            endpoint=settings.endpoint,
            user=settings.user if settings.has_explicit_user else "root",
            identity=wanted.identity or settings.identity,
            gateway=self._gateway(gateway) if gateway else "",
        )

    def _gateway(self, typed: str | SshDestination) -> str:
        """Return the name of the gateway *typed*. If it is not in hosts.toml, confirm its host key and add it."""
        from pvefleet.fleet.ssh import hostkeys
        from pvefleet.fleet.ssh.user_config import parse_destination, ssh_settings

        if isinstance(typed, str):
            if typed in {gateway.name for gateway in self.inventory.gateways}:
                return typed
            typed = parse_destination(typed)
        settings = ssh_settings(typed, self.fleet.environment.variables)
        if settings.jump:
            hint = "specify a gateway that is directly reachable: --gateway USER@HOST:PORT"
            raise UsageError(
                f"gateway {typed.host} is behind another gateway, and only one hop is supported", hint=hint
            )
        for known in self.inventory.gateways:
            if (known.endpoint, known.user) == (settings.endpoint, settings.user):
                return known.name
        taken = {*(host.name for host in self.inventory.gateways), *(host.name for host in self.inventory.nodes)}
        base_name = "gateway" if ":" in typed.host else typed.host
        name = next(
            candidate
            for candidate in (base_name, *(f"{base_name}-{number}" for number in range(2, 99)))
            if candidate not in taken
        )
        entry = GatewayEntry(name, settings.endpoint, settings.user, settings.identity or self.options.identity)
        with self.fleet.waits.waiting_for([name]):
            key = hostkeys.fetch_host_key(
                entry, seconds=self.fleet.policy.connect_seconds, prefer=self._known.key_types(name)
            )
        self._confirm_key(key, str(entry.endpoint), "")
        self.gateways.append(entry)
        return name

    def _confirm_key(self, key: HostKey, address: str, fingerprint: str) -> None:
        """Ask the operator to confirm a host key, as ``cluster.trust`` does, but keep the key only in memory."""
        pinned = self.inventory.known_hosts
        with TemporaryDirectory() as directory:
            trial = Path(directory) / "known_hosts"
            if pinned.exists():
                shutil.copyfile(pinned, trial)
            inventory = replace(self.inventory, known_hosts=trial)
            row = verify_and_pin(self.fleet, inventory, address, key, fingerprint=fingerprint, yes=self.options.yes)
        if row.state is TrustState.ADDED:
            self.keys.append(key)
        elif row.state is not TrustState.KNOWN:
            presented = f"{key.name} ({address}) presented the SSH host key {key.fingerprint} ({key.type})"
            raise Refused(f"{presented}, which is not trusted", hint=row.note or "no changes were made")

    def _read_first_node(self, entry: NodeEntry) -> Neighbours:
        from pvefleet.fleet.ssh.connect import fetch_node_host_key, ssh_nodes

        known = self._known
        inventory = self._inventory((entry,))
        if not known.keys(entry.name):
            with self.fleet.waits.waiting_for([entry.name]):
                key = fetch_node_host_key(
                    entry,
                    inventory,
                    passphrase=self.fleet.passphrase,
                    seconds=self.fleet.policy.connect_seconds,
                    known_hosts=known,
                )
            self._confirm_key(key, str(entry.endpoint), self.options.fingerprint)
        peers = tuple(peer for peer in self.inventory.nodes if peer.cluster == entry.cluster)
        (node,) = ssh_nodes((entry,), inventory, passphrase=self.fleet.passphrase, peers=peers, known_hosts=self._known)
        try:
            (outcome,) = self.fleet.fan_out(self._read, nodes=(node,), seconds=SCRIPT.max_seconds(SLOW_NODE_SECONDS))
        finally:
            node.close()
        if outcome.value is not None:
            return outcome.value
        error = outcome.error or NodeError(entry.name, f"{entry.name} did not respond")
        if isinstance(error.__cause__, Refused):
            raise error.__cause__
        if isinstance(error, OutcomeUnknown):
            raise Refused(f"{entry.name} could not be read as a Proxmox VE node: {error.message}") from error
        if isinstance(error, Unreachable) and error.reason is UnreachableReason.KEY_FILE:
            error.hint = "specify a private key with --identity FILE, or load one with ssh-add"
        raise error

    def _read(self, node: Node) -> Neighbours:
        environment = self.fleet.environment
        return parse_neighbours(read_node(node, SCRIPT, nonce=environment.nonce(), clock=environment.clock), node.name)

    def _members(self, first: NodeEntry, first_view: Neighbours, existing: ClusterEntry | None) -> tuple[Member, ...]:
        """Log in to every node that the responding nodes know."""
        first_keys = [key for key in self.keys if key.name == first.name]
        members: dict[str, Member] = {}
        views = [(first_view.name, first_view)]
        for _ in range(_ROUNDS):
            newest = rules.newest_view([view for _, view in views])
            new_members = [
                self._locate_member(node, first, first_view, existing, first_keys)
                for node in newest.nodes
                if node.name not in members
            ]
            if not new_members:
                break
            self._adopt_cluster_keys(new_members, newest)
            for member in self._log_in_to(new_members, [member.entry for member in members.values()]):
                members[member.node.name] = member
                if member.own_view:
                    views.append((member.own_view.name, member.own_view))
            rules.check_host_keys_agree(views)
        listed = {node.name for node in rules.newest_view([view for _, view in views]).nodes}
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
        listed = next((entry for entry in existing.nodes if entry.pve_name == node.name), None) if existing else None
        is_first = same_host(node.name, view.name)
        if listed:
            links = listed.links or node.links
            entry = replace(first if is_first and first.cluster else listed, links=links)
        else:
            entry = rules.entry_for(
                node, first, view.cluster, first.endpoint if is_first else self._ssh_config_address(node.name)
            )
        if is_first:
            self._rename_keys(first_keys, entry.name)
        return Member(node, entry, listed)

    def _ssh_config_address(self, name: str) -> Endpoint | None:
        """Return the address that the user's ssh configuration gives for the host *name*, or None."""
        from pvefleet.fleet.ssh.user_config import SshDestination as Typed
        from pvefleet.fleet.ssh.user_config import ssh_settings

        settings = ssh_settings(Typed(name), self.fleet.environment.variables, ignore_jump=True)
        return settings.endpoint if settings.endpoint.host != name else None

    def _rename_keys(self, keys: Sequence[HostKey], name: str) -> None:
        """Store the first node's key under the node's name. Before the login, only its address was known."""
        known = self._known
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
        from pvefleet.fleet.ssh.known_hosts import HostKey

        known = self._known
        for member in members:
            if not known.keys(member.entry.name):
                for key in (view.host_keys or {}).get(member.node.name, ()):
                    kind, _, blob = key.partition(" ")
                    self.keys.append(HostKey(member.entry.name, kind, blob))

    def _log_in_to(self, members: Sequence[Member], peers: Sequence[NodeEntry]) -> list[Member]:
        """Log in to *members* in parallel, through *peers* if necessary, and return them with the results."""
        from pvefleet.fleet.ssh.connect import ssh_nodes

        entries = tuple(member.entry for member in members)
        nodes = ssh_nodes(
            entries,
            self._inventory((*entries, *peers)),
            passphrase=self.fleet.passphrase,
            peers=peers,
            known_hosts=self._known,
        )
        try:
            outcomes = self.fleet.fan_out(self._read, nodes=nodes, seconds=SCRIPT.max_seconds(SLOW_NODE_SECONDS))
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
            visited.append(replace(member, own_view=view, via=via, login_error=failure, pinned=pins[0] if pins else ""))
        return visited

    def _inventory(self, entries: Sequence[NodeEntry]) -> Inventory:
        clusters = tuple(
            ClusterEntry(name, False, tuple(entry for entry in entries if entry.cluster == name), self.fleet.policy)
            for name in dict.fromkeys(entry.cluster for entry in entries)
        )
        return replace(self.inventory, clusters=clusters, gateways=(*self.inventory.gateways, *self.gateways))


def open_cluster(fleet: Fleet, inventory: Inventory, name: str) -> Fleet:
    """Return a fleet for the cluster *name* in *inventory*, as the command line would create it."""
    from pvefleet.fleet.ssh.connect import ssh_nodes

    cluster = next(cluster for cluster in inventory.clusters if cluster.name == name)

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
    from pvefleet.fleet.ssh import hostkeys

    for key in keys:
        hostkeys.append(inventory.known_hosts, key)


def _login_error(error: NodeError | None) -> str:
    if isinstance(error, Unreachable) and error.reason is UnreachableReason.HOST_KEY_UNKNOWN:
        return f"no reachable node knows this node's SSH host key; verify it with: {PROGRAM} cluster.trust {error.node}"
    return error.message.removeprefix(f"{error.node} ") if error else ""


def _key_text(key: HostKey) -> str:
    return f"{key.type} {key.base64}"
