"""What ``ssh`` would do for a host by its user's own settings: ``ssh -G`` tells it, and connects to nobody."""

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
_UNTOLD = 0
"""No port: none can have this number."""


@dataclass(frozen=True, slots=True)
class Typed:
    """``[USER@]HOST[:PORT]`` as somebody has typed it; what was left out is empty, or 0."""

    host: str
    port: int = _UNTOLD
    user: str = ""


@dataclass(frozen=True, slots=True)
class SshSettings:
    """How ``ssh`` would log in.

    Attributes:
        endpoint: where.
        user: the login name, and whether the settings name it: else it is that of whoever runs this.
        identity: the private key that the settings name, the first that exists; None where they name none.
        jump: the machine on the way, or None.
    """

    endpoint: Endpoint
    user: str
    names_user: bool = False
    identity: Path | None = None
    jump: Typed | None = None


def typed_login(text: str) -> Typed:
    """Read ``[USER@]HOST[:PORT]``.

    Raises:
        UsageError: it is none.
    """
    user, _, place = text.rpartition("@")
    try:
        endpoint = parse_endpoint(place, _UNTOLD)
    except ValueError as error:
        raise UsageError(f"{text!r}: {error}", hint="use HOST, HOST:PORT or [IPv6]:PORT") from error
    return Typed(endpoint.host, endpoint.port, user)


def ssh_settings(login: Typed, variables: Mapping[str, str], *, past_jump: bool = False) -> SshSettings:
    """Return how ``ssh`` would log in there; without an ``ssh`` on this machine, as without any settings.

    Args:
        variables: the environment.
        past_jump: is the way there known already? Then what the settings say of one does not matter.

    Raises:
        UsageError: by a way that we do not take.
    """
    said, usual = _settings(login, variables), _settings(login, variables, "-F", "none")
    user = login.user or said.get("user", [""])[0]
    port = login.port or int(said.get("port", ["22"])[0])
    host = said.get("hostname", [login.host])[0]
    named = said.get("identityfile", []) if said.get("identityfile") != usual.get("identityfile") else []
    known = {"%": "%", "d": str(Path("~").expanduser()), "h": host, "n": login.host, "p": str(port), "r": user}
    files = [Path(_TOKEN.sub(lambda one: known.get(one[1], one[0]), text)).expanduser() for text in named]
    return SshSettings(
        endpoint=Endpoint(host, port),
        user=user,
        names_user=bool(login.user) or said.get("user") != usual.get("user"),
        identity=next((file for file in files if file.is_file()), None),
        jump=None if past_jump else _jump(login.host, said),
    )


def _settings(login: Typed, variables: Mapping[str, str], *options: str) -> dict[str, list[str]]:
    """Return every setting with its values in their order."""
    who = ("-l", login.user) if login.user else ()
    try:
        told = LocalNode("this workstation", dict(variables)).run(
            ("ssh", "-T", *options, *who, "-G", "--", login.host), timeout=_SECONDS
        )
    except NodeError:
        return {}
    if told.exit == 255:
        said = told.error_text.strip().splitlines() or ["no error message"]
        raise UsageError(f"ssh rejected its configuration for {login.host}: {said[0]}", hint="correct ~/.ssh/config")
    settings: dict[str, list[str]] = {}
    for line in told.text.splitlines() if told.exit == 0 else ():
        key, _, value = line.partition(" ")
        settings.setdefault(key, []).append(value)
    return settings


def _jump(host: str, said: Mapping[str, list[str]]) -> Typed | None:
    hint = "specify a single jump host: --gateway USER@HOST:PORT"
    jump = said.get("proxyjump", ["none"])[0]
    if jump == "none":
        if said.get("proxycommand", ["none"])[0] != "none":
            raise UsageError(f"~/.ssh/config uses a ProxyCommand for {host}, which is not supported", hint=hint)
        return None
    if "," in jump:
        raise UsageError(f"~/.ssh/config uses several jump hosts for {host}, which is not supported: {jump}", hint=hint)
    return typed_login(jump)
