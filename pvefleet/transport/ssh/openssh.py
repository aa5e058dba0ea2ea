"""Build command lines that make the system's ``ssh`` use the same routes as pvefleet. This module does no I/O.

An option on the command line takes precedence over the same option in any configuration file.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from pvefleet.core.inventory import Endpoint, GatewayEntry, Inventory, NodeEntry
from pvefleet.transport.addresses import SSH_PORT, parse_endpoint

_NO_OTHER_TRUST = {
    "UpdateHostKeys": "no",
    "VerifyHostKeyDNS": "no",
    "NoHostAuthenticationForLocalhost": "no",
    # With "+", ssh uses its default list, and asks for the types of the pinned keys first.
    "HostKeyAlgorithms": "+ssh-ed25519",
    # The user's own master may have been opened without the pinned key.
    "ControlPath": "none",
}
"""Disables every way in which the user's configuration could make ssh accept a host key that is not pinned."""

_NO_SIDE_EFFECTS = {
    "RemoteCommand": "none",
    "RequestTTY": "no",
    "PermitLocalCommand": "no",
    "ClearAllForwardings": "yes",
    "ForwardAgent": "no",
    "ForwardX11": "no",
    "ControlPersist": "no",
    "ConnectionAttempts": "1",
    "FingerprintHash": "sha256",
}
"""Disables the user's settings for interactive sessions, on connections that only carry pvefleet's commands."""

_MASTER = {"BatchMode": "yes", "ServerAliveInterval": "5", "ServerAliveCountMax": "3", "UpdateHostKeys": "no"}

_IF_SUPPORTED = (
    # `ssh -G` omits KnownHostsCommand unless it is set. OpenSSH 8.5 introduced both keywords.
    ("pubkeyacceptedalgorithms", "KnownHostsCommand", "none"),
    ("gssapikeyexchange", "GSSAPIKeyExchange", "no"),
    ("forkafterauthentication", "ForkAfterAuthentication", "no"),
    ("channeltimeout", "ChannelTimeout", "none"),
)
"""Options that not every ssh knows: the keyword in ``ssh -G`` that shows support, the option and its value.

IgnoreUnknown cannot be used, because it would replace the user's own list.
"""

_SIGNATURES = {"ssh-rsa": "rsa-sha2-512,rsa-sha2-256"}


@dataclass(frozen=True, slots=True)
class UserConfig:
    """Selects the user's ssh configuration for a hop.

    Attributes:
        host: the name under which ssh looks up its settings.
        keywords: the keywords that the installed ssh prints with ``-G``.
        port: the port that hosts.toml states, or 0.
        keeps_address: connect to the configured HostName and Port, rather than to the hop's endpoint.
        proxy: see :attr:`~pvefleet.core.inventory.NodeEntry.proxy`.
    """

    host: str
    keywords: frozenset[str]
    port: int = 0
    keeps_address: bool = False
    proxy: str = ""


@dataclass(frozen=True, slots=True)
class Hop:
    """One host on a route. Its host key is pinned under *name*, or is one of *host_keys*.

    Without an *identity*, ssh uses ssh-agent and its default key files. Without a *config*, it ignores ssh_config.
    """

    name: str
    endpoint: Endpoint
    user: str
    identity: Path | None
    host_keys: tuple[str, ...] = ()
    config: UserConfig | None = None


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


def ssh_argv(hops: Sequence[Hop], known_hosts: Path, command: str = "", *, terminal: bool = False) -> tuple[str, ...]:
    """Return the argv that opens a shell on the last hop of *hops*, or runs *command* in the login shell there.

    With *terminal*, the command gets a pseudo-terminal.
    """
    options = {"RemoteCommand": "none"} if command and hops[-1].config else {}
    return (*_base_argv(hops, known_hosts, options, *(("-t",) if terminal else ())), *([command] if command else []))


def master_argv(
    hops: Sequence[Hop], known_hosts: Path, socket: Path, through: Path | None = None, *, prompts: bool = False
) -> tuple[str, ...]:
    """Return the argv of a master process that logs in and accepts commands on *socket*.

    It logs its progress to standard output, apart from the messages of its proxy on standard error. *through* is the
    socket of a master that is already logged in to the previous hop. With *prompts*, it may ask for a password.
    """
    options = _MASTER | (_NO_SIDE_EFFECTS if hops[-1].config else {}) | ({"BatchMode": "no"} if prompts else {})
    if through:
        forward = (*_master_client(through), "-v", "-W", str(hops[-1].endpoint), "--", "master")
        options |= _proxy_options(forward)
        hops = hops[-1:]
    return _base_argv(hops, known_hosts, options, *_progress(hops), "-M", "-S", _escape_percent(str(socket)))


