"""``cluster.trust``: fetch host keys, show them, and pin those that the operator confirms."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import NodeError, Refused, UsageError
from pvefleet.core.inventory import GatewayEntry, Inventory, NodeEntry
from pvefleet.features.access.trust.report import TrustReport, TrustRow, TrustState

if TYPE_CHECKING:
    from pvefleet.transport.ssh.known_hosts import HostKey


def trust(fleet: Fleet, *, gateway: str, fingerprint: str, yes: bool, reinstalled: bool = False) -> TrustReport:
    """Pin the host keys of the targets, or of a *gateway* in hosts.toml, under their names.

    With *reinstalled*, a new key is pinned in addition to the old key, which ``node.restore`` brings back.
    """
    inventory = fleet.inventory
    if inventory is None:
        raise UsageError("cluster.trust is not available in local mode: run it on the host that connects to the nodes")
    if reinstalled and not (fleet.named or gateway):
        raise UsageError("--reinstalled requires the names of the nodes that were reinstalled")
    known_gateways = {entry.name: entry for entry in inventory.gateways}
    if gateway and gateway not in known_gateways:
        raise UsageError(f"gateway {gateway!r} is not defined in hosts.toml")
    entries: tuple[NodeEntry | GatewayEntry, ...] = (known_gateways[gateway],) if gateway else fleet.targets
    if fingerprint and len(entries) != 1:
        raise UsageError(f"--fingerprint applies to one node, but {len(entries)} are selected: select one with -H")
    rows = tuple(_trust_host(fleet, inventory, entry, fingerprint, yes, reinstalled) for entry in entries)
    return TrustReport(str(inventory.known_hosts), rows)


def verify_and_pin(
    fleet: Fleet,
    inventory: Inventory,
    address: str,
    key: HostKey,
    *,
    fingerprint: str,
    yes: bool,
    reinstalled: bool = False,
) -> TrustRow:
    """Pin a host key if it is confirmed and does not conflict with a pinned key. Return the result.

    Args:
        address: the address that presented the key.
        key: the key that the server presented when asked for the pinned key types first, under the name to pin.
        fingerprint: trust the key if and only if it has this fingerprint. If empty, the operator is asked.
        yes: trust the key without asking.
        reinstalled: the key may differ from the pinned keys, which stay pinned.
    """
    from pvefleet.transport.ssh import known_hosts

    def row(state: TrustState, note: str = "") -> TrustRow:
        return TrustRow(key.name, state, key.type, key.fingerprint, note)

    known = known_hosts.pinned_keys(inventory.known_hosts, key.name)
    if any(pin.base64 == key.base64 for pin in known):
        return row(TrustState.KNOWN)
    if known and not reinstalled:
        # The server was asked for the pinned key types first. A key of another type means that it has none of them.
        pins = ", ".join(f"{pin.fingerprint} ({pin.type}, line {pin.line})" for pin in known)
        note = (
            f"the host key does not match the trusted key {pins}. If {key.name} was reinstalled, remove its lines from "
            "the known_hosts file and run this command again. Before node.restore, add --reinstalled instead"
        )
        return row(TrustState.CHANGED, note)
    if fingerprint and fingerprint != key.fingerprint:
        return row(TrustState.MISMATCH, f"the host key does not match --fingerprint {fingerprint}")
    _require_writable(inventory.known_hosts)
    if not (fingerprint or yes or _operator_confirms(fleet, address, key)):
        note = (
            "" if fleet.environment.interactive else "no terminal to ask for confirmation: pass --fingerprint or --yes"
        )
        return row(TrustState.DECLINED, note)
    known_hosts.append(inventory.known_hosts, key, additional=reinstalled)
    return row(TrustState.ADDED)


@contextmanager
def additional_keys(path: Path, name: str, lines: Sequence[str]) -> Iterator[bool]:
    """Pin those public keys in *lines* that have a type that is pinned for *name*. Yield whether one was added.

    The keys stay pinned, unless the change inside the block is refused or declined.
    """
    from pvefleet.transport.ssh import known_hosts

    keys = [known_hosts.HostKey(name, fields[0], fields[1]) for fields in map(str.split, lines) if fields[1:]]
    pinned = known_hosts.read(path).key_types(name)
    wanted = [key for key in keys if key.type in pinned] or keys
    added = [key for key in wanted if known_hosts.append(path, key, additional=True)]
    try:
        yield bool(added)
    except Refused:
        for key in added:
            known_hosts.remove(path, key)
        raise


def _trust_host(
    fleet: Fleet, inventory: Inventory, entry: NodeEntry | GatewayEntry, fingerprint: str, yes: bool, reinstalled: bool
) -> TrustRow:
    try:
        with fleet.waits.waiting_for([entry.name]):
            key = _fetch_host_key(fleet, inventory, entry)
    except NodeError as error:
        return TrustRow(entry.name, TrustState.UNREACHABLE, "", "", error.message)
    if isinstance(entry, NodeEntry) and entry.host_keys:
        if key.text in entry.host_keys:
            return TrustRow(key.name, TrustState.KNOWN, key.type, key.fingerprint, "")
        if not fingerprint:
            note = (
                "the cluster has a different host key for this node; if the node was reinstalled, read the "
                "fingerprint at its console and pass it with --fingerprint"
            )
            return TrustRow(key.name, TrustState.CHANGED, key.type, key.fingerprint, note)
    return verify_and_pin(
        fleet, inventory, str(entry.endpoint), key, fingerprint=fingerprint, yes=yes, reinstalled=reinstalled
    )


def _fetch_host_key(fleet: Fleet, inventory: Inventory, entry: NodeEntry | GatewayEntry) -> HostKey:
    from pvefleet.transport.ssh import known_hosts

    seconds, known = fleet.policy.connect_seconds, known_hosts.read(inventory.known_hosts)
    if isinstance(entry, NodeEntry) and entry.openssh:
        from pvefleet.transport.ssh.system_login import fetch_key_with_ssh

        return fetch_key_with_ssh(entry, inventory, known, seconds)
    if fleet.origin_node:
        from pvefleet.transport.ssh.system_login import scan_host_key

        return scan_host_key(entry, seconds, known.keys(entry.name))
    from pvefleet.transport.ssh import hostkeys
    from pvefleet.transport.ssh.connect import fetch_node_host_key

    if isinstance(entry, GatewayEntry):
        return hostkeys.fetch_host_key(entry, seconds=seconds, prefer=known.key_types(entry.name))
    return fetch_node_host_key(entry, inventory, passphrase=fleet.passphrase, seconds=seconds, known_hosts=known)


def _require_writable(known_hosts: Path) -> None:
    """Fail before the operator compares fingerprints: the directory of a shared hosts.toml may be read-only."""
    existing = next(path for path in (known_hosts, *known_hosts.parents) if os.access(path, os.F_OK))
    if not os.access(existing, os.W_OK):
        raise UsageError(
            f"cannot store host keys: you have no write permission for {known_hosts}",
            hint='set a per-user file in hosts.toml: known_hosts = "~/.ssh/pvefleet_known_hosts"',
        )


def _operator_confirms(fleet: Fleet, address: str, key: HostKey) -> bool:
    if not fleet.environment.interactive:
        return False
    from pvefleet.cli.views.prompt import ask_yes

    return ask_yes(f"The {key.type} host key of {key.name} ({address}) is {key.fingerprint}. Trust this key?")
