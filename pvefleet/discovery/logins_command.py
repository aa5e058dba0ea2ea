"""The logins of ``cluster.discover``: to one node by its address, then to all that it knows. It writes nothing."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from pvefleet.core.errors import NodeError, OutcomeUnknown, Refused, Unreachable, UnreachableReason, UsageError
from pvefleet.core.inventory import SLOW_NODE_SECONDS, ClusterEntry, Endpoint, GatewayEntry, Inventory, NodeEntry, meant
from pvefleet.core.node import Node, close_all
from pvefleet.core.node_name import same_host
from pvefleet.core.program import PROGRAM
from pvefleet.discovery import inventory_plan as rules
from pvefleet.discovery.inventory_plan import Member
from pvefleet.facts.cluster import read_node
from pvefleet.facts.neighbours import QUESTION, Neighbour, Neighbours, neighbours
from pvefleet.fleet.fleet import Fleet
from pvefleet.trust.command import judge
from pvefleet.trust.report import TrustState

if TYPE_CHECKING:
    from pvefleet.fleet.ssh.known_hosts import HostKey, KnownHosts
    from pvefleet.fleet.ssh.user_config import Typed

_ROUNDS = 3
"""A node that is reached may know of more nodes than the first one, which slept through a change."""


@dataclass(frozen=True, slots=True)
class Wanted:
    """What the command line says of the login.

    Attributes:
        user, gateway: as typed, or empty.
        identity: the private key, or None.
        fingerprint: trust the node if, and only if, its host key has this one; empty: the operator is asked.
        yes: trust without asking.
    """

    user: str = ""
    identity: Path | None = None
    gateway: str = ""
    fingerprint: str = ""
    yes: bool = False


@dataclass(slots=True)
class Logins:
    """Who was logged in to, by which host keys, and through which gateways.

    Attributes:
        keys: host keys that were agreed to, or that a node vouches for. They are not pinned yet.
        gateways: those that hosts.toml does not have yet.
    """

    fleet: Fleet
    inventory: Inventory
    wanted: Wanted
    keys: list[HostKey] = field(default_factory=list)
    gateways: list[GatewayEntry] = field(default_factory=list)

    def find(self, address: str) -> tuple[str, tuple[Member, ...]]:
        """Return the cluster of the node at this address, and its members, the one that was asked first among them.

        Raises:
            PvefleetError: the node is not reached, not trusted, no Proxmox VE, or in no cluster.
        """
        first = self._first(address)
        said = self._ask_first(first)
        if not said.cluster:
            line = f'clusters.NAME.nodes.{said.name}.address = "{first.endpoint.host}"'
            hint = (
                f"add a line like {line} to hosts.toml for each node, then create a cluster: {PROGRAM} cluster.wizard"
            )
            raise Refused(f"{address} is the Proxmox VE node {said.name}, which is not in a cluster yet", hint=hint)
        there = next((one for one in self.inventory.clusters if one.name == said.cluster), None)
        if there:
            pinned = {entry.name: [_plain(key) for key in self._known.keys(entry.name)] for entry in there.nodes}
            rules.check_same_cluster(there, said, pinned, self.inventory.path)
        return said.cluster, self._members(first, said, there)

    @property
    def _known(self) -> KnownHosts:
        from pvefleet.fleet.ssh.known_hosts import read

        return read(self.inventory.known_hosts).with_keys(self.keys)

    def _first(self, address: str) -> NodeEntry:
        """Return how to log in to the node that was typed: by hosts.toml if it is there, else as ssh would."""
        from pvefleet.fleet.ssh.user_config import ssh_settings, typed_login

        typed = typed_login(address)
        listed = meant(typed.host, self.inventory.nodes) or rules.at_address(self.inventory, typed.host, typed.port)
        wanted = self.wanted
        if len(listed) == 1 and not wanted.gateway:
            (entry,) = listed
            return replace(entry, user=wanted.user or entry.user, identity=wanted.identity or entry.identity)
        login = replace(typed, user=wanted.user or typed.user)
        settings = ssh_settings(login, self.fleet.environment.variables, past_jump=bool(wanted.gateway))
        gateway = wanted.gateway or settings.jump
        return NodeEntry(
            name=typed.host,
            pve_name=typed.host,
            cluster="",
            endpoint=settings.endpoint,
            user=settings.user if settings.names_user else "root",
            identity=wanted.identity or settings.identity,
            gateway=self._gateway(gateway) if gateway else "",
        )

    def _gateway(self, typed: str | Typed) -> str:
        """Return the name of a gateway: one of hosts.toml, or a new one, whose host key is agreed to first."""
        from pvefleet.fleet.ssh import hostkeys
        from pvefleet.fleet.ssh.user_config import ssh_settings, typed_login

        if isinstance(typed, str):
            if typed in {one.name for one in self.inventory.gateways}:
                return typed
            typed = typed_login(typed)
        settings = ssh_settings(typed, self.fleet.environment.variables)
        if settings.jump:
            hint = "specify a gateway that is directly reachable: --gateway USER@HOST:PORT"
            raise UsageError(
                f"gateway {typed.host} is behind another gateway, and only one hop is supported", hint=hint
            )
        for known in self.inventory.gateways:
            if (known.endpoint, known.user) == (settings.endpoint, settings.user):
                return known.name
        taken = {*(one.name for one in self.inventory.gateways), *(one.name for one in self.inventory.nodes)}
        plain = "gateway" if ":" in typed.host else typed.host
        name = next(one for one in (plain, *(f"{plain}-{number}" for number in range(2, 99))) if one not in taken)
        entry = GatewayEntry(name, settings.endpoint, settings.user, settings.identity or self.wanted.identity)
        with self.fleet.waits.answers([name]):
            key = hostkeys.fetch(entry, seconds=self.fleet.policy.connect_seconds, prefer=self._known.key_types(name))
        self._agree(key, str(entry.endpoint), "")
        self.gateways.append(entry)
        return name

    def _agree(self, key: HostKey, shown_at: str, fingerprint: str) -> None:
        """Have the operator agree to a host key, as ``cluster.trust`` does, and keep it for now in memory."""
        pinned = self.inventory.known_hosts
        with TemporaryDirectory() as folder:
            trial = Path(folder) / "known_hosts"
            if pinned.exists():
                shutil.copyfile(pinned, trial)
            inventory = replace(self.inventory, known_hosts=trial)
            row = judge(self.fleet, inventory, shown_at, key, fingerprint=fingerprint, yes=self.wanted.yes)
        if row.state is TrustState.ADDED:
            self.keys.append(key)
        elif row.state is not TrustState.KNOWN:
            shown = f"{key.name} ({shown_at}) presented the SSH host key {key.fingerprint} ({key.type})"
            raise Refused(f"{shown}, which is not trusted", hint=row.note or "no changes were made")

    def _ask_first(self, entry: NodeEntry) -> Neighbours:
        from pvefleet.fleet.ssh.connect import shown_host_key, ssh_nodes

        known = self._known
        inventory = self._inventory((entry,))
        if not known.keys(entry.name):
            with self.fleet.waits.answers([entry.name]):
                key = shown_host_key(
                    entry,
                    inventory,
                    passphrase=self.fleet.passphrase,
                    seconds=self.fleet.policy.connect_seconds,
                    known=known,
                )
            self._agree(key, str(entry.endpoint), self.wanted.fingerprint)
        peers = tuple(one for one in self.inventory.nodes if one.cluster == entry.cluster)
        (node,) = ssh_nodes((entry,), inventory, passphrase=self.fleet.passphrase, peers=peers, known=self._known)
        try:
            (outcome,) = self.fleet.fan_out(self._read, nodes=(node,), seconds=QUESTION.max_seconds(SLOW_NODE_SECONDS))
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
        return neighbours(read_node(node, QUESTION, nonce=environment.nonce(), clock=environment.clock), node.name)

    def _members(self, first: NodeEntry, said: Neighbours, there: ClusterEntry | None) -> tuple[Member, ...]:
        """Log in to every node that those who answer know of."""
        shown = [key for key in self.keys if key.name == first.name]
        found: dict[str, Member] = {}
        heard = [(said.name, said)]
        for _ in range(_ROUNDS):
            newest = rules.newest([one for _, one in heard])
            coming = [self._sought(node, first, said, there, shown) for node in newest.nodes if node.name not in found]
            if not coming:
                break
            self._vouch(coming, newest)
            for one in self._visited(coming, [one.entry for one in found.values()]):
                found[one.node.name] = one
                if one.said:
                    heard.append((one.said.name, one.said))
            rules.check_vouched(heard)
        listed = {node.name for node in rules.newest([one for _, one in heard]).nodes}
        return tuple(one for name, one in found.items() if name in listed)

    def _sought(
        self, node: Neighbour, first: NodeEntry, said: Neighbours, there: ClusterEntry | None, shown: Sequence[HostKey]
    ) -> Member:
        """Return how to look for a node: as hosts.toml has it, as ssh would, or where the others know it."""
        listed = next((one for one in there.nodes if one.pve_name == node.name), None) if there else None
        own = same_host(node.name, said.name)
        if listed:
            links = listed.links or node.links
            entry = replace(first if own and first.cluster else listed, links=links)
        else:
            entry = rules.entry_for(node, first, said.cluster, first.endpoint if own else self._by_ssh(node.name))
        if own:
            self._rename(shown, entry.name)
        return Member(node, entry, listed)

    def _by_ssh(self, name: str) -> Endpoint | None:
        """Return where the user's settings have a host of that name, if they do."""
        from pvefleet.fleet.ssh.user_config import Typed, ssh_settings

        settings = ssh_settings(Typed(name), self.fleet.environment.variables, past_jump=True)
        return settings.endpoint if settings.endpoint.host != name else None

    def _rename(self, shown: Sequence[HostKey], name: str) -> None:
        """Keep the first node's key under its own name: until it was asked there was nothing but its address."""
        known = self._known
        for key in shown if shown and shown[0].name != name else ():
            self.keys.remove(key)
            pinned = known.keys(name)
            if pinned and all(one.base64 != key.base64 for one in pinned):
                hint = (
                    f"if {name} was reinstalled, remove line {pinned[0].line} of {known.path}; otherwise do not log in"
                )
                raise Refused(
                    f"{key.name} is node {name}, but its SSH host key differs from the trusted key", hint=hint
                )
            if not pinned:
                self.keys.append(replace(key, name=name))

    def _vouch(self, members: Sequence[Member], said: Neighbours) -> None:
        """Take the keys by which the cluster itself knows its nodes, for those of which none is known."""
        from pvefleet.fleet.ssh.known_hosts import HostKey

        known = self._known
        for one in members:
            if not known.keys(one.entry.name):
                for key in (said.host_keys or {}).get(one.node.name, ()):
                    kind, _, blob = key.partition(" ")
                    self.keys.append(HostKey(one.entry.name, kind, blob))

    def _visited(self, members: Sequence[Member], peers: Sequence[NodeEntry]) -> list[Member]:
        """Log in to these nodes side by side, past others if need be."""
        from pvefleet.fleet.ssh.connect import ssh_nodes

        entries = tuple(one.entry for one in members)
        nodes = ssh_nodes(
            entries,
            self._inventory((*entries, *peers)),
            passphrase=self.fleet.passphrase,
            peers=peers,
            known=self._known,
        )
        try:
            outcomes = self.fleet.fan_out(self._read, nodes=nodes, seconds=QUESTION.max_seconds(SLOW_NODE_SECONDS))
        finally:
            close_all(nodes)
        made = []
        for one, outcome in zip(members, outcomes, strict=True):
            said: Neighbours | None = outcome.value
            why = _why(outcome.error)
            if said and not same_host(said.name, one.node.name):
                why = f"the host at {outcome.via} is {said.name}, not {one.node.name}"
                said = None
            pins = [key.fingerprint for key in self.keys if key.name == one.entry.name]
            via = outcome.via if said else ""
            made.append(replace(one, said=said, via=via, why=why, pinned=pins[0] if pins else ""))
        return made

    def _inventory(self, entries: Sequence[NodeEntry]) -> Inventory:
        clusters = tuple(
            ClusterEntry(name, False, tuple(one for one in entries if one.cluster == name), self.fleet.policy)
            for name in dict.fromkeys(one.cluster for one in entries)
        )
        return replace(self.inventory, clusters=clusters, gateways=(*self.inventory.gateways, *self.gateways))


def opened(fleet: Fleet, inventory: Inventory, name: str) -> Fleet:
    """Return the cluster of that name in *inventory* as the command line would open it."""
    from pvefleet.fleet.ssh.connect import ssh_nodes

    cluster = next(one for one in inventory.clusters if one.name == name)

    def opener(some: Sequence[NodeEntry]) -> tuple[Node, ...]:
        return ssh_nodes(some, inventory, passphrase=fleet.passphrase, peers=cluster.nodes)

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


def pin(inventory: Inventory, keys: Sequence[HostKey]) -> None:
    """Write host keys into the inventory's file."""
    from pvefleet.fleet.ssh import hostkeys

    for key in keys:
        hostkeys.append(inventory.known_hosts, key)


def _why(error: NodeError | None) -> str:
    if isinstance(error, Unreachable) and error.reason is UnreachableReason.HOST_KEY_UNKNOWN:
        return f"no reachable node knows this node's SSH host key; verify it with: {PROGRAM} cluster.trust {error.node}"
    return error.message.removeprefix(f"{error.node} ") if error else ""


def _plain(key: HostKey) -> str:
    return f"{key.type} {key.base64}"
