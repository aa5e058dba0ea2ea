"""Tests for the rollback script that restores the previous corosync.conf when its timer fires.

The script runs on a cluster that is healthy, that is partitioned, or whose configuration was never changed.
"""

from __future__ import annotations

import subprocess
import time
from pathlib import Path

import pytest

from pvefleet.features.corosync import rollback_timer
from tests.support.waiting import HANG_TIMEOUT_SECONDS

OLD, NEW, RESTORED = (f"totem {{\n  config_version: {n}\n  token: {t}\n}}\n" for n, t in ((3, 1), (4, 2), (5, 1)))

_TOOLS = {
    "corosync-quorumtool": 'echo "Quorate:          $(cat quorate)"',
    # The file running.ID exists for a member that runs another version than this node.
    "corosync-cmapctl": 'for id in $(cat joined); do version=$(cat "running.$id" 2>/dev/null || cat running); '
    'echo "runtime.members.$id.config_version (u64) = $version"; '
    'echo "runtime.members.$id.status (str) = joined"; done',
    # A reload loads the file and heals the partition, unless the file "stubborn" exists.
    "corosync-cfgtool": "case $1 in -s) cat links ;; -R) echo reload >>did; [ -e stubborn ] || ./heal ;; esac",
    "systemctl": 'case $* in "is-active --quiet corosync") exec test ! -e ended ;; esac; '
    'echo "$*" >>did; case $* in "restart corosync") rm -f ended; ./heal ;; esac',
    "stat": 'if [ "$(cat quorate)" = Yes ]; then echo lrwxr-xr-x; else echo lr-xr-xr-x; fi',
    "logger": 'echo "$*" >>said',
    # If the file "returns" exists, the other nodes rejoin while the script sleeps.
    "sleep": "[ ! -e returns ] || echo Yes >quorate",
    "sync": "exit 0",
}
_HEAL = """\
#!/bin/sh
sed -n "s/.*config_version: //p" own >running
[ ! -e running.2 ] || [ -e disk-full.2 ] || sed -n "s/.*config_version: //p" record >running.2
echo Yes >quorate
printf "\\t1:\\tconnected\\n" >links
"""


class FakeNode:
    """A node with the files and programs that the rollback script uses.

    Args:
        directory: an empty directory for the node's files.
        own: the content of /etc/corosync/corosync.conf.
        record: the content of /etc/pve/corosync.conf.
        running: the config_version that corosync runs.
        quorate: whether the node has quorum.
        linked: whether the node's only link is connected.
    """

    def __init__(self, directory: Path, *, own: str, record: str, running: int, quorate: bool, linked: bool) -> None:
        self.directory = directory
        for name, text in {
            "own": own,
            "record": record,
            "running": f"{running}\n",
            "quorate": "Yes\n" if quorate else "No\n",
            "links": "\t1:\tconnected\n" if linked else "\t1:\tdisconnected\n",
            "joined": "1 2\n",
            "heal": _HEAL,
            "did": "",
            "said": "",
        }.items():
            (directory / name).write_text(text)
        (directory / "heal").chmod(0o755)
        shims = directory / "shims"
        shims.mkdir()
        for name, body in _TOOLS.items():
            (shims / name).write_text(f'#!/bin/sh\ncd "{directory}"\n{body}\n')
            (shims / name).chmod(0o755)
        self.staged = directory / "fallback"
        self.staged.mkdir()
        (directory / "units").mkdir()
        (self.staged / "plan").write_text("version 4\nids 1 2\nlinks 1\n")
        (self.staged / "revert").write_text(RESTORED)
        (self.staged / "deadline").write_text("1000000000\n")

    def fire(self) -> None:
        """Run the rollback script, as its timer would."""
        text = rollback_timer._ROLLBACK
        for real_path, test_path in {
            "/var/lib/pvefleet/fallback": self.staged,
            "/etc/systemd/system": self.directory / "units",
            "/etc/corosync/corosync.conf": self.directory / "own",
            "/etc/pve/corosync.conf": self.directory / "record",
            "PATH=/usr/local/sbin": f"PATH={self.directory / 'shims'}:/usr/local/sbin",
        }.items():
            text = text.replace(real_path, str(test_path))
        subprocess.run(["/bin/sh", "-c", text], timeout=HANG_TIMEOUT_SECONDS, check=False)

    @property
    def files(self) -> tuple[str, str]:
        """The contents of /etc/corosync/corosync.conf and /etc/pve/corosync.conf."""
        return (self.directory / "own").read_text(), (self.directory / "record").read_text()

    @property
    def commands(self) -> list[str]:
        """The commands that the script sent to corosync and systemd, except those that remove its own units."""
        lines = (self.directory / "did").read_text().splitlines()
        return [line for line in lines if "pvefleet-fallback" not in line and line != "daemon-reload"]


def test_corosync_rollback_keeps_the_new_version_on_a_healthy_cluster(tmp_path: Path) -> None:
    node = FakeNode(tmp_path, own=NEW, record=NEW, running=4, quorate=True, linked=True)
    node.fire()
    assert node.files == (NEW, NEW)
    assert node.commands == []
    assert not node.staged.exists()


def test_corosync_rollback_changes_nothing_if_the_new_version_was_never_written(tmp_path: Path) -> None:
    node = FakeNode(tmp_path, own=OLD, record=OLD, running=3, quorate=True, linked=True)
    node.fire()
    assert node.files == (OLD, OLD)
    assert not node.staged.exists()


