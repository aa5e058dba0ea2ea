"""The command line by which the system's ``ssh`` takes the same way as our own connections. Decides alone."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from pvefleet.core.inventory import Endpoint, GatewayEntry, Inventory, NodeEntry
from pvefleet.fleet.addresses import SSH_PORT, parse_endpoint


@dataclass(frozen=True, slots=True)
class Stop:
    """One machine on the way. Its host key is pinned under *name*, or is one of *host_keys*.

    Without an *identity* the agent and ssh's usual files are used.
    """

    name: str
    endpoint: Endpoint
    user: str
    identity: Path | None
    host_keys: tuple[str, ...] = ()


def stops(name: str, inventory: Inventory, vias: Mapping[str, str]) -> tuple[Stop, ...]:
    """Return the way to the node or gateway called *name*, itself the last.

    *vias* is how nodes were reached, as :attr:`~pvefleet.core.node.Node.via` has it.
    """
    machines: tuple[NodeEntry | GatewayEntry, ...] = (*inventory.nodes, *inventory.gateways)
    entry = next(one for one in machines if one.name == name)
    place, _, before = vias.get(name, "").partition(" via ")
    endpoint = parse_endpoint(place, SSH_PORT) if place else entry.endpoint
    last = Stop(name, endpoint, entry.user, entry.identity, entry.host_keys if isinstance(entry, NodeEntry) else ())
    return (*stops(before, inventory, vias), last) if before else (last,)


def ssh_argv(way: Sequence[Stop], known_hosts: Path, command: str = "") -> tuple[str, ...]:
    """Return what opens a shell at the end of *way*, or runs *command* there by the shell of whoever logs in."""
    return (*_to(way, known_hosts), *([command] if command else []))


def master_argv(way: Sequence[Stop], known_hosts: Path, socket: Path) -> tuple[str, ...]:
    """Return what logs in, says how far it has come, and then lets commands through that come to *socket*."""
    options = ("BatchMode=yes", "ServerAliveInterval=5", "ServerAliveCountMax=3", "UpdateHostKeys=no")
    settings = [word for option in options for word in ("-o", option)]
    return _to(way, known_hosts, "-v", "-N", "-M", "-S", _literal(str(socket)), *settings)


def through_argv(socket: Path, line: str, *more: str) -> tuple[str, ...]:
    """Return what runs *line* through a master. Without that one it fails: it has no way of its own."""
    options = ("-F", "none", "-T", "-S", _literal(str(socket)), "-o", "ProxyCommand=false", *more)
    return ("ssh", *options, "--", "master", line)


def _to(way: Sequence[Stop], known_hosts: Path, *more: str) -> tuple[str, ...]:
    """Return the command line up to the host. What holds for us holds for it: no configuration of ssh has a say."""
    *before, last = way
    options = {
        "StrictHostKeyChecking": "yes",
        "HostKeyAlias": last.name,
        "UserKnownHostsFile": _quoted(known_hosts),
        "GlobalKnownHostsFile": "/dev/null",
        "CheckHostIP": "no",
    }
    if last.identity:
        options |= {"IdentityFile": _quoted(last.identity), "IdentitiesOnly": "yes"}
    if last.host_keys:
        lines = " ".join(f'"{last.name} {key}"' for key in last.host_keys)
        options["KnownHostsCommand"] = _literal(f"/usr/bin/printf %s\\n {lines}")
    if before:
        options["ProxyCommand"] = _literal(shlex.join(_to(before, known_hosts, "-W", str(last.endpoint))))
    settings = [word for name, value in options.items() for word in ("-o", f"{name}={value}")]
    port = str(last.endpoint.port)
    return ("ssh", "-F", "none", *settings, "-p", port, "-l", last.user, *more, "--", last.endpoint.host)


def _quoted(path: Path) -> str:
    """Return a path as ssh's configuration has it: one word."""
    text = str(path).replace("\\", "\\\\").replace('"', '\\"')
    return f'"{_literal(text)}"'


def _literal(text: str) -> str:
    """Keep ssh from putting something in the place of a percent sign and a letter."""
    return text.replace("%", "%%")
