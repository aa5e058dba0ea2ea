"""What a node's storages other than ZFS hold: the real shell text on folders of ours, native commands as shims."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.facts import volumes
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.sources import Answer, Answers
from pvefleet.facts.volumes import StorageVolumes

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
printf '  vm-100-disk-0\\n  snap_vm-100-disk-0_before\\n'
""",
    "rbd": """\
echo "$*" >>"$LOG"
printf 'NAME                  SIZE    PARENT  FMT  PROT  LOCK\\n'
printf 'vm-100-disk-0         32 GiB            2        excl\\n'
printf 'vm-100-disk-0@before  32 GiB            2  yes       \\n'
""",
}


class Machine:
    """A node whose /etc/pve and storages stand below a folder of ours."""

    def __init__(self, root: Path) -> None:
        self.root = root
        for folder in ("pve", "bin"):
            (root / folder).mkdir()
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
        done = subprocess.run(["/bin/sh", "-c", text], capture_output=True, env=environment, check=False)
        return volumes.parse_volumes(Answers({"volumes": Answer(done.returncode, done.stdout, done.stderr)}, 0.0, 0.0))

    def said(self) -> str:
        return (self.root / "log").read_text().replace(f"{self.root}/", "@")


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


def test_qcow2_files_are_asked_for_the_snapshots_inside_and_others_are_not(machine: Machine) -> None:
    machine.file("my disks/images/100/vm-100-disk-0.qcow2", "one two")
    machine.file("my disks/images/100/vm-100-disk-1.raw")

    seen = machine.read("dir: local\n\tpath @my disks\n\tcontent images,iso\n\n")

    assert seen.value is not None, seen.problem
    (held,) = seen.value
    assert (held.storage, held.type, held.complete) == ("local", "dir", True)
    assert sorted(held.names) == ["100/vm-100-disk-0.qcow2", "100/vm-100-disk-1.raw"]
    assert held.internal_snapshots == (("100/vm-100-disk-0.qcow2", "one"), ("100/vm-100-disk-0.qcow2", "two"))
    assert machine.said() == "snapshot -U -l @my disks/images/100/vm-100-disk-0.qcow2\n"


def test_the_storage_local_is_there_whatever_the_configuration_says(machine: Machine) -> None:
    machine.file("vz/images/100/vm-100-disk-0.raw")
    found = (StorageVolumes("local", "dir", True, ("100/vm-100-disk-0.raw",), ()),)

    assert machine.read("").value == found
    assert machine.read("lvm: theirs\n\tvgname x\n\tnodes pve02\n\n").value == found
    assert machine.read("dir: local\n\tpath @vz\n\n").value == found
    (machine.root / "pve/storage.cfg").unlink()
    assert machine.read(None).value == found


def test_a_chain_of_files_tells_its_snapshots_by_their_names(machine: Machine) -> None:
    machine.file("nas/images/100/snap-before-vm-100-disk-0.qcow2", "one")

    seen = machine.read("nfs: nas\n\tpath @nas\n\tsnapshot-as-volume-chain 1\n\n")

    assert seen.value == (StorageVolumes("nas", "nfs", True, ("100/snap-before-vm-100-disk-0.qcow2",), ()),)


def test_volume_groups_and_ceph_are_asked_as_proxmox_does(machine: Machine) -> None:
    machine.file("pve/priv/ceph/far.keyring")
    config = (
        "lvmthin: thin\n\tthinpool data\n\tvgname pve\n\n"
        "rbd: far\n\tpool guests\n\tmonhost 192.0.2.1 192.0.2.2\n\tusername me\n\tnamespace ours\n\n"
    )

    seen = machine.read(config)

    assert seen.value == (
        StorageVolumes("thin", "lvmthin", True, ("vm-100-disk-0", "snap_vm-100-disk-0_before"), ()),
        StorageVolumes("far", "rbd", True, ("vm-100-disk-0", "vm-100-disk-0@before"), ()),
    )
    assert machine.said().splitlines() == [
        "--noheadings -o lv_name -S pool_lv=data pve",
        "-p guests -c @pve/ceph.conf --namespace ours -m 192.0.2.1,192.0.2.2 -n client.me --keyring"
        " @pve/priv/ceph/far.keyring ls -l",
    ]


def test_what_has_no_disks_or_is_not_here_is_not_asked(machine: Machine) -> None:
    config = (
        "zfspool: local-zfs\n\tpool rpool/data\n\npbs: backups\n\tserver x\n\n"
        "dir: media\n\tpath @none\n\tcontent iso,backup\n\nlvm: theirs\n\tvgname x\n\tnodes pve02,pve03\n\n"
        "lvm: off\n\tvgname x\n\tdisable\n\n"
    )
    assert machine.read(config).value == ()


def test_what_does_not_answer_or_is_unknown_is_not_whole(machine: Machine) -> None:
    (machine.root / "bin/lvs").write_text("#!/bin/sh\nexit 5\n")

    seen = machine.read("nfs: gone\n\tpath @gone\n\nlvmthin: thin\n\tvgname pve\n\nzfs: san\n\tpool tank\n\n")

    assert seen.value == tuple(
        StorageVolumes(name, type_, False, (), ())
        for name, type_ in (("gone", "nfs"), ("thin", "lvmthin"), ("san", "zfs"))
    )


def test_a_file_that_qemu_cannot_open_leaves_its_storage_unread(machine: Machine) -> None:
    machine.file("disks/images/100/vm-100-disk-0.qcow2")
    (machine.root / "bin/qemu-img").write_text("#!/bin/sh\nexit 1\n")

    seen = machine.read("dir: disks\n\tpath @disks\n\n")

    assert seen.value is not None
    assert [(one.storage, one.complete) for one in seen.value] == [("disks", False)]


@pytest.mark.parametrize("text", ["name\tx\n", "storage\tx\n", "storage\tx\tdir\nwhat\n"])
def test_an_answer_of_another_form_is_not_understood(text: str) -> None:
    seen = volumes.parse_volumes(Answers({"volumes": Answer(0, text.encode(), b"")}, 0.0, 0.0))
    assert seen.problem is not None
    assert seen.problem.kind is ProblemKind.NOT_UNDERSTOOD