@pytest.mark.slow
def test_corosync_rollback_restores_both_files_and_reloads_on_a_partitioned_cluster(tmp_path: Path) -> None:
    node = FakeNode(tmp_path, own=NEW, record=NEW, running=4, quorate=False, linked=False)
    node.fire()
    assert node.files == (RESTORED, RESTORED)
    assert node.commands == ["reload"]
    assert not node.staged.exists()


@pytest.mark.slow
def test_a_rollback_on_one_node_reloads_the_other_members_after_the_cluster_file_is_written(tmp_path: Path) -> None:
    node = FakeNode(tmp_path, own=NEW, record=NEW, running=4, quorate=False, linked=False)
    (tmp_path / "running.2").write_text("4\n")
    node.fire()
    assert (tmp_path / "running.2").read_text() == "5\n"
    assert node.commands == ["reload", "reload"]


@pytest.mark.slow
def test_a_rollback_logs_a_member_that_does_not_load_the_restored_version(tmp_path: Path) -> None:
    node = FakeNode(tmp_path, own=NEW, record=NEW, running=4, quorate=False, linked=False)
    (tmp_path / "running.2").write_text("4\n")
    (tmp_path / "disk-full.2").touch()
    node.fire()
    assert node.files == (RESTORED, RESTORED)
    assert "not all members are running version 5" in (tmp_path / "said").read_text()
    assert not node.staged.exists()


@pytest.mark.slow
def test_corosync_rollback_restarts_corosync_if_a_reload_does_not_restore_quorum(tmp_path: Path) -> None:
    node = FakeNode(tmp_path, own=NEW, record=NEW, running=4, quorate=False, linked=False)
    (tmp_path / "stubborn").touch()
    node.fire()
    assert node.files == (RESTORED, RESTORED)
    assert node.commands == ["reload", "reset-failed corosync", "restart corosync"]


@pytest.mark.slow
def test_corosync_rollback_restores_the_old_file_if_a_link_is_down_despite_quorum(tmp_path: Path) -> None:
    node = FakeNode(tmp_path, own=NEW, record=NEW, running=4, quorate=True, linked=False)
    node.fire()
    assert node.files[1] == RESTORED


@pytest.mark.parametrize("version", [5, 9])
def test_corosync_rollback_does_not_overwrite_a_newer_configuration_from_another_change(
    tmp_path: Path, version: int
) -> None:
    """``pvecm add`` right after the change uses the same config_version as the rollback would."""
    newer = NEW.replace("config_version: 4", f"config_version: {version}")
    node = FakeNode(tmp_path, own=newer, record=newer, running=version, quorate=False, linked=False)
    node.fire()
    assert node.files == (newer, newer)
    assert node.commands == []


def test_corosync_rollback_keeps_the_old_version_if_a_peer_died_before_the_write(tmp_path: Path) -> None:
    """The dead node would miss the rollback's higher version, and its corosync would then refuse to start."""
    node = FakeNode(tmp_path, own=OLD, record=OLD, running=3, quorate=True, linked=False)
    (tmp_path / "joined").write_text("1\n")
    node.fire()
    assert node.files == (OLD, OLD)
    assert node.commands == []
    assert not node.staged.exists()


def test_corosync_rollback_waits_for_quorum_if_the_new_version_was_never_written(tmp_path: Path) -> None:
    node = FakeNode(tmp_path, own=OLD, record=OLD, running=3, quorate=False, linked=False)
    (tmp_path / "returns").touch()
    node.fire()
    assert node.files == (OLD, OLD)
    assert node.commands == []
    assert not node.staged.exists()


@pytest.mark.slow
def test_corosync_rollback_restores_and_restarts_a_corosync_that_exited_on_a_version_mismatch(tmp_path: Path) -> None:
    """The node was off while the other nodes applied the change and rolled it back."""
    node = FakeNode(tmp_path, own=OLD, record=OLD, running=3, quorate=False, linked=False)
    for name in ("ended", "stubborn"):
        (tmp_path / name).touch()
    node.fire()
    assert node.files[0] == RESTORED
    assert node.commands == ["reload", "reset-failed corosync", "restart corosync"]


@pytest.mark.parametrize("by_clock", [-3600, 3600])
def test_corosync_rollback_deadline_follows_the_uptime_when_the_wall_clock_is_changed(
    tmp_path: Path, by_clock: int
) -> None:
    """*by_clock* is the number of seconds left by the changed wall clock. The uptime indicates the opposite."""
    node = FakeNode(tmp_path, own=NEW, record=NEW, running=4, quorate=False, linked=False)
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    uptime = int(float(Path("/proc/uptime").read_text().split()[0]))
    due = by_clock > 0
    (node.staged / "deadline").write_text(f"{int(time.time()) + by_clock}\n")
    (node.staged / "due").write_text(f"{boot} {uptime if due else uptime + 3600}\n")
    node.fire()
    assert node.files == ((RESTORED, RESTORED) if due else (NEW, NEW))


@pytest.mark.parametrize(
    "text", [rollback_timer._ROLLBACK, rollback_timer._STAGE, rollback_timer._ARM, rollback_timer._CANCEL]
)
def test_corosync_rollback_scripts_pass_the_syntax_check_of_dash(text: str) -> None:
    result = subprocess.run(
        ["/bin/dash", "-n"], input=text, text=True, capture_output=True, timeout=HANG_TIMEOUT_SECONDS, check=False
    )
    assert result.stderr == ""
