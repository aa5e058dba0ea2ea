"""Tests for reading the user's SSH configuration from the output of ``ssh -G``."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import Endpoint, SshDestination
from pvefleet.transport.ssh.user_config import SshSettings, parse_destination, ssh_settings
from tests.support.ssh_client import path_with_own_ssh

pytestmark = [pytest.mark.clocked, pytest.mark.skipif(shutil.which("ssh") is None, reason="ssh is not installed")]

Resolve = Callable[..., SshSettings]


@pytest.fixture
def resolve(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Resolve:
    """Return a function that resolves a destination with the real ssh, using the given text as its configuration."""
    monkeypatch.setenv("PATH", path_with_own_ssh(tmp_path / "config"))

    def resolve_with(settings: str, login: str = "box") -> SshSettings:
        (tmp_path / "config").write_text(settings)
        return ssh_settings(parse_destination(login))

    return resolve_with


def test_empty_ssh_config_gives_port_22_and_no_user_key_or_jump_host(resolve: Resolve) -> None:
    resolved = resolve("")
    assert (resolved.endpoint, resolved.has_explicit_user, resolved.identity, resolved.jump) == (
        Endpoint("box", 22),
        False,
        None,
        None,
    )


def test_ssh_config_supplies_address_user_existing_key_file_and_jump_host(resolve: Resolve, tmp_path: Path) -> None:
    (tmp_path / "box-ops").touch()
    files = f"IdentityFile {tmp_path}/gone\nIdentityFile {tmp_path}/box-ops"
    resolved = resolve(f"Host box\nHostName 10.0.1.11\nPort 2200\nUser ops\n{files}\nProxyJump me@jump:2201\n")

    assert (resolved.endpoint, resolved.user, resolved.has_explicit_user) == (Endpoint("10.0.1.11", 2200), "ops", True)
    assert (resolved.identity, resolved.jump) == (tmp_path / "box-ops", SshDestination("jump", 2201, "me"))


def test_user_and_port_in_the_destination_override_the_ssh_config(resolve: Resolve) -> None:
    resolved = resolve("Host box\nHostName 10.0.1.11\nPort 2200\nUser ops\n", "root@box:22")
    assert (resolved.endpoint, resolved.user, resolved.has_explicit_user) == (Endpoint("10.0.1.11", 22), "root", True)


@pytest.mark.parametrize(
    ("settings", "proxy", "jump"),
    [
        ("ProxyCommand nc %h %p", "ProxyCommand", None),
        ("ProxyJump a,b", "a,b", None),
        ("ProxyJump none", "", None),
        ("ProxyJump ops@10.0.0.1:2200", "ops@[10.0.0.1]:2200", SshDestination("10.0.0.1", 2200, "ops")),
        ("ProxyJump [fd00::1]:2200", "[fd00::1]:2200", SshDestination("fd00::1", 2200)),
    ],
)
def test_only_a_single_proxy_jump_in_the_ssh_config_becomes_a_gateway(
    resolve: Resolve, settings: str, proxy: str, jump: SshDestination | None
) -> None:
    resolved = resolve(f"Host box\n{settings}\n")
    assert (resolved.proxy, resolved.jump) == (proxy, jump)


def test_invalid_ssh_config_is_a_usage_error(resolve: Resolve) -> None:
    with pytest.raises(UsageError, match="rejected its configuration"):
        resolve("Prot 22\n")


def test_default_ssh_settings_are_used_if_ssh_is_not_installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    resolved = ssh_settings(SshDestination("box"))
    assert (resolved.endpoint, resolved.user, resolved.identity) == (Endpoint("box", 22), "", None)


@pytest.mark.parametrize("text", ["", "ops@", "10.0.1.11/24", "box:0", "https://box", "-oProxyCommand=x"])
def test_invalid_ssh_destination_is_a_usage_error(text: str) -> None:
    with pytest.raises(UsageError):
        parse_destination(text)
