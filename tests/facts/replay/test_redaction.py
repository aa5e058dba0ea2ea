"""A recording and the black box keep no secrets, and still give the same reports."""

from __future__ import annotations

import gzip
import io
import zipfile
from pathlib import Path

import pytest

from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.replay import recording
from pvefleet.facts.section import all_sections
from pvefleet.features.ha.status_command import ha_status_report
from pvefleet.features.snapshots.config import snapshot_config
from pvefleet.model.cluster import reconcile
from tests.support.in_memory.world import World, make_storage_world
from tests.support.scenarios.status_reports import REPORTS, render_text_and_json

VM = """\
#root login%3A PLANTED
args: -fw_cfg name=opt/token,string=PLANTED
cipassword: PLANTED
hookscript: local:snippets/hook.sh
hostpci0: 0000:01:00.0
ivshmem: size=32
net0: virtio=BC:24:11:00:00:01,bridge=vmbr7
onboot: 1
option-of-a-later-version: PLANTED
parent: before
scsi0: local-zfs:vm-100-disk-0,size=8G
sshkeys: PLANTED
startup: order=2,down=300
vga: qxl,clipboard=vnc
a line that is no option

[PENDING]
#PLANTED
args: -smbios PLANTED

[before]
#before the update
args: -fw_cfg name=opt/token,string=OTHER-PLANTED
cipassword: PLANTED
scsi0: local-zfs:vm-100-disk-0,size=8G
snaptime: 1794990000

[special:cloudinit]
cipassword: PLANTED
"""
CONTAINER = """\
description: PLANTED
env: POSTGRES_PASSWORD=PLANTED
lxc.environment: DB=PLANTED
lxc.environment = KEY=PLANTED
lxc.mount.entry: /dev/net/tun dev/net/tun none bind,create=file
rootfs: local-zfs:subvol-101-disk-0,size=8G
"""
STORAGE = "\n# PLANTED\ncifs: nas\n\tserver 192.0.2.9\n\tshare backup\n\toptions vers=3,password=PLANTED\n"


def cluster_with_secrets() -> World:
    world = make_storage_world(3)
    world.add("vm:100", "pve01")
    world.vm(100, "pve01", VM, status="running")
    world.ct(101, "pve02", CONTAINER)
    world.job("100-0", "pve03")
    storages = str(world.answer("pve01", "replication-storages")[1]) + STORAGE
    for node in world.nodes.values():
        node.overrides["replication-storages"] = (0, storages, "")
        node.overrides["guest-pools"] = (0, "pool:web:PLANTED:100::\n", "")
    return world


def unpacked(name: str, data: bytes) -> bytes:
    return gzip.decompress(data.partition(b"\n")[2]) if name.endswith("guest-configs.out") else data


def test_no_secret_is_in_a_recording_or_the_black_box(tmp_path: Path) -> None:
    world = cluster_with_secrets()
    world.ct(102, "pve02", "lxc.mount.entry: //nas/a mnt cifs password=PLANTED 0 0\n\n[s]\n#password%3A PLANTED\n")
    world["pve01"].overrides["ssh-keys"] = (0, 'accepts environment="A=PLANTED" ssh-rsa AAAAB3 root@pve02\n', "")
    raw_facts = world.poll(*all_sections().values())

    recording.save(raw_facts, tmp_path / "rec")
    box = zipfile.ZipFile(io.BytesIO(recording.as_zip(raw_facts, rpo_seconds=None)))

    files = {str(file): file.read_bytes() for file in tmp_path.rglob("*") if file.is_file()}
    files |= {name: box.read(name) for name in box.namelist()}
    assert [name for name, data in files.items() if b"PLANTED" in unpacked(name, data)] == []
    assert b"vm-100-disk-0" in unpacked("guest-configs.out", files["pve01/guest-configs.out"])


@pytest.mark.slow
def test_a_redacted_recording_gives_the_same_reports(tmp_path: Path) -> None:
    raw_facts = cluster_with_secrets().poll(*all_sections().values())
    recording.save(raw_facts, tmp_path / "rec")

    live, replayed = reconcile(raw_facts), reconcile(recording.load(tmp_path / "rec", frozenset()))

    for report in (*REPORTS.values(), ha_status_report):
        assert render_text_and_json(report(replayed)) == render_text_and_json(report(live))


def test_snapshot_config_diff_still_shows_which_redacted_values_differ(tmp_path: Path) -> None:
    recording.save(cluster_with_secrets().poll(GUEST_CONFIGS), tmp_path / "rec")

    facts = reconcile(recording.load(tmp_path / "rec", frozenset()))

    changed = {line.partition(":")[0] for line in snapshot_config(facts, "100", "before", diff=True).diff or ()}
    assert {"-args", "+args"} <= changed
    assert not {"-cipassword", "+cipassword"} & changed


@pytest.mark.parametrize("exists", [False, True])
def test_only_the_owner_can_read_a_recording(tmp_path: Path, exists: bool) -> None:
    directory = tmp_path / "rec"
    if exists:
        directory.mkdir(mode=0o755)

    recording.save(make_storage_world(2).poll(), directory)
    recording.add_output(directory, "pve01", "replication-log-100-0", b"log\n")

    modes = {(path.is_dir(), path.stat().st_mode & 0o777) for path in (directory, *directory.rglob("*"))}
    assert modes == {(True, 0o700), (False, 0o600)}
