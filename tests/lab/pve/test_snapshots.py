"""Test the emulation's guest configurations with snapshots, its snapshot tree and its task lists, without a lab."""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest

from lab.pve import guest_cli, guest_config, snapshots, tasks
from lab.pve.cfs import CommandError
from lab.pve.guests import LXC, QEMU
from tests.lab.pve.captures import Capture

CONF = Capture.read("qm/conf-file-with-snapshots").out
DEAD = "UPID:pve01:00000001:7FFFFFFF:6B0125{}:qmsnapshot:100:root@pam:"


def test_captured_guest_config_with_snapshots_is_unchanged_after_parsing_and_writing() -> None:
    assert guest_config.parse(CONF).to_text().rstrip("\n") == CONF.rstrip("\n")


def test_snapshot_tree_of_a_captured_config_matches_the_qm_listsnapshot_capture(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("TZ", "UTC")
    config = guest_config.parse(CONF)
    genuine = Capture.read("qm/listsnapshot-tree").out.splitlines()
    assert snapshots.tree(config) == [line.rstrip("\n") for line in genuine]


def test_qm_config_of_a_snapshot_matches_the_capture(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    config = guest_config.parse(CONF)
    monkeypatch.setattr(guest_cli.guests, "read", lambda *_: config.options)
    monkeypatch.setattr(guest_cli.guest_config, "load", lambda *_: config)

    assert guest_cli.config(QEMU)(["100"], {"snapshot": "base"}) == 0
    assert capsys.readouterr().out == Capture.read("qm/config-snapshot").out


def test_snapshot_tree_of_a_guest_without_snapshots_shows_only_current() -> None:
    assert snapshots.tree(guest_config.parse("cores: 1\n")) == [Capture.read("qm/listsnapshot-empty").out.rstrip("\n")]


@pytest.mark.parametrize(
    ("options", "shown"),
    [({}, "no-description"), ({"description": "\nsecond line"}, ""), ({"description": "one\ntwo"}, "one")],
)
def test_snapshot_tree_shows_only_the_first_line_of_a_description(options: dict[str, str], shown: str) -> None:
    config = guest_config.GuestConfig({}, {"ab": options | {"snaptime": "0"}})
    assert snapshots.tree(config)[0].endswith(f"00:00     {shown}")


def test_guest_config_keeps_pending_and_cloudinit_sections_when_rewritten() -> None:
    text = "cores: 1\n\n[PENDING]\ncores: 2\n\n[special:cloudinit]\nname: x\n\n[one]\ncores: 1\nsnaptime: 5\n"
    assert guest_config.parse(text).to_text() == text


@pytest.mark.parametrize(
    ("kind", "options", "found"),
    [
        (QEMU, {"scsi0": "zfs:vm-1-disk-0,size=8G"}, {"scsi0": "zfs:vm-1-disk-0"}),
        (QEMU, {"ide2": "local:iso/x.iso,media=cdrom"}, {}),
        (QEMU, {"ide2": "none,media=cdrom"}, {}),
        (QEMU, {"efidisk0": "zfs:vm-1-disk-1,size=1M"}, {"efidisk0": "zfs:vm-1-disk-1"}),
        (LXC, {"rootfs": "zfs:subvol-1-disk-0,size=4G"}, {"rootfs": "zfs:subvol-1-disk-0"}),
        (LXC, {"mp0": "/srv/data,mp=/data"}, {}),
    ],
)
def test_guest_config_volumes_include_disks_but_not_cdroms_or_bind_mounts(
    kind: guest_config.Kind, options: dict[str, str], found: dict[str, str]
) -> None:
    assert guest_config.volumes(kind, options) == found


@pytest.mark.parametrize(
    ("kind", "options"),
    [
        (LXC, {"rootfs": "zfs:subvol-1-disk-0,size=4G", "mp0": "/srv/data,mp=/data"}),
        (LXC, {"mp1": "volume=/srv/data,mp=/data,shared=1"}),
        (QEMU, {"scsi0": "zfs:vm-1-disk-0,size=8G", "scsi1": "/dev/disk/by-path/pci-0000:00:1f.2-ata-1,size=8G"}),
    ],
)
def test_snapshot_is_refused_for_a_guest_with_a_bind_mount_or_passed_through_disk(
    monkeypatch: pytest.MonkeyPatch, kind: guest_config.Kind, options: dict[str, str]
) -> None:
    monkeypatch.setattr(guest_config, "load", lambda *_: guest_config.GuestConfig(options))
    with pytest.raises(CommandError, match="snapshot feature is not available"):
        snapshots.Snapshots(kind, 1, tasks.Task("vzsnapshot", "UPID:")).take("one", "", ram=False)


class TestTaskLists:
    def log(self, directory: Path, upid: str, text: str) -> None:
        file = tasks.log_file(upid, directory)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def test_running_task_is_listed_in_the_active_file_but_not_in_the_index(self, tmp_path: Path) -> None:
        upid = tasks.name("qmstart", "100", os.getpid())
        assert re.fullmatch(r"UPID:[^:]+:[0-9A-F]{8}:[0-9A-F]{8}:[0-9A-F]{8}:qmstart:100:root@pam:", upid)
        tasks.update_lists(upid, tmp_path)
        assert (tmp_path / "active").read_text() == f"{upid} 0\n"
        assert not (tmp_path / "index").exists()

    @pytest.mark.parametrize(
        ("log", "status"),
        [
            ("TASK OK\n", "OK"),
            ("x\nTASK WARNINGS: 2\n", "WARNINGS: 2"),
            ("TASK ERROR: VM is locked (snapshot)\n", "VM is locked (snapshot)"),
            ("TASK ERROR: broken pipe \n", "broken pipe "),
            ("snapshotting 'drive-scsi0'\n", "unexpected status"),
            ("", "unexpected status"),
        ],
    )
    def test_finished_task_is_listed_with_its_status_in_the_active_file_and_the_index(
        self, tmp_path: Path, log: str, status: str
    ) -> None:
        upid = DEAD.format("ED")
        self.log(tmp_path, upid, log)
        tasks.update_lists(upid, tmp_path)
        tasks.update_lists(directory=tmp_path)
        end = (tmp_path / "index").read_text().removeprefix(upid)
        assert re.fullmatch(rf" [0-9A-F]{{8}} {re.escape(status)}\n", end)
        assert (tmp_path / "active").read_text() == f"{upid} 1{end}"

    def test_active_task_file_keeps_only_recent_tasks_while_the_index_keeps_all(self, tmp_path: Path) -> None:
        for number in range(40):
            upid = DEAD.format(f"{number:02X}")
            self.log(tmp_path, upid, "TASK OK\n")
            tasks.update_lists(upid, tmp_path)
        tasks.update_lists(directory=tmp_path)
        assert len((tmp_path / "index").read_text().splitlines()) == 40
        assert len((tmp_path / "active").read_text().splitlines()) == tasks.MAX_RECENT
