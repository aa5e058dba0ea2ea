"""Tests for the source that lists the volumes of non-ZFS storages, with the captured output of the real programs."""

from __future__ import annotations

import os
import shlex
import subprocess
import tempfile
from pathlib import Path

import pytest

from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.probes import MARKER_PREFIX
from pvefleet.facts.replay.older_outputs import current_form
from pvefleet.facts.sources import Answer, Answers
from pvefleet.facts.storage import volumes
from pvefleet.facts.storage.volumes import StorageVolumes
from tests.support.storage_captures import storage_capture


class FakeNode:
    """A node whose /etc/pve and storages are in a temporary directory."""

    def __init__(self, root: Path) -> None:
        self.root = root
        for directory in ("pve", "bin"):
            (root / directory).mkdir()
        (root / "pve/local").symlink_to("nodes/pve01")
        self.file("log")

    def replay(self, program: str, *cases: str) -> None:
        """Install a *program* that logs its arguments, and answers the command lines of these captures."""
        script = '#!/bin/sh\necho "$*" >>"$LOG"\ncase "$*" in\n'
        for capture in (storage_capture(program, case) for case in cases):
            arguments, out, err = map(shlex.quote, (self._local(" ".join(capture.argv[1:])), capture.out, capture.err))
            script += f"{arguments}) printf %s {out}; printf %s {err} >&2; exit {capture.code} ;;\n"
        self.file(f"bin/{program}", f"{script}esac\nexit 99\n")
        (self.root / "bin" / program).chmod(0o755)

    def _local(self, text: str) -> str:
        return text.replace("/etc/pve", f"{self.root}/pve").replace("/var/lib/vz", f"{self.root}/vz")

    def file(self, path: str, text: str = "") -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def read(self, config: str | None) -> Seen[tuple[StorageVolumes, ...]]:
        if config is not None:
            self.file("pve/storage.cfg", config.replace("@", f"{self.root}/"))
        answers = tempfile.mkdtemp(dir=self.root)
        shell = self._local(volumes.SOURCES[0].shell).replace(MARKER_PREFIX, f"{self.root}/marker.")
        text = f"_answers={answers}/\n{shell}"
        environment = {"PATH": f"{self.root}/bin:/usr/bin:/bin", "LOG": f"{self.root}/log"}
        result = subprocess.run(["/bin/sh", "-c", text], capture_output=True, env=environment, check=False)
        return volumes.parse_volumes(
            Answers({"volumes": Answer(result.returncode, result.stdout, result.stderr)}, 0.0, 0.0)
        )

    def read_one(self, config: str) -> StorageVolumes:
        (listing,) = self.read(config).value or ()
        return listing

    def command_log(self) -> str:
        return (self.root / "log").read_text().replace(f"{self.root}/", "@")


@pytest.fixture
def node(tmp_path: Path) -> FakeNode:
    return FakeNode(tmp_path)


def test_volumes_source_queries_internal_snapshots_only_for_qcow2_files(node: FakeNode) -> None:
    files = ["100/vm-100-disk-0.qcow2", "100/vm-100-disk-1.qcow2", "100/vm-100-disk-4.qcow2", "100/vm-100-disk-5.raw"]
    for file in files:
        node.file(f"vz/images/{file}")
    node.replay("qemu-img", "snapshots", "no-snapshots", "missing-base")

    listing = node.read_one("dir: local\n\tpath @vz\n\tcontent images,iso\n\n")

    assert (listing.storage, listing.type, listing.complete, sorted(listing.names)) == ("local", "dir", True, files)
    names = ("one", "before-the-upgrade-to-release-9-of-2027", "one more")
    assert listing.internal_snapshots == tuple((files[0], name) for name in names)


def test_volumes_source_follows_a_linked_guest_directory_in_a_path_with_spaces(node: FakeNode) -> None:
    node.file("elsewhere/vm-100-disk-0.raw")
    (node.root / "my disks/images").mkdir(parents=True)
    (node.root / "my disks/images/100").symlink_to(node.root / "elsewhere")

    assert node.read_one("dir: disks\n\tpath @my disks\n").names == ("100/vm-100-disk-0.raw",)


@pytest.mark.parametrize(("directories", "complete"), [("iso=media,images=disks", False), ("iso=images", True)])
def test_storage_whose_images_are_in_another_directory_is_unread(
    node: FakeNode, directories: str, complete: bool
) -> None:
    (node.root / "srv/images").mkdir(parents=True)

    assert node.read_one(f"dir: srv\n\tpath @srv\n\tcontent-dirs {directories}\n").complete is complete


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