def host_key_argv(hops: Sequence[Hop], known_hosts: Path, prefer: Sequence[str]) -> tuple[str, ...]:
    """Return the argv that adds the last hop's host key to *known_hosts*, and offers no credentials to that host.

    Keys of the types in *prefer* are requested first. Progress is logged as for :func:`master_argv`.
    """
    options = _MASTER | _NO_SIDE_EFFECTS
    options |= {"StrictHostKeyChecking": "accept-new", "HashKnownHosts": "no"}
    options |= {"PreferredAuthentications": "none", "IdentityAgent": "none"}
    if prefer:
        options["HostKeyAlgorithms"] = "^" + ",".join(_SIGNATURES.get(kind, kind) for kind in prefer)
    return _base_argv(hops, known_hosts, options, *_progress(hops))


def via_master_argv(socket: Path, line: str, *extra_options: str) -> tuple[str, ...]:
    """Return the argv that runs *line* through the master at *socket*. It fails if the master is not running."""
    return (*_master_client(socket), "-T", *extra_options, "--", "master", line)


def check_master_argv(socket: Path) -> tuple[str, ...]:
    """Return the argv that asks the master at *socket* whether it is running. The node is not involved."""
    return (*_master_client(socket), "-O", "check", "--", "master")


def _master_client(socket: Path) -> tuple[str, ...]:
    return ("ssh", "-F", "none", "-S", _escape_percent(str(socket)), "-o", "ProxyCommand=false")


def _progress(hops: Sequence[Hop]) -> tuple[str, ...]:
    """Return the flags for a login without a session. A ProxyJump inherits the verbosity, and needs two levels."""
    config = hops[-1].config
    return ("-vv" if config and config.proxy else "-v", "-E", "/dev/stdout", "-N")


def _base_argv(hops: Sequence[Hop], known_hosts: Path, overrides: Mapping[str, str], *flags: str) -> tuple[str, ...]:
    """Return the argv up to and including the host."""
    *jump_hosts, target = hops
    config = target.config
    options = {
        "StrictHostKeyChecking": "yes",
        "HostKeyAlias": target.name,
        "UserKnownHostsFile": _quoted(known_hosts),
        "GlobalKnownHostsFile": "/dev/null",
        "CheckHostIP": "no",
    }
    if config:
        options |= _NO_OTHER_TRUST
        options |= {name: value for keyword, name, value in _IF_SUPPORTED if keyword in config.keywords}
        if not config.keeps_address:
            options["HostName"] = _escape_percent(target.endpoint.host)
    if target.identity:
        # With the user's configuration, this adds a key, as ssh -i does.
        options |= {"IdentityFile": _quoted(target.identity)} | ({} if config else {"IdentitiesOnly": "yes"})
    if target.host_keys:
        # Proxmox VE stores only a node's RSA key. OpenSSH 9.2 ignores HostKeyAlias when it chooses a key type from
        # these lines, so they match any name. They apply only to this hop.
        lines = " ".join(f'"* {key}"' for key in target.host_keys)
        options["KnownHostsCommand"] = _escape_percent(f"/usr/bin/printf %s\\n {lines}")
    if jump_hosts:
        # A master reads from this output whether the jump host has reached the target.
        verbose = ("-vv",) if "-E" in flags else ()
        jump_options = _NO_SIDE_EFFECTS if jump_hosts[-1].config else {}
        jump = _base_argv(jump_hosts, known_hosts, jump_options, *verbose, "-W", str(target.endpoint))
        options |= _proxy_options(jump)
    options |= overrides
    if "-S" in flags:
        options.pop("ControlPath", None)
    settings = [argument for name, value in options.items() for argument in ("-o", f"{name}={value}")]
    port = config.port if config and config.keeps_address else target.endpoint.port
    return (
        "ssh",
        *(() if config else ("-F", "none")),
        *settings,
        *(("-p", str(port)) if port else ()),
        *("-l", target.user, *flags),
        *("--", config.host if config else target.endpoint.host),
    )


def _proxy_options(argv: Sequence[str]) -> dict[str, str]:
    return {"ProxyCommand": _escape_percent(shlex.join(argv)), "ProxyUseFdpass": "no"}


def _quoted(path: Path) -> str:
    """Quote *path* as a single value of an ssh option."""
    text = str(path).replace("\\", "\\\\").replace('"', '\\"')
    return f'"{_escape_percent(text)}"'


def _escape_percent(text: str) -> str:
    """Escape percent signs, so that ssh does not expand them as tokens."""
    return text.replace("%", "%%")
