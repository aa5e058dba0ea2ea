"""Parse and order the addresses in hosts.toml: ``HOST``, ``HOST:PORT``, ``IPv6`` or ``[IPv6]:PORT``."""

from __future__ import annotations

import re

from pvefleet.core.inventory import Endpoint, NodeEntry

SSH_PORT = 22

_LABEL = re.compile(r"(?!-)[A-Za-z0-9_-]{1,63}(?<!-)\Z")
_BRACKETED = re.compile(r"\[([^\]]*)\](?::(.*))?\Z", re.DOTALL)


def parse_endpoint(text: str, default_port: int) -> Endpoint:
    """Parse an address with an optional port. Raise ValueError, with the reason, if *text* is invalid."""
    if Endpoint(text, 0).is_ip:
        return Endpoint(text, default_port)
    bracketed = _BRACKETED.match(text)
    if bracketed:
        host, port = bracketed.group(1), bracketed.group(2)
        if not Endpoint(host, 0).is_ip or ":" not in host:
            raise ValueError(f"[{host}] is not an IPv6 address")
        return Endpoint(host, default_port if port is None else _parse_port(port))
    host, colon, port = text.partition(":")
    check_host(host)
    return Endpoint(host, _parse_port(port) if colon else default_port)


def check_host(text: str) -> None:
    """Raise ValueError, with the reason, unless *text* is an IP address or a host name without a port."""
    if Endpoint(text, 0).is_ip:
        return
    if "@" in text:
        raise ValueError("an address must not contain a user name; set the user with the separate key 'user'")
    labels = text.removesuffix(".").split(".")
    if len(text) > 253 or not all(_LABEL.match(label) for label in labels) or labels[-1].isdigit():
        raise ValueError(f"{text!r} is neither an IP address nor a host name")


def check_port(number: int) -> None:
    """Raise ValueError if *number* is not a valid TCP port."""
    if not 1 <= number <= 65535:
        raise ValueError(f"{number} is not a TCP port (1 to 65535)")


def _parse_port(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) <= 5):
        raise ValueError(f"{text!r} is not a TCP port (1 to 65535)")
    number = int(text)
    check_port(number)
    return number


def direct_addresses(entry: NodeEntry) -> tuple[Endpoint, ...]:
    """Return the addresses at which this host may reach *entry*, in the order in which to try them.

    The link addresses come last. They are omitted if the node's address is a loopback address: the node is then behind
    a port forward, and on this side of it a link address could belong to any host.
    """
    if not entry.direct:
        return ()
    configured = (entry.endpoint, *entry.alternatives)
    if entry.endpoint.is_loopback:
        return configured
    links = tuple(Endpoint(address, entry.endpoint.port) for _, address in entry.links)
    return tuple(dict.fromkeys((*configured, *links)))


def addresses_from_peers(entry: NodeEntry) -> tuple[Endpoint, ...]:
    """Return the addresses at which another node of the cluster may reach *entry*, link addresses first."""
    port = SSH_PORT if entry.direct and entry.endpoint.is_loopback else entry.endpoint.port
    links = tuple(Endpoint(address, port) for _, address in entry.links)
    configured = tuple(endpoint for endpoint in (entry.endpoint, *entry.alternatives) if not endpoint.is_loopback)
    return tuple(dict.fromkeys((*links, *configured)))