@pytest.fixture
def ceph_node(node: FakeNode) -> FakeNode:
    for name in ("ceph.conf", *(f"priv/ceph/{storage}.keyring" for storage in ("ceph", "tenant", "far"))):
        node.file(f"pve/{name}")
    for storage in ("tenant", "far"):
        node.file(f"pve/priv/ceph/{storage}.conf")
    return node


def test_volumes_source_reads_the_snapshots_and_image_ids_of_rbd(ceph_node: FakeNode) -> None:
    ceph_node.replay("rbd", "images")

    listing = ceph_node.read_one("rbd: ceph\n\tpool vm\n")

    snapshots = (f"vm-200-disk-0@{name}" for name in ("one", "before-upgrade", "ram", "left", "one more", "cloned"))
    assert listing.names == ("vm-200-disk-0", *snapshots, "vm-200-state-ram", "vm-201-disk-0")
    assert (listing.complete, listing.protected) == (True, ("vm-200-disk-0@cloned",))
    assert listing.image_ids[0] == ("vm-200-disk-0", "8588ebdf0022")


RBD_CASES = {
    "namespace": ("tenant\n\tpool vm\n\tnamespace tenant", True, 5),
    "external": ("far\n\tpool vm\n\tnamespace tenant\n\tmonhost 10.77.0.1 10.77.0.2", True, 5),
    "empty": ("tenant\n\tpool vm\n\tnamespace empty", True, 0),
    "deleted-image": ("tenant\n\tpool vm\n\tnamespace damaged", True, 1),
    "unreadable-image": ("tenant\n\tpool vm\n\tnamespace damaged", False, 0),
    "missing-namespace": ("tenant\n\tpool vm\n\tnamespace gone", False, 0),
    "missing-pool": ("ceph\n\tpool gone", False, 0),
    "wrong-user": ("ceph\n\tpool vm\n\tusername nobody", False, 0),
}
"""By capture: the storage's section, whether the listing is complete, and the number of names."""


@pytest.mark.parametrize("case", RBD_CASES)
def test_rbd_listing_is_complete_only_if_every_existing_image_was_read(ceph_node: FakeNode, case: str) -> None:
    section, complete, count = RBD_CASES[case]
    ceph_node.replay("rbd", case)

    listing = ceph_node.read_one(f"rbd: {section}\n")

    assert (listing.complete, len(listing.names)) == (complete, count)
    options = [option.replace(f"{ceph_node.root}/", "/etc/") for option in listing.options]
    assert ["rbd", *options, "ls", "-l", "--format", "json"] == storage_capture("rbd", case).argv


def test_external_ceph_without_a_keyring_is_read_without_authentication_or_the_local_configuration(
    ceph_node: FakeNode,
) -> None:
    ceph_node.replay("rbd")

    ceph_node.read("rbd: open\n\tpool guests\n\tmonhost 192.0.2.1\n\n")

    assert ceph_node.command_log() == "-p guests -m 192.0.2.1 --auth_supported none ls -l --format json\n"


THIN_SNAPSHOTS = ("snap_vm-100-disk-0_one", "snap_vm-101-disk-0_before-upgrade", "snap_vm-101-disk-0_one")
THICK_VOLUMES = ("snap_vm-100-disk-0_before-upgrade.qcow2", "vm-100-disk-0.qcow2", "vm-1001-disk-1")


@pytest.mark.parametrize(
    ("section", "complete", "names"),
    [
        ("lvmthin: a\n\tvgname pve\n\tthinpool data", True, (*THIN_SNAPSHOTS, "vm-100-disk-0", "vm-101-disk-0")),
        ("lvmthin: a\n\tvgname pve\n\tthinpool emptypool", True, ()),
        ("lvmthin: a\n\tvgname pve\n\tthinpool gone", False, ()),
        ("lvm: a\n\tvgname pve", True, ("data", "emptypool", "root")),
        ("lvm: a\n\tvgname san", True, THICK_VOLUMES),
        ("lvm: a\n\tvgname empty", True, ()),
        ("lvm: a\n\tvgname gone", False, ()),
    ],
    ids=["thin", "empty pool", "missing pool", "thick beside thin", "thick", "empty group", "missing group"],
)
def test_volumes_source_lists_only_the_logical_volumes_of_the_storage(
    node: FakeNode, section: str, complete: bool, names: tuple[str, ...]
) -> None:
    node.replay("lvs", "pools-thin", "pools-thick", "pools-empty", "pools-missing-group")

    listing = node.read_one(f"{section}\n")

    assert (listing.complete, listing.names) == (complete, names)
    assert node.command_log().startswith("--reportformat json")


