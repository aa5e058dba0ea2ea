"""The script that puts an old corosync.conf back: what it makes of a cluster that is whole, cut, or never changed."""

from __future__ import annotations

import subprocess
import time
from pathlib import Path

import pytest

from pvefleet.corosync import rollback_timer
from tests.support.waiting import HANGS

OLD, NEW, BACK = (f"totem {{\n  config_version: {n}\n  token: {t}\n}}\n" for n, t in ((3, 1), (4, 2), (5, 1)))

_TOOLS = {
    "corosync-quorumtool": 'echo "Quorate:          $(cat quorate)"',
    # The file running.ID exists for a member that runs another version than this node.
    "corosync-cmapctl": 'for id in $(cat joined); do version=$(cat "running.$id" 2>/dev/null || cat running); '
    'echo "runtime.members.$id.config_version (u64) = $version"; '
    'echo "runtime.members.$id.status (str) = joined"; done',
    # A reload takes the file over, and heals the cut, unless this corosync is beyond that.
    "corosync-cfgtool": "case $1 in -s) cat links ;; -R) echo reload >>did; [ -e stubborn ] || ./heal ;; esac",
    "systemctl": 'case $* in "is-active --quiet corosync") exec test ! -e ended ;; esac; '
    'echo "$*" >>did; case $* in "restart corosync") rm -f ended; ./heal ;; esac',
    "stat": 'if [ "$(cat quorate)" = Yes ]; then echo lrwxr-xr-x; else echo lr-xr-xr-x; fi',
    "logger": 'echo "$*" >>said',
    # The others are there again while it waits, where the test says so.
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


class Machine:
    """One node, as far as the script sees it.

    Args:
        folder: a folder of its own.
        own, record: the two files.
        running: the version that corosync runs.
        quorate: has it quorum?
        linked: is its one link connected?
    """

    def __init__(self, folder: Path, *, own: str, record: str, running: int, quorate: bool, linked: bool) -> None:
        self.folder = folder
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
            (folder / name).write_text(text)
        (folder / "heal").chmod(0o755)
        shims = folder / "shims"
        shims.mkdir()
        for name, body in _TOOLS.items():
            (shims / name).write_text(f'#!/bin/sh\ncd "{folder}"\n{body}\n')
            (shims / name).chmod(0o755)
        self.staged = folder / "fallback"
        self.staged.mkdir()
        (folder / "units").mkdir()
        (self.staged / "plan").write_text("version 4\nids 1 2\nlinks 1\n")
        (self.staged / "revert").write_text(BACK)
        (self.staged / "deadline").write_text("1000000000\n")

    def fire(self) -> None:
        """Run the script."""
        text = rollback_timer._ROLLBACK
        for genuine, here in {
            "/var/lib/pvefleet/fallback": self.staged,
            "/etc/systemd/system": self.folder / "units",
            "/etc/corosync/corosync.conf": self.folder / "own",
            "/etc/pve/corosync.conf": self.folder / "record",
            "PATH=/usr/local/sbin": f"PATH={self.folder / 'shims'}:/usr/local/sbin",
        }.items():
            text = text.replace(genuine, str(here))
        subprocess.run(["/bin/sh", "-c", text], timeout=HANGS, check=False)

    @property
    def files(self) -> tuple[str, str]:
        """What both files hold."""
        return (self.folder / "own").read_text(), (self.folder / "record").read_text()

    @property
    def did(self) -> list[str]:
        """What was asked of corosync and systemd, without its own cleaning up."""
        lines = (self.folder / "did").read_text().splitlines()
        return [line for line in lines if "pvefleet-fallback" not in line and line != "daemon-reload"]


def test_a_whole_cluster_on_the_new_version_is_left_alone(tmp_path: Path) -> None:
    machine = Machine(tmp_path, own=NEW, record=NEW, running=4, quorate=True, linked=True)
    machine.fire()
    assert machine.files == (NEW, NEW)
    assert machine.did == []
    assert not machine.staged.exists()


def test_a_change_that_was_never_made_is_left_alone(tmp_path: Path) -> None:
    machine = Machine(tmp_path, own=OLD, record=OLD, running=3, quorate=True, linked=True)
    machine.fire()
    assert machine.files == (OLD, OLD)
    assert not machine.staged.exists()


@pytest.mark.slow
def test_a_cluster_that_was_cut_gets_the_old_content_and_a_reload_and_then_the_record(tmp_path: Path) -> None:
    machine = Machine(tmp_path, own=NEW, record=NEW, running=4, quorate=False, linked=False)
    machine.fire()
    assert machine.files == (BACK, BACK)
    assert machine.did == ["reload"]
    assert not machine.staged.exists()


@pytest.mark.slow
def test_a_rollback_on_one_node_reloads_the_other_members_after_the_cluster_file_is_written(tmp_path: Path) -> None:
    machine = Machine(tmp_path, own=NEW, record=NEW, running=4, quorate=False, linked=False)
    (tmp_path / "running.2").write_text("4\n")
    machine.fire()
    assert (tmp_path / "running.2").read_text() == "5\n"
    assert machine.did == ["reload", "reload"]


@pytest.mark.slow
def test_a_rollback_logs_a_member_that_does_not_load_the_restored_version(tmp_path: Path) -> None:
    machine = Machine(tmp_path, own=NEW, record=NEW, running=4, quorate=False, linked=False)
    (tmp_path / "running.2").write_text("4\n")
    (tmp_path / "disk-full.2").touch()
    machine.fire()
    assert machine.files == (BACK, BACK)
    assert "not all members are running version 5" in (tmp_path / "said").read_text()
    assert not machine.staged.exists()


@pytest.mark.slow
def test_where_a_reload_does_not_help_corosync_is_restarted(tmp_path: Path) -> None:
    machine = Machine(tmp_path, own=NEW, record=NEW, running=4, quorate=False, linked=False)
    (tmp_path / "stubborn").touch()
    machine.fire()
    assert machine.files == (BACK, BACK)
    assert machine.did == ["reload", "reset-failed corosync", "restart corosync"]


@pytest.mark.slow
def test_quorum_without_links_is_no_sign_of_health(tmp_path: Path) -> None:
    machine = Machine(tmp_path, own=NEW, record=NEW, running=4, quorate=True, linked=False)
    machine.fire()
    assert machine.files[1] == BACK


@pytest.mark.parametrize("version", [5, 9])
def test_a_newer_configuration_of_somebody_else_stays(tmp_path: Path, version: int) -> None:
    """``pvecm add`` right after the change takes the very version that the old content would come back under."""
    newer = NEW.replace("config_version: 4", f"config_version: {version}")
    machine = Machine(tmp_path, own=newer, record=newer, running=version, quorate=False, linked=False)
    machine.fire()
    assert machine.files == (newer, newer)
    assert machine.did == []


def test_a_node_that_died_before_anything_was_written_keeps_its_way_back(tmp_path: Path) -> None:
    """A version that it has slept through would keep its corosync from starting, for a change that nobody made."""
    machine = Machine(tmp_path, own=OLD, record=OLD, running=3, quorate=True, linked=False)
    (tmp_path / "joined").write_text("1\n")
    machine.fire()
    assert machine.files == (OLD, OLD)
    assert machine.did == []
    assert not machine.staged.exists()


def test_without_quorum_before_anything_was_written_it_waits_for_the_others(tmp_path: Path) -> None:
    machine = Machine(tmp_path, own=OLD, record=OLD, running=3, quorate=False, linked=False)
    (tmp_path / "returns").touch()
    machine.fire()
    assert machine.files == (OLD, OLD)
    assert machine.did == []
    assert not machine.staged.exists()


@pytest.mark.slow
def test_whose_corosync_has_ended_over_the_others_version_gets_it_and_a_start(tmp_path: Path) -> None:
    """It was off while the others changed, and changed back."""
    machine = Machine(tmp_path, own=OLD, record=OLD, running=3, quorate=False, linked=False)
    for name in ("ended", "stubborn"):
        (tmp_path / name).touch()
    machine.fire()
    assert machine.files[0] == BACK
    assert machine.did == ["reload", "reset-failed corosync", "restart corosync"]


@pytest.mark.parametrize("by_clock", [-3600, 3600])
def test_it_comes_at_its_time_whatever_becomes_of_the_clock(tmp_path: Path, by_clock: int) -> None:
    """Seconds to go by the clock, which somebody has set; by the time since the boot it is due, or far from it."""
    machine = Machine(tmp_path, own=NEW, record=NEW, running=4, quorate=False, linked=False)
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    up = int(float(Path("/proc/uptime").read_text().split()[0]))
    due = by_clock > 0
    (machine.staged / "deadline").write_text(f"{int(time.time()) + by_clock}\n")
    (machine.staged / "due").write_text(f"{boot} {up if due else up + 3600}\n")
    machine.fire()
    assert machine.files == ((BACK, BACK) if due else (NEW, NEW))


@pytest.mark.parametrize(
    "text", [rollback_timer._ROLLBACK, rollback_timer._STAGE, rollback_timer._ARM, rollback_timer._CANCEL]
)
def test_the_scripts_are_plain_posix(text: str) -> None:
    done = subprocess.run(["/bin/dash", "-n"], input=text, text=True, capture_output=True, timeout=HANGS, check=False)
    assert done.stderr == ""
