"""What the user's own ssh would do, by its own word."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import Endpoint
from pvefleet.fleet.ssh.user_config import SshDestination, SshSettings, parse_destination, ssh_settings

pytestmark = [pytest.mark.clocked, pytest.mark.skipif(shutil.which("ssh") is None, reason="there is no ssh here")]

Ask = Callable[..., SshSettings]


@pytest.fixture
def ask(tmp_path: Path) -> Ask:
    """Ask the real ssh, which is handed these settings: it reads no other than its user's."""

    def asked(settings: str, login: str = "box", **options: bool) -> SshSettings:
        (tmp_path / "config").write_text(settings)
        program = tmp_path / "ssh"
        program.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {tmp_path}/config "$@"\n')
        program.chmod(0o755)
        return ssh_settings(parse_destination(login), {"PATH": f"{tmp_path}:/usr/bin:/bin"}, **options)

    return asked


def test_without_settings_nothing_is_named(ask: Ask) -> None:
    said = ask("")
    assert (said.endpoint, said.has_explicit_user, said.identity, said.jump) == (Endpoint("box", 22), False, None, None)


def test_everything_that_leads_there(ask: Ask, tmp_path: Path) -> None:
    (tmp_path / "box-ops").touch()
    files = f"IdentityFile {tmp_path}/gone\nIdentityFile {tmp_path}/%n-%r"
    said = ask(f"Host box\nHostName 10.0.1.11\nPort 2200\nUser ops\n{files}\nProxyJump me@jump:2201\n")

    assert said == SshSettings(
        Endpoint("10.0.1.11", 2200), "ops", True, tmp_path / "box-ops", SshDestination("jump", 2201, "me")
    )


def test_what_is_typed_comes_first(ask: Ask) -> None:
    said = ask("Host box\nHostName 10.0.1.11\nPort 2200\nUser ops\n", "root@box:22")
    assert (said.endpoint, said.user, said.has_explicit_user) == (Endpoint("10.0.1.11", 22), "root", True)


@pytest.mark.parametrize(
    ("settings", "says"),
    [
        ("ProxyCommand nc %h %p", "uses a ProxyCommand"),
        ("ProxyJump a,b", "several jump hosts for .*: a,b"),
        ("Prot 22", "rejected its configuration"),
    ],
)
def test_ways_that_are_not_taken(ask: Ask, settings: str, says: str) -> None:
    with pytest.raises(UsageError, match=says):
        ask(f"Host box\n{settings}\n")


def test_a_gateway_that_is_named_makes_up_for_them(ask: Ask) -> None:
    assert ask("Host box\nProxyCommand nc %h %p\n", ignore_jump=True).jump is None


def test_without_an_ssh_there_are_no_settings(tmp_path: Path) -> None:
    said = ssh_settings(SshDestination("box"), {"PATH": str(tmp_path)})
    assert (said.endpoint, said.user, said.identity) == (Endpoint("box", 22), "", None)


@pytest.mark.parametrize("text", ["", "ops@", "10.0.1.11/24", "box:0", "https://box", "-oProxyCommand=x"])
def test_what_is_no_login(text: str) -> None:
    with pytest.raises(UsageError):
        parse_destination(text)
