"""What a join does to the cluster's authorized_keys, run for real on a folder: nobody is ever locked out by it."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.engine.procedure import Command
from pvefleet.membership.join_scripts import authorize_keys, revoke_key
from tests.support.waiting import HANGS

BEFORE = "ssh-rsa AAAAone root@pve01\nssh-ed25519 AAAAours me@here\nssh-rsa AAAAtwo root@pve02\n"
NEW = "ssh-rsa AAAAnew root@pve03"


class Cluster:
    """A folder in the place of /etc/pve, and commands that can be made to fail."""

    def __init__(self, root: Path) -> None:
        self.root, self.keys = root, root / "priv/authorized_keys"
        self.keys.parent.mkdir()
        self.keys.write_text(BEFORE)
        (root / "corosync.conf").write_text("nodelist {\n  node {\n    name: pve01\n  }\n}\n")
        (root / "shims").mkdir()

    def breaks(self, command: str, status: int) -> None:
        """The command gets as far as one line, and ends with this status."""
        shim = self.root / "shims" / command
        shim.write_text(f"#!/bin/sh\necho 'ssh-rsa AAAAone root@pve01'\nexit {status}\n")
        shim.chmod(0o755)

    def run(self, command: Command) -> int:
        argv = [word.replace("/etc/pve", str(self.root)) for word in command.argv]
        environment = {"PATH": f"{self.root / 'shims'}:/usr/bin:/bin"}
        return subprocess.run(argv, capture_output=True, env=environment, timeout=HANGS, check=False).returncode

    def left(self) -> list[str]:
        return sorted(path.name for path in self.keys.parent.iterdir())


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path)


def test_keys_are_added_once_and_everybody_else_keeps_theirs(cluster: Cluster) -> None:
    for _ in range(2):
        assert cluster.run(authorize_keys("pve01", (NEW, "ssh-ed25519 AAAAours another comment"))) == 0
        assert cluster.keys.read_text() == f"{BEFORE}{NEW}\n"
    assert cluster.left() == ["authorized_keys"]


def test_a_cluster_without_any_gets_its_first(cluster: Cluster) -> None:
    cluster.keys.unlink()

    assert cluster.run(authorize_keys("pve01", (NEW,))) == 0
    assert cluster.keys.read_text() == f"{NEW}\n"


def test_a_key_is_taken_out_unless_its_node_is_a_member(cluster: Cluster) -> None:
    cluster.run(authorize_keys("pve01", (NEW,)))

    assert cluster.run(revoke_key("pve01", NEW, "pve03")) == 0
    assert cluster.keys.read_text() == BEFORE
    assert cluster.run(revoke_key("pve01", "ssh-rsa AAAAone root@pve01", "pve01")) == 0
    assert cluster.keys.read_text() == BEFORE


@pytest.mark.parametrize(
    ("command", "breaks", "status"),
    [
        (authorize_keys("pve01", (NEW,)), "dd", 124),
        (authorize_keys("pve01", (NEW,)), "mv", 1),
        (revoke_key("pve01", "ssh-rsa AAAAtwo root@pve02", "pve02"), "dd", 124),
        (revoke_key("pve01", "ssh-rsa AAAAtwo root@pve02", "pve02"), "grep", 124),
        (revoke_key("pve01", "ssh-rsa AAAAtwo root@pve02", "pve02"), "grep", 2),
        (revoke_key("pve01", "ssh-rsa AAAAtwo root@pve02", "pve02"), "mv", 1),
    ],
)
def test_what_was_not_read_or_written_whole_changes_nothing(
    cluster: Cluster, command: Command, breaks: str, status: int
) -> None:
    cluster.breaks(breaks, status)

    assert cluster.run(command) != 0
    assert cluster.keys.read_text() == BEFORE
    assert cluster.left() == ["authorized_keys"]


def test_who_cannot_say_whether_the_node_is_a_member_takes_no_key_out(cluster: Cluster) -> None:
    (cluster.root / "corosync.conf").unlink()

    assert cluster.run(revoke_key("pve01", "ssh-rsa AAAAtwo root@pve02", "pve02")) != 0
    assert cluster.keys.read_text() == BEFORE
