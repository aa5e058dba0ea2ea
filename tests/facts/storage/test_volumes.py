"""Tests for the source that lists the volumes of non-ZFS storages, run on temporary directories with fake commands."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.sources import Answer, Answers
from pvefleet.facts.storage import volumes
from pvefleet.facts.storage.volumes import StorageVolumes

SHIMS = {
    "qemu-img": """\
echo "$*" >>"$LOG"
for file; do :; done
[ -s "$file" ] || exit 0
printf 'Snapshot list:\\nID      TAG               VM SIZE                DATE     VM CLOCK\\n'
printf '1       %s         0 B 2026-11-21 00:00:00 00:00:00.000          0\\n' $(cat "$file")
""",
    "lvs": """\
echo "$*" >>"$LOG"
printf '  vm-100-disk-0            \\n  snap_vm-100-disk-0_before\\n'
""",
    "rbd": """\
echo "$*" >>"$LOG"
printf 'NAME                  SIZE    PARENT  FMT  PROT  LOCK\\n'
printf 'vm-100-disk-0         32 GiB            2        excl\\n'
printf 'vm-100-disk-0@before  32 GiB            2  yes       \\n'
""",
}


class FakeNode:
    """A node whose /etc/pve and storages are in a temporary directory."""

    def __init__(self, root: Path) -> None:
        self.root = root
        for directory in ("pve", "bin"):
            (root / directory).mkdir()
        (root / "pve/local").symlink_to("nodes/pve01")
        for name, text in SHIMS.items():
            (root / "bin" / name).write_text(f"#!/bin/sh\n{text}")
            (root / "bin" / name).chmod(0o755)

    def file(self, path: str, text: str = "") -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def read(self, config: str | None) -> Seen[tuple[StorageVolumes, ...]]:
        if config is not None:
            self.file("pve/storage.cfg", config.replace("@", f"{self.root}/"))
        text = volumes.SOURCES[0].shell.replace("/etc/pve", str(self.root / "pve"))
        text = text.replace("/var/lib/vz", f"{self.root}/vz")
        environment = {"PATH": f"{self.root}/bin:/usr/bin:/bin", "LOG": f"{self.root}/log"}
        result = subprocess.run(["/bin/sh", "-c", text], capture_output=True, env=environment, check=False)
        return volumes.parse_volumes(
            Answers({"volumes": Answer(result.returncode, result.stdout, result.stderr)}, 0.0, 0.0)
        )

    def command_log(self) -> str:
        return (self.root / "log").read_text().replace(f"{self.root}/", "@")


@pytest.fixture
def node(tmp_path: Path) -> FakeNode:
    return FakeNode(tmp_path)


def test_volumes_source_queries_internal_snapshots_only_for_qcow2_files(node: FakeNode) -> None:
    node.file("my disks/images/100/vm-100-disk-0.qcow2", "one two")
    node.file("my disks/images/100/vm-100-disk-1.raw")

    parsed = node.read("dir: local\n\tpath @my disks\n\tcontent images,iso\n\n")

    assert parsed.value is not None, parsed.problem
    (storage,) = parsed.value
    assert (storage.storage, storage.type, storage.complete) == ("local", "dir", True)
    assert sorted(storage.names) == ["100/vm-100-disk-0.qcow2", "100/vm-100-disk-1.raw"]
    assert storage.internal_snapshots == (("100/vm-100-disk-0.qcow2", "one"), ("100/vm-100-disk-0.qcow2", "two"))
    assert node.command_log() == "snapshot -U -l @my disks/images/100/vm-100-disk-0.qcow2\n"


def test_volumes_source_lists_the_local_storage_even_if_storage_cfg_omits_it(node: FakeNode) -> None:
    node.file("vz/images/100/vm-100-disk-0.raw")
    found = (StorageVolumes("local", "dir", True, ("100/vm-100-disk-0.raw",), ()),)

    assert node.read("").value == found
    assert node.read("lvm: theirs\n\tvgname x\n\tnodes pve02\n\n").value == found
    assert node.read("dir: local\n\tpath @vz\n\n").value == found
    (node.root / "pve/storage.cfg").unlink()
    assert node.read(None).value == found


def test_volumes_source_lists_volume_chain_snapshots_by_file_name_only(node: FakeNode) -> None:
    node.file("nas/images/100/snap-before-vm-100-disk-0.qcow2", "one")

    parsed = node.read("nfs: nas\n\tpath @nas\n\tsnapshot-as-volume-chain 1\n\n")

    assert parsed.value == (StorageVolumes("nas", "nfs", True, ("100/snap-before-vm-100-disk-0.qcow2",), ()),)


def test_volumes_source_names_no_ceph_configuration_that_does_not_exist(node: FakeNode) -> None:
    node.read("rbd: far\n\tpool guests\n\tmonhost 192.0.2.1\n\n")

    assert node.command_log() == "-p guests -m 192.0.2.1 ls -l\n"


def test_volumes_source_calls_lvs_and_rbd_with_the_options_from_storage_cfg(node: FakeNode) -> None:
    node.file("pve/priv/ceph/far.keyring")
    node.file("pve/ceph.conf")
    config = (
        "lvmthin: thin\n\tthinpool data\n\tvgname pve\n\n"
        "rbd: far\n\tpool guests\n\tmonhost 192.0.2.1 192.0.2.2\n\tusername me\n\tnamespace ours\n\n"
    )

    parsed = node.read(config)

    options = ("-p", "guests", "-c", f"{node.root}/pve/ceph.conf", "--namespace", "ours", "-m", "192.0.2.1,192.0.2.2")
    options += ("-n", "client.me", "--keyring", f"{node.root}/pve/priv/ceph/far.keyring")
    assert parsed.value == (
        StorageVolumes("thin", "lvmthin", True, ("vm-100-disk-0", "snap_vm-100-disk-0_before"), ()),
        StorageVolumes("far", "rbd", True, ("vm-100-disk-0", "vm-100-disk-0@before"), (), options),
    )
    assert node.command_log().splitlines() == [
        "--noheadings -o lv_name -S pool_lv=data pve",
        "-p guests -c @pve/ceph.conf --namespace ours -m 192.0.2.1,192.0.2.2 -n client.me --keyring"
        " @pve/priv/ceph/far.keyring ls -l",
    ]


def test_volumes_source_removes_the_padding_of_the_real_lvs(node: FakeNode) -> None:
    capture = Path(__file__).parents[2] / "fixtures/lvm-2.03/lvs/thin-volumes.out"
    (node.root / "bin/lvs").write_text(f"#!/bin/sh\ncat {capture}\n")

    (listing,) = node.read("lvmthin: local-lvm\n\tthinpool data\n\tvgname pve\n\n").value or ()

    assert "  \n" in capture.read_text()
    assert listing.names == tuple(capture.read_text().split())


def test_volumes_source_lists_only_enabled_local_non_zfs_storages_that_hold_guest_disks(node: FakeNode) -> None:
    config = (
        "zfspool: local-zfs\n\tpool rpool/data\n\npbs: backups\n\tserver x\n\n"
        "dir: media\n\tpath @none\n\tcontent iso,backup\n\nlvm: theirs\n\tvgname x\n\tnodes pve02,pve03\n\n"
        "lvm: off\n\tvgname x\n\tdisable\n\n"
    )
    assert node.read(config).value == ()


def test_volume_list_of_a_failing_or_unsupported_storage_is_marked_incomplete(node: FakeNode) -> None:
    (node.root / "bin/lvs").write_text("#!/bin/sh\nexit 5\n")

    parsed = node.read("nfs: gone\n\tpath @gone\n\nlvmthin: thin\n\tvgname pve\n\nzfs: san\n\tpool tank\n\n")

    assert parsed.value == tuple(
        StorageVolumes(name, type_, False, (), ())
        for name, type_ in (("gone", "nfs"), ("thin", "lvmthin"), ("san", "zfs"))
    )


def test_volume_list_is_marked_incomplete_if_qemu_img_cannot_open_a_file(node: FakeNode) -> None:
    node.file("disks/images/100/vm-100-disk-0.qcow2")
    (node.root / "bin/qemu-img").write_text("#!/bin/sh\nexit 1\n")

    parsed = node.read("dir: disks\n\tpath @disks\n\n")

    assert parsed.value is not None
    assert [(storage.storage, storage.complete) for storage in parsed.value] == [("disks", False)]


@pytest.mark.parametrize("text", ["name\tx\n", "storage\tx\n", "storage\tx\tdir\nwhat\n"])
def test_unexpected_output_of_the_volumes_source_is_reported_as_unparsable(text: str) -> None:
    parsed = volumes.parse_volumes(Answers({"volumes": Answer(0, text.encode(), b"")}, 0.0, 0.0))
    assert parsed.problem is not None
    assert parsed.problem.kind is ProblemKind.NOT_UNDERSTOOD


@pytest.mark.parametrize(
    ("output", "status", "free"),
    [("  322118352896\n", 0, 322118352896), ("      0\n", 0, 0), ("", 5, None)],
    ids=["empty group", "full group", "missing group"],
)
def test_volumes_source_reads_the_free_space_of_lvm_with_saferemove(
    node: FakeNode, output: str, status: int, free: int | None
) -> None:
    """The outputs and exit codes were captured from vgs of LVM 2.03.16, on a loop device."""
    node.file("bin/vgs", f'#!/bin/sh\necho "$*" >>"$LOG"\nprintf \'{output}\'\nexit {status}\n')
    (node.root / "bin/vgs").chmod(0o755)

    parsed = node.read("lvm: san\n\tvgname wiped\n\tsaferemove 1\n\nlvm: other\n\tvgname plain\n\tsaferemove 0\n")

    assert [(storage.free_bytes, storage.complete) for storage in parsed.value or ()] == [(free, True), (None, True)]
    assert re.findall(".*vg_free.*", node.command_log()) == ["--noheadings --units b --nosuffix -o vg_free wiped"]
