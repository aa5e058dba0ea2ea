"""Ask ``ssh -G``, which does not connect, for the user's settings for a host. No configuration file is parsed here."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

from pvefleet.core.errors import NodeError, UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry, SshDestination
from pvefleet.transport.addresses import SSH_PORT, parse_endpoint
from pvefleet.transport.environment import current_environment
from pvefleet.transport.local import LocalNode

PROXY_COMMAND = "ProxyCommand"
"""The name of a route through a ProxyCommand. The command itself is never shown, because it may contain a token."""

_SECONDS = 5.0
_PARALLEL = 8
_NO_BRACKETS = str.maketrans("", "", "[]")
_OPENSSH_ONLY = ("identityagent", "certificatefile", "pkcs11provider", "bindaddress", "bindinterface")
"""Login settings that hosts.toml cannot express."""

Dump = Mapping[str, Sequence[str]]
"""The output of ``ssh -G``: the values of each lower-case keyword, in order."""


@dataclass(frozen=True, slots=True)
class SshSettings:
    """The settings with which ``ssh`` would log in.

    Attributes:
        endpoint: the host and port.
        user: the login name.
        has_explicit_user: whether the user was specified. Otherwise *user* is the name of the local user.
        identity: the first configured private key that exists, or None.
        proxy: the value of ProxyJump, :data:`PROXY_COMMAND`, or empty.
        login_needs_openssh: whether the login depends on a setting that Fabric cannot follow.
        key_files: all key files that ssh would try, including its defaults. They need not exist.
        agent: the value of IdentityAgent, or empty.
        identities_only: whether ssh ignores keys in the agent that are not in *key_files*.
    """

    endpoint: Endpoint
    user: str
    has_explicit_user: bool = False
    identity: Path | None = None
    proxy: str = ""
    login_needs_openssh: bool = False
    key_files: tuple[Path, ...] = ()
    agent: str = ""
    identities_only: bool = False

    @property
    def jump(self) -> SshDestination | None:
        """The jump host, if the route consists of exactly one."""
        if self.proxy in ("", PROXY_COMMAND) or "," in self.proxy or "%" in self.proxy:
            return None
        # ssh prints a numeric address in brackets, even for IPv4.
        return parse_destination(self.proxy if self.proxy.count(":") > 1 else self.proxy.translate(_NO_BRACKETS))

    def needs_openssh(self, *, has_gateway: bool) -> bool:
        """Check whether these settings are beyond what hosts.toml can express. A gateway replaces their route."""
        return self.login_needs_openssh or bool(self.proxy and not has_gateway and self.jump is None)

    def member_needs_openssh(self, first: SshSettings, *, has_gateway: bool) -> bool:
        """Check whether ``ssh`` reaches this member in a way that the settings of the *first* node do not cover."""
        has_own_route = bool(self.proxy) and self.proxy != first.proxy and not has_gateway
        return has_own_route or self.needs_openssh(has_gateway=has_gateway)


def parse_destination(text: str) -> SshDestination:
    """Parse ``[USER@]HOST[:PORT]``.

    Raises:
        UsageError: *text* does not have this form.
    """
    user, _, address = text.rpartition("@")
    try:
        endpoint = parse_endpoint(address, 0)
    except ValueError as error:
        raise UsageError(f"{text!r}: {error}", hint="use HOST, HOST:PORT or [IPv6]:PORT") from error
    return SshDestination(endpoint.host, endpoint.port, user)


def ssh_settings(login: SshDestination) -> SshSettings:
    """Return the settings that ``ssh`` would use for *login*, or the defaults if ``ssh`` gives no answer.

    Raises:
        UsageError: ``ssh`` rejects its configuration.
    """
    return _settings(login, _dump(login))


def ssh_keywords() -> frozenset[str]:
    """Return the configuration keywords that the installed ``ssh`` prints. The set is empty if there is no ``ssh``."""
    return frozenset(_defaults())


def resolve_entry(entry: NodeEntry) -> NodeEntry:
    """Return *entry* with the address, user and proxy that ``ssh`` uses for it. A Fabric entry is returned unchanged.

    Raises:
        UsageError: ``ssh`` rejects its configuration.
    """
    if entry.openssh is None or entry.proxy is not None or not (dump := _dump(entry.openssh)):
        return entry
    settings = _settings(entry.openssh, dump)
    return replace(
        entry,
        endpoint=settings.endpoint,
        user=settings.user if settings.has_explicit_user else "root",
        proxy="" if entry.gateway else settings.proxy,
    )


def resolve_entries(entries: Sequence[NodeEntry]) -> tuple[NodeEntry, ...]:
    """Apply :func:`resolve_entry` to *entries* in parallel.

    Raises:
        UsageError: ``ssh`` is not installed, or rejects its configuration.
    """
    if not any(entry.openssh for entry in entries):
        return tuple(entries)
    if not ssh_keywords():
        hint = 'install the OpenSSH client, or remove transport = "openssh" from hosts.toml'
        raise UsageError("cannot run ssh, which hosts.toml selects as the transport", hint=hint)
    with ThreadPoolExecutor(_PARALLEL) as pool:
        return tuple(pool.map(resolve_entry, entries))


def _settings(login: SshDestination, dump: Dump) -> SshSettings:
    defaults = _defaults()

    def configured(keyword: str) -> Sequence[str]:
        values = dump.get(keyword, ())
        return () if values == defaults.get(keyword) or values == ["none"] else values

    files = tuple(Path(os.path.expanduser(text)) for text in dump.get("identityfile", ()))  # noqa: PTH111
    return SshSettings(
        endpoint=Endpoint(dump.get("hostname", [login.host])[0], login.port or int(dump.get("port", [SSH_PORT])[0])),
        user=login.user or dump.get("user", [""])[0],
        has_explicit_user=bool(login.user or configured("user")),
        identity=next((file for file in files if configured("identityfile") and os.path.isfile(file)), None),  # noqa: PTH113
        proxy=PROXY_COMMAND if configured("proxycommand") else "".join(configured("proxyjump")),
        login_needs_openssh=any(map(configured, _OPENSSH_ONLY)),
        key_files=files,
        agent="".join(configured("identityagent")),
        identities_only=bool(configured("identitiesonly")),
    )


def _defaults() -> Dump:
    """Return the built-in settings of ``ssh``."""
    return _defaults_for(current_environment().variables.get("PATH", ""))


@cache
def _defaults_for(_search_path: str) -> Dump:
    return _dump(SshDestination("localhost"), "-F", "none")


def _dump(login: SshDestination, *options: str) -> Dump:
    """Run ``ssh -G``. Return no settings if it cannot be started or times out."""
    user, port = ("-l", login.user) if login.user else (), ("-p", str(login.port)) if login.port else ()
    try:
        result = LocalNode("this workstation", dict(current_environment().variables)).run(
            ("ssh", "-T", *options, *user, *port, "-G", "--", login.host), timeout=_SECONDS
        )
    except NodeError:
        return {}
    if result.exit == 255:
        errors = result.error_text.strip().splitlines() or ["no error message"]
        raise UsageError(f"ssh rejected its configuration for {login.host}: {errors[0]}", hint="correct ~/.ssh/config")
    dump: dict[str, list[str]] = {}
    for line in result.text.splitlines() if result.exit == 0 else ():
        keyword, _, value = line.partition(" ")
        dump.setdefault(keyword, []).append(value)
    return dump
