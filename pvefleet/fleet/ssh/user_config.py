"""Read the user's ssh settings for a host with ``ssh -G``, which does not connect."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from pvefleet.core.errors import NodeError, UsageError
from pvefleet.core.inventory import Endpoint
from pvefleet.fleet.addresses import parse_endpoint
from pvefleet.fleet.local import LocalNode

_SECONDS = 5.0
_TOKEN = re.compile(r"%(.)")
_NO_PORT = 0
"""Marks an unspecified port; 0 is not a valid port number."""


@dataclass(frozen=True, slots=True)
class SshDestination:
    """A parsed ``[USER@]HOST[:PORT]``. An omitted user is empty, and an omitted port is 0."""

    host: str
    port: int = _NO_PORT
    user: str = ""


@dataclass(frozen=True, slots=True)
class SshSettings:
    """The settings with which ``ssh`` would log in.

    Attributes:
        endpoint: the host and port.
        user: the login name.
        has_explicit_user: whether the user was specified. Otherwise *user* is the name of the local user.
        identity: the first configured private key that exists, or None.
        jump: the jump host, or None.
    """

    endpoint: Endpoint
    user: str
    has_explicit_user: bool = False
    identity: Path | None = None
    jump: SshDestination | None = None


def parse_destination(text: str) -> SshDestination:
    """Parse ``[USER@]HOST[:PORT]``.

    Raises:
        UsageError: *text* does not have this form.
    """
    user, _, address = text.rpartition("@")
    try:
        endpoint = parse_endpoint(address, _NO_PORT)
    except ValueError as error:
        raise UsageError(f"{text!r}: {error}", hint="use HOST, HOST:PORT or [IPv6]:PORT") from error
    return SshDestination(endpoint.host, endpoint.port, user)


def ssh_settings(login: SshDestination, variables: Mapping[str, str], *, ignore_jump: bool = False) -> SshSettings:
    """Return the settings that ``ssh`` would use for *login*, or the defaults if ``ssh`` is not installed.

    Args:
        variables: the environment variables.
        ignore_jump: ignore any configured jump host, because the route is already known.

    Raises:
        UsageError: the configuration uses a kind of route that pvefleet does not support.
    """
    settings, defaults = _settings(login, variables), _settings(login, variables, "-F", "none")
    user = login.user or settings.get("user", [""])[0]
    port = login.port or int(settings.get("port", ["22"])[0])
    host = settings.get("hostname", [login.host])[0]
    identity_files = (
        settings.get("identityfile", []) if settings.get("identityfile") != defaults.get("identityfile") else []
    )
    tokens = {"%": "%", "d": str(Path("~").expanduser()), "h": host, "n": login.host, "p": str(port), "r": user}
    files = [
        Path(_TOKEN.sub(lambda match: tokens.get(match[1], match[0]), text)).expanduser() for text in identity_files
    ]
    return SshSettings(
        endpoint=Endpoint(host, port),
        user=user,
        has_explicit_user=bool(login.user) or settings.get("user") != defaults.get("user"),
        identity=next((file for file in files if file.is_file()), None),
        jump=None if ignore_jump else _jump(login.host, settings),
    )


def _settings(login: SshDestination, variables: Mapping[str, str], *options: str) -> dict[str, list[str]]:
    """Return the values of each ssh option, in order."""
    user_option = ("-l", login.user) if login.user else ()
    try:
        result = LocalNode("this workstation", dict(variables)).run(
            ("ssh", "-T", *options, *user_option, "-G", "--", login.host), timeout=_SECONDS
        )
    except NodeError:
        return {}
    if result.exit == 255:
        errors = result.error_text.strip().splitlines() or ["no error message"]
        raise UsageError(f"ssh rejected its configuration for {login.host}: {errors[0]}", hint="correct ~/.ssh/config")
    settings: dict[str, list[str]] = {}
    for line in result.text.splitlines() if result.exit == 0 else ():
        key, _, value = line.partition(" ")
        settings.setdefault(key, []).append(value)
    return settings


def _jump(host: str, settings: Mapping[str, list[str]]) -> SshDestination | None:
    hint = "specify a single jump host: --gateway USER@HOST:PORT"
    jump = settings.get("proxyjump", ["none"])[0]
    if jump == "none":
        if settings.get("proxycommand", ["none"])[0] != "none":
            raise UsageError(f"~/.ssh/config uses a ProxyCommand for {host}, which is not supported", hint=hint)
        return None
    if "," in jump:
        raise UsageError(f"~/.ssh/config uses several jump hosts for {host}, which is not supported: {jump}", hint=hint)
    return parse_destination(jump)
