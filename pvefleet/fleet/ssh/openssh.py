"""Build command lines that make the system's ``ssh`` use the same routes as pvefleet. This module does no I/O."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from pvefleet.core.inventory import Endpoint, GatewayEntry, Inventory, NodeEntry
from pvefleet.fleet.addresses import SSH_PORT, parse_endpoint


@dataclass(frozen=True, slots=True)
class Hop:
    """One host on a route. Its host key is pinned under *name*, or is one of *host_keys*.

    Without an *identity*, ssh uses ssh-agent and its default key files.
    """

    name: str
    endpoint: Endpoint
    user: str
    identity: Path | None
    host_keys: tuple[str, ...] = ()


def hops_to(name: str, inventory: Inventory, vias: Mapping[str, str]) -> tuple[Hop, ...]:
    """Return the hops to the node or gateway called *name*, ending with that host.

    *vias* maps node names to the routes by which they were reached; see :attr:`~pvefleet.core.node.Node.via`.
    """
    hosts: tuple[NodeEntry | GatewayEntry, ...] = (*inventory.nodes, *inventory.gateways)
    entry = next(host for host in hosts if host.name == name)
    address, _, jump_host = vias.get(name, "").partition(" via ")
    endpoint = parse_endpoint(address, SSH_PORT) if address else entry.endpoint
    hop = Hop(name, endpoint, entry.user, entry.identity, entry.host_keys if isinstance(entry, NodeEntry) else ())
    return (*hops_to(jump_host, inventory, vias), hop) if jump_host else (hop,)


def ssh_argv(hops: Sequence[Hop], known_hosts: Path, command: str = "") -> tuple[str, ...]:
    """Return the argv that opens a shell on the last hop of *hops*, or runs *command* in the login shell there."""
    return (*_base_argv(hops, known_hosts), *([command] if command else []))


def master_argv(hops: Sequence[Hop], known_hosts: Path, socket: Path) -> tuple[str, ...]:
    """Return the argv of a master process that logs in, prints its progress and accepts commands on *socket*."""
    options = ("BatchMode=yes", "ServerAliveInterval=5", "ServerAliveCountMax=3", "UpdateHostKeys=no")
    settings = [argument for option in options for argument in ("-o", option)]
    return _base_argv(hops, known_hosts, "-v", "-N", "-M", "-S", _escape_percent(str(socket)), *settings)


def via_master_argv(socket: Path, line: str, *extra_options: str) -> tuple[str, ...]:
    """Return the argv that runs *line* through the master at *socket*. It fails if the master is not running."""
    options = ("-F", "none", "-T", "-S", _escape_percent(str(socket)), "-o", "ProxyCommand=false", *extra_options)
    return ("ssh", *options, "--", "master", line)


def _base_argv(hops: Sequence[Hop], known_hosts: Path, *extra_options: str) -> tuple[str, ...]:
    """Return the argv up to and including the host. Like pvefleet's own connections, it ignores ssh_config."""
    *jump_hosts, target = hops
    options = {
        "StrictHostKeyChecking": "yes",
        "HostKeyAlias": target.name,
        "UserKnownHostsFile": _quoted(known_hosts),
        "GlobalKnownHostsFile": "/dev/null",
        "CheckHostIP": "no",
    }
    if target.identity:
        options |= {"IdentityFile": _quoted(target.identity), "IdentitiesOnly": "yes"}
    if target.host_keys:
        lines = " ".join(f'"{target.name} {key}"' for key in target.host_keys)
        options["KnownHostsCommand"] = _escape_percent(f"/usr/bin/printf %s\\n {lines}")
    if jump_hosts:
        options["ProxyCommand"] = _escape_percent(
            shlex.join(_base_argv(jump_hosts, known_hosts, "-W", str(target.endpoint)))
        )
    settings = [argument for name, value in options.items() for argument in ("-o", f"{name}={value}")]
    port = str(target.endpoint.port)
    return ("ssh", "-F", "none", *settings, "-p", port, "-l", target.user, *extra_options, "--", target.endpoint.host)


def _quoted(path: Path) -> str:
    """Quote *path* as a single value of an ssh option."""
    text = str(path).replace("\\", "\\\\").replace('"', '\\"')
    return f'"{_escape_percent(text)}"'


def _escape_percent(text: str) -> str:
    """Escape percent signs, so that ssh does not expand them as tokens."""
    return text.replace("%", "%%")
