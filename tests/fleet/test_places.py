"""Which hosts.toml holds, and what is said where none does."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from pvefleet.access.trust.command import verify_and_pin
from pvefleet.app.on_node import empty_fleet
from pvefleet.core.errors import InventoryError, UsageError
from pvefleet.core.inventory import Inventory
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.paths import project_root, require_hosts_toml
from pvefleet.fleet.ssh.hostkeys import HostKey

NOBODY = 65534


def found(**variables: str) -> Path:
    return require_hosts_toml(Environment(variables, interactive=False))


@contextmanager
def somebody_else() -> Iterator[None]:
    """Be a user without any rights; whoever is not root is one already."""
    me = os.getuid()
    if me == 0:
        os.setresuid(NOBODY, NOBODY, 0)
    try:
        yield
    finally:
        if me == 0:
            os.setresuid(0, 0, 0)


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A home without any settings."""
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    return tmp_path / "home"


def test_the_named_one_comes_first_then_the_one_here_then_the_trees_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert found() == project_root() / "hosts.toml"

    (tmp_path / "hosts.toml").touch()
    assert found() == tmp_path / "hosts.toml"
    assert found(PVEFLEET_HOSTS="") == tmp_path / "hosts.toml"

    assert found(PVEFLEET_HOSTS="other.toml") == tmp_path / "other.toml"
    assert found(PVEFLEET_HOSTS="~/other.toml") == tmp_path / "home/other.toml"


def test_a_link_that_leads_nowhere_is_told_and_not_passed_over(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "hosts.toml").symlink_to("gone.toml")
    assert found() == tmp_path / "hosts.toml"


def test_a_folder_that_is_gone_has_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    gone = tmp_path / "gone"
    gone.mkdir()
    monkeypatch.chdir(gone)
    gone.rmdir()
    assert found() == project_root() / "hosts.toml"


@pytest.mark.skipif(os.getuid() != 0, reason="only root can give a file to somebody else")
def test_a_strangers_file_where_anybody_can_put_one_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    file = tmp_path / "hosts.toml"
    file.touch()
    os.chown(file, NOBODY, NOBODY)
    assert found() == file, "in a folder of our own it can only have been put there by us"

    tmp_path.chmod(0o1777)
    with pytest.raises(InventoryError, match="belongs to another user") as refused:
        found()
    assert refused.value.hint.endswith(f"PVEFLEET_HOSTS={file}")
    assert found(PVEFLEET_HOSTS=str(file)) == file

    os.chown(file, 0, 0)
    assert found() == file


@pytest.fixture
def shared() -> Iterator[Path]:
    """A folder that everybody reads and nobody writes; those of pytest are its user's alone."""
    with TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o555)
        yield folder
        folder.chmod(0o700)


def test_host_keys_that_are_not_ours_to_write_are_told_before_anybody_is_asked(shared: Path) -> None:
    inventory = Inventory(shared / "hosts.toml", (), (), (), shared / "known_hosts")
    key = HostKey("pve01", "ssh-ed25519", "AAAA")
    fleet = empty_fleet(Environment({}, interactive=False))

    with somebody_else(), pytest.raises(UsageError, match=re.escape(str(inventory.known_hosts))) as refused:
        verify_and_pin(fleet, inventory, "192.0.2.1", key, fingerprint="", yes=True)
    assert "known_hosts = " in refused.value.hint
