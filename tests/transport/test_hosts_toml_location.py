"""Tests for locating hosts.toml, and for the errors about an untrusted hosts.toml or an unwritable known_hosts."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from pvefleet.cli.on_node import empty_fleet
from pvefleet.core.errors import InventoryError, UsageError
from pvefleet.core.inventory import Inventory
from pvefleet.features.access.trust.command import verify_and_pin
from pvefleet.transport.environment import Environment
from pvefleet.transport.paths import project_root, require_hosts_toml
from pvefleet.transport.ssh.known_hosts import HostKey

NOBODY = 65534


def locate_hosts_toml(**variables: str) -> Path:
    return require_hosts_toml(Environment(variables, interactive=False))


@contextmanager
def unprivileged_user() -> Iterator[None]:
    """Switch from root to the user ``nobody``. Any other user is already unprivileged."""
    uid = os.getuid()
    if uid == 0:
        os.setresuid(NOBODY, NOBODY, 0)
    try:
        yield
    finally:
        if uid == 0:
            os.setresuid(0, 0, 0)


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Use a home directory without any configuration."""
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    return tmp_path / "home"


def test_hosts_toml_is_searched_in_the_variable_then_the_cwd_then_the_project_root(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert locate_hosts_toml() == project_root() / "hosts.toml"

    (tmp_path / "hosts.toml").touch()
    assert locate_hosts_toml() == tmp_path / "hosts.toml"
    assert locate_hosts_toml(PVEFLEET_HOSTS="") == tmp_path / "hosts.toml"

    assert locate_hosts_toml(PVEFLEET_HOSTS="other.toml") == tmp_path / "other.toml"
    assert locate_hosts_toml(PVEFLEET_HOSTS="~/other.toml") == tmp_path / "home/other.toml"


def test_dangling_hosts_toml_symlink_is_selected_instead_of_being_skipped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "hosts.toml").symlink_to("gone.toml")
    assert locate_hosts_toml() == tmp_path / "hosts.toml"


def test_hosts_toml_search_skips_a_deleted_working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    deleted = tmp_path / "gone"
    deleted.mkdir()
    monkeypatch.chdir(deleted)
    deleted.rmdir()
    assert locate_hosts_toml() == project_root() / "hosts.toml"


@pytest.mark.skipif(os.getuid() != 0, reason="only root can change the owner of a file")
def test_hosts_toml_of_another_user_in_a_world_writable_directory_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    file = tmp_path / "hosts.toml"
    file.touch()
    os.chown(file, NOBODY, NOBODY)
    assert locate_hosts_toml() == file, "no other user can create a file in a private directory"

    tmp_path.chmod(0o1777)
    with pytest.raises(InventoryError, match="belongs to another user") as refused:
        locate_hosts_toml()
    assert refused.value.hint.endswith(f"PVEFLEET_HOSTS={file}")
    assert locate_hosts_toml(PVEFLEET_HOSTS=str(file)) == file

    os.chown(file, 0, 0)
    assert locate_hosts_toml() == file


@pytest.fixture
def read_only_directory() -> Iterator[Path]:
    """Yield a directory that all users can read and none can write. Only its owner can read pytest's ``tmp_path``."""
    with TemporaryDirectory() as name:
        directory = Path(name)
        directory.chmod(0o555)
        yield directory
        directory.chmod(0o700)


def test_unwritable_known_hosts_is_reported_before_the_host_key_prompt(read_only_directory: Path) -> None:
    inventory = Inventory(read_only_directory / "hosts.toml", (), (), (), read_only_directory / "known_hosts")
    key = HostKey("pve01", "ssh-ed25519", "AAAA")
    fleet = empty_fleet(Environment({}, interactive=False))

    with unprivileged_user(), pytest.raises(UsageError, match=re.escape(str(inventory.known_hosts))) as refused:
        verify_and_pin(fleet, inventory, "192.0.2.1", key, fingerprint="", yes=True)
    assert "known_hosts = " in refused.value.hint