def test_storages_are_listed_in_parallel_so_that_one_that_hangs_does_not_delay_the_others(node: FakeNode) -> None:
    """The first storage stays blocked until the second has been listed."""
    os.mkfifo(node.root / "release")
    node.file("bin/find", f"#!/bin/sh\nread -r _ <{node.root}/release\necho 100/vm-100-disk-0.raw\n")
    node.file("bin/rbd", f"#!/bin/sh\necho >{node.root}/release\necho []\n")
    for program in ("find", "rbd"):
        (node.root / "bin" / program).chmod(0o755)

    listings = node.read("nfs: nas\n\tpath @unreachable\n\nrbd: ceph\n").value or ()

    assert [(listing.storage, listing.complete) for listing in listings] == [("nas", True), ("ceph", True)]


def test_a_listing_that_was_killed_within_a_row_leaves_only_its_own_storage_unread() -> None:
    text = "storage\ta\trbd\nstorage\tb\trbd\nstorage\tc\tnfs\n\n@probe 0 script\n"
    text += 'rbd\t[{"ima\n@probe 137 storage-a\nrbd\t[]\nwhole\n\n@probe 0 storage-b\n\n@probe 124 storage-c\n'

    listings = volumes.parse_volumes(Answers({"volumes": Answer(0, text.encode(), b"")}, 0.0, 0.0)).value or ()

    assert [(listing.storage, listing.complete) for listing in listings] == [("a", False), ("b", True), ("c", False)]


def test_older_recordings_with_padded_names_and_snapshot_rows_are_still_read() -> None:
    text = "storage\ta\tlvmthin\nname\tvm-1-disk-0  \nwhole\nstorage\tb\tdir\ninside\t1/vm-1-disk-0.qcow2\tone\nwhole\n"

    output = current_form("volumes", text.encode())

    assert volumes.parse_volumes(Answers({"volumes": Answer(0, output, b"")}, 0.0, 0.0)).value == (
        StorageVolumes("a", "lvmthin", True, ("vm-1-disk-0",), ()),
        StorageVolumes("b", "dir", True, (), (("1/vm-1-disk-0.qcow2", "one"),)),
    )


def test_volumes_source_lists_only_enabled_local_non_zfs_storages_that_hold_guest_disks(node: FakeNode) -> None:
    config = (
        "zfspool: local-zfs\n\tpool rpool/data\n\npbs: backups\n\tserver x\n\n"
        "dir: media\n\tpath @none\n\tcontent iso,backup\n\nlvm: theirs\n\tvgname x\n\tnodes pve02,pve03\n\n"
        "lvm: off\n\tvgname x\n\tdisable\n\n"
    )
    assert node.read(config).value == ()


def test_volume_list_of_a_failing_or_unsupported_storage_is_marked_incomplete(node: FakeNode) -> None:
    parsed = node.read("nfs: gone\n\tpath @gone\n\ns3-fuse: bucket\n\tdisable 0\n\nzfs: san\n\tpool tank\n\n")

    assert parsed.value == tuple(
        StorageVolumes(name, type_, False, (), ())
        for name, type_ in (("gone", "nfs"), ("bucket", "s3-fuse"), ("san", "zfs"))
    )


def test_volume_list_is_marked_incomplete_if_qemu_img_cannot_open_a_file(node: FakeNode) -> None:
    node.file("vz/images/100/vm-100-disk-2.qcow2")
    node.replay("qemu-img", "missing-file")

    assert node.read_one("dir: local\n\tpath @vz\n\n").complete is False


@pytest.mark.parametrize(
    "text",
    [
        "storage\tx\tdir\n",
        "name\tx\n\n@probe 0 script\n",
        "storage\tx\n\n@probe 0 script\n",
        *(f"storage\tx\tdir\n{row}\n\n@probe 0 script\n" for row in ("what", "rbd\t[{", "rbd\t[1]", "lvs\t\t{}")),
    ],
)
def test_unexpected_output_of_the_volumes_source_is_reported_as_unparsable(text: str) -> None:
    parsed = volumes.parse_volumes(Answers({"volumes": Answer(0, text.encode(), b"")}, 0.0, 0.0))
    assert parsed.problem is not None
    assert parsed.problem.kind is ProblemKind.NOT_UNDERSTOOD


@pytest.mark.parametrize(("group", "free"), [("san", 306012225536), ("empty", 1069547520), ("gone", None)])
def test_volumes_source_reads_the_free_space_only_of_lvm_with_saferemove(
    node: FakeNode, group: str, free: int | None
) -> None:
    node.replay("vgs", "thick", "empty", "missing-group")

    parsed = node.read(f"lvm: wiped\n\tvgname {group}\n\tsaferemove 1\n\nlvm: other\n\tvgname san\n\tsaferemove 0\n")

    assert [storage.free_bytes for storage in parsed.value or ()] == [free, None]
