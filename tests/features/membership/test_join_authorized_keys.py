"""Run the join's commands that edit authorized_keys in a real directory: they never lock anyone out."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.engine.commands import Command
from pvefleet.features.membership.join_scripts import authorize_keys, revoke_key
from tests.support.waiting import HANG_TIMEOUT_SECONDS

BEFORE = "ssh-rsa AAAAone root@pve01\nssh-ed25519 AAAAours me@here\nssh-rsa AAAAtwo root@pve02\n"
NEW = "ssh-rsa AAAAnew root@pve03"


class Cluster:
    """A directory that stands in for /etc/pve, with shims that make chosen commands fail."""

    def __init__(self, root: Path) -> None:
        self.root, self.keys = root, root / "priv/authorized_keys"
        self.keys.parent.mkdir()
        self.keys.write_text(BEFORE)
        (root / "corosync.conf").write_text("nodelist {\n  node {\n    name: pve01\n  }\n}\n")
        (root / "shims").mkdir()

    def make_fail(self, command: str, status: int) -> None:
        """Make *command* print one line and then exit with *status*."""
        shim = self.root / "shims" / command
        shim.write_text(f"#!/bin/sh\necho 'ssh-rsa AAAAone root@pve01'\nexit {status}\n")
        shim.chmod(0o755)

    def run(self, command: Command) -> int:
        argv = [argument.replace("/etc/pve", str(self.root)) for argument in command.argv]
        environment = {"PATH": f"{self.root / 'shims'}:/usr/bin:/bin"}
        return subprocess.run(
            argv, capture_output=True, env=environment, timeout=HANG_TIMEOUT_SECONDS, check=False
        ).returncode

    def priv_files(self) -> list[str]:
        return sorted(path.name for path in self.keys.parent.iterdir())


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path)


def test_authorize_keys_adds_each_key_once_and_keeps_the_existing_keys(cluster: Cluster) -> None:
    for _ in range(2):
        assert cluster.run(authorize_keys("pve01", (NEW, "ssh-ed25519 AAAAours another comment"))) == 0
        assert cluster.keys.read_text() == f"{BEFORE}{NEW}\n"
    assert cluster.priv_files() == ["authorized_keys"]


def test_authorize_keys_creates_a_missing_authorized_keys_file(cluster: Cluster) -> None:
    cluster.keys.unlink()

    assert cluster.run(authorize_keys("pve01", (NEW,))) == 0
    assert cluster.keys.read_text() == f"{NEW}\n"


def test_revoke_key_removes_a_key_unless_its_node_is_a_member(cluster: Cluster) -> None:
    cluster.run(authorize_keys("pve01", (NEW,)))

    assert cluster.run(revoke_key("pve01", NEW, "pve03")) == 0
    assert cluster.keys.read_text() == BEFORE
    assert cluster.run(revoke_key("pve01", "ssh-rsa AAAAone root@pve01", "pve01")) == 0
    assert cluster.keys.read_text() == BEFORE


@pytest.mark.parametrize(
    ("command", "failing_program", "status"),
    [
        (authorize_keys("pve01", (NEW,)), "dd", 124),
        (authorize_keys("pve01", (NEW,)), "mv", 1),
        (revoke_key("pve01", "ssh-rsa AAAAtwo root@pve02", "pve02"), "dd", 124),
        (revoke_key("pve01", "ssh-rsa AAAAtwo root@pve02", "pve02"), "grep", 124),
        (revoke_key("pve01", "ssh-rsa AAAAtwo root@pve02", "pve02"), "grep", 2),
        (revoke_key("pve01", "ssh-rsa AAAAtwo root@pve02", "pve02"), "mv", 1),
    ],
)
def test_authorized_keys_is_unchanged_after_a_failed_read_or_write(
    cluster: Cluster, command: Command, failing_program: str, status: int
) -> None:
    cluster.make_fail(failing_program, status)

    assert cluster.run(command) != 0
    assert cluster.keys.read_text() == BEFORE
    assert cluster.priv_files() == ["authorized_keys"]


def test_revoke_key_fails_and_keeps_the_key_when_corosync_conf_is_unreadable(cluster: Cluster) -> None:
    (cluster.root / "corosync.conf").unlink()

    assert cluster.run(revoke_key("pve01", "ssh-rsa AAAAtwo root@pve02", "pve02")) != 0
    assert cluster.keys.read_text() == BEFORE
