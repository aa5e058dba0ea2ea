"""The first login of ``cluster.discover``: to one node by its address, with Fabric or else with ``ssh``."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from pvefleet.cli.fleet import Fleet
from pvefleet.core.advice import hint_steps
from pvefleet.core.errors import (
    NodeError,
    OutcomeUnknown,
    PvefleetError,
    Refused,
    Unreachable,
    UnreachableReason,
    UsageError,
)
from pvefleet.core.inventory import (
    SLOW_NODE_SECONDS,
    ClusterEntry,
    Endpoint,
    GatewayEntry,
    Inventory,
    NodeEntry,
    SshDestination,
    matching_nodes,
)
from pvefleet.core.node import Node
from pvefleet.facts.cluster import read_node
from pvefleet.features.access.discovery import inventory_plan as rules
from pvefleet.features.access.discovery import transport_choice as choice
from pvefleet.features.access.discovery.neighbours import SCRIPT, Neighbours, parse_neighbours
from pvefleet.features.access.trust.command import verify_and_pin
from pvefleet.features.access.trust.report import TrustState
from pvefleet.transport.addresses import SSH_PORT

if TYPE_CHECKING:
    from pvefleet.transport.ssh.known_hosts import HostKey, KnownHosts
    from pvefleet.transport.ssh.user_config import SshSettings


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
class FirstLogin:
    """Logs in to one node, and collects the host keys and gateways used. It writes nothing.

    Attributes:
        keys: host keys that the operator confirmed or that a node vouches for. They are not pinned yet.
        gateways: gateways that are not in hosts.toml yet.
        typed: the address from the command line, with the user from ``--user``.
    """

    fleet: Fleet
    inventory: Inventory
    options: LoginOptions
    keys: list[HostKey] = field(default_factory=list)
    gateways: list[GatewayEntry] = field(default_factory=list)
    typed: SshDestination = field(init=False)

    @property
    def known(self) -> KnownHosts:
        """The pinned keys and those in :attr:`keys`."""
        from pvefleet.transport.ssh.known_hosts import read

        return read(self.inventory.known_hosts).with_keys(self.keys)

    def read_first(self, address: str, *, openssh: bool = False) -> tuple[NodeEntry, Neighbours]:
        """Log in to the node at *address*, with Fabric if possible and unless *openssh*. Return its entry and view."""
        from pvefleet.transport.ssh.user_config import parse_destination, ssh_keywords

        typed = parse_destination(address)
        self.typed = replace(typed, user=self.options.user or typed.user)
        failure: PvefleetError | None = None
        for make_entry in self._attempts(openssh=openssh):
            try:
                entry = make_entry()
                return entry, self._read_first_node(entry)
            except Unreachable as error:
                identity = self.options.identity
                if not (choice.may_succeed_with_ssh(error) and ssh_keywords()) or (identity and not identity.is_file()):
                    raise
                # If ssh has offered a key, its result is closer to what the operator sees with ssh.
                if failure is None or error.reason is UnreachableReason.AUTH_REJECTED:
                    failure = error
        assert failure is not None
        raise failure

    def _attempts(self, *, openssh: bool) -> Iterator[Callable[[], NodeEntry]]:
        """Yield the ways to log in, in order. A node in hosts.toml is first tried with the settings there."""
        from pvefleet.transport.ssh.user_config import resolve_entry, ssh_settings

        typed, wanted, can_prompt = self.typed, self.options, self.fleet.environment.interactive
        listed = matching_nodes(typed.host, self.inventory.nodes) or rules.nodes_at_address(
            self.inventory, typed.host, typed.port
        )
        if len(listed) == 1 and not wanted.gateway:
            entry = replace(
                listed[0], user=wanted.user or listed[0].user, identity=wanted.identity or listed[0].identity
            )
            if entry.openssh:
                destination = replace(entry.openssh, user=wanted.user or entry.openssh.user)
                yield lambda: resolve_entry(choice.with_openssh(entry, destination))
                if can_prompt and not destination.prompts:
                    yield lambda: choice.with_prompts(resolve_entry(choice.with_openssh(entry, destination)))
                return
            yield lambda: entry
            yield lambda: self.listed_with_openssh(entry)
            if can_prompt:
                yield lambda: choice.with_prompts(self.listed_with_openssh(entry))
            return
        settings = ssh_settings(typed)
        jump = None if wanted.gateway else settings.jump
        needs_openssh = settings.needs_openssh(has_gateway=bool(wanted.gateway))
        if jump:
            jump_settings = ssh_settings(jump)
            needs_openssh |= jump_settings.login_needs_openssh or bool(jump_settings.proxy)
        if not (openssh or needs_openssh):
            yield partial(self._fabric_entry, settings, wanted.gateway or jump)
        yield partial(self._openssh_entry, typed)
        if not settings.has_explicit_user and settings.user != "root":
            # Without a configured user, pvefleet logs in as root, but ssh as the local user.
            yield partial(self._openssh_entry, replace(typed, user=settings.user))
        if can_prompt:
            yield partial(self._openssh_entry, replace(typed, prompts=True))

    def _fabric_entry(self, settings: SshSettings, gateway: str | SshDestination | None) -> NodeEntry:
        return NodeEntry(
            name=self.typed.host,
            pve_name=self.typed.host,
            cluster="",
            endpoint=settings.endpoint,
            user=settings.user if settings.has_explicit_user else "root",
            identity=self.options.identity or settings.identity,
            gateway=self._gateway(gateway) if gateway else "",
        )

    def _openssh_entry(self, destination: SshDestination) -> NodeEntry:
        from pvefleet.transport.ssh.user_config import resolve_entry

        if not self.options.gateway:
            # ssh follows its own ProxyJump, so the gateway that was made of it for Fabric is not written.
            unused = {gateway.name for gateway in self.gateways}
            self.keys[:] = [key for key in self.keys if key.name not in unused]
            self.gateways.clear()
        entry = NodeEntry(
            name=destination.host,
            pve_name=destination.host,
            cluster="",
            endpoint=Endpoint(destination.host, destination.port or SSH_PORT),
            identity=self.options.identity,
            gateway=self._gateway(self.options.gateway) if self.options.gateway else "",
        )
        return resolve_entry(choice.with_openssh(entry, destination))

    def listed_with_openssh(self, entry: NodeEntry) -> NodeEntry:
        """Return a Fabric entry of hosts.toml for a login with ``ssh``: by name if ssh has an address for that name."""
        from pvefleet.transport.ssh.user_config import resolve_entry, ssh_settings

        user = "" if entry.user == "root" else entry.user
        settings = ssh_settings(SshDestination(entry.name))
        if settings.endpoint.host != entry.name.lower() or settings.proxy:
            destination = SshDestination(entry.name, 0, user)
        else:
            destination = SshDestination(entry.endpoint.host, entry.endpoint.port, user)
        return resolve_entry(choice.with_openssh(entry, destination))

    def _gateway(self, typed: str | SshDestination) -> str:
        """Return the name of the gateway *typed*. If it is not in hosts.toml, confirm its host key and add it."""
        from pvefleet.transport.ssh import hostkeys
        from pvefleet.transport.ssh.user_config import parse_destination, ssh_settings

        if isinstance(typed, str):
            if typed in {gateway.name for gateway in self.inventory.gateways}:
                return typed
            typed = parse_destination(typed)
        settings = ssh_settings(typed)
        if settings.proxy:
            hint = "omit --gateway to follow ~/.ssh/config, or specify a gateway that is directly reachable"
            raise UsageError(f"gateway {typed.host} is behind another jump host or proxy", hint=hint)
        for known in (*self.inventory.gateways, *self.gateways):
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
                entry, seconds=self.fleet.policy.connect_seconds, prefer=self.known.key_types(name)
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
        from pvefleet.transport.ssh.connect import fetch_node_host_key, ssh_nodes

        known = self.known
        inventory = self.inventory_of((entry,))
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
        (node,) = ssh_nodes((entry,), inventory, passphrase=self.fleet.passphrase, peers=peers, known_hosts=self.known)
        with closing(node):
            (outcome,) = self.fleet.fan_out(
                self.read_view, nodes=(node,), seconds=SCRIPT.max_seconds(SLOW_NODE_SECONDS)
            )
        if outcome.value is not None:
            return outcome.value
        error = outcome.error or NodeError(entry.name, f"{entry.name} did not respond")
        if isinstance(error.__cause__, Refused):
            raise error.__cause__
        if isinstance(error, OutcomeUnknown):
            raise Refused(f"{entry.name} could not be read as a Proxmox VE node: {error.message}") from error
        if isinstance(error, Unreachable) and error.reason is UnreachableReason.KEY_FILE and not entry.openssh:
            error.advice = hint_steps("specify a private key with --identity FILE, or load one with ssh-add")
        raise error

    def read_view(self, node: Node) -> Neighbours:
        """Return the cluster as *node* knows it."""
        environment = self.fleet.environment
        return parse_neighbours(read_node(node, SCRIPT, nonce=environment.nonce(), clock=environment.clock), node.name)

    def inventory_of(self, entries: Sequence[NodeEntry]) -> Inventory:
        """Return an inventory with the nodes *entries* and all gateways."""
        clusters = tuple(
            ClusterEntry(name, False, tuple(entry for entry in entries if entry.cluster == name), self.fleet.policy)
            for name in dict.fromkeys(entry.cluster for entry in entries)
        )
        return replace(self.inventory, clusters=clusters, gateways=(*self.inventory.gateways, *self.gateways))
