"""Tests for the requirements that each line of a guest's configuration places on a node."""

from __future__ import annotations

from typing import Any

import pytest

from parsers import guest_conf, storage_cfg
from pvefleet.features.guests.needs import Needs, needs_from_config
from pvefleet.features.guests.startup import Startup
from tests.support.in_memory.state.storages import ALL_STORAGES

STORAGE = {storage.id: storage for storage in storage_cfg.read(ALL_STORAGES)}


def needs_of(text: str, kind: str = "qemu") -> Needs:
    return needs_from_config(100, kind, guest_conf.read(text), STORAGE)


@pytest.mark.parametrize(
    ("line", "attribute", "expected"),
    [
        ("memory: 4096", "memory", 4 * 2**30),
        ("memory: current=2048,max=8192", "memory", 2 * 2**30),
        ("name: web", "memory", 512 * 2**20),
        ("sockets: 2\ncores: 4", "cpus", 8),
        ("cpu: host", "cpu_flags", frozenset()),
        (
            "cpu: x86-64-v2-AES,flags=+pcid",
            "cpu_flags",
            {"aes", "cx16", "lahf_lm", "popcnt", "sse4_1", "sse4_2", "ssse3"},
        ),
        ("net0: virtio=BC:24:11:00:00:01,bridge=vmbr1,tag=7\nnet1: e1000,bridge=vmbr2", "bridges", {"vmbr1", "vmbr2"}),
        ("startup: order=3,up=20", "startup", Startup(3, 20)),
        ("startup: 2", "startup", Startup(2)),
        ("startup: up=9", "startup", Startup(None, 9)),
        ("onboot: 1", "onboot", True),
        ("template: 1", "template", True),
        ("lock: backup", "lock", "backup"),
    ],
)
def test_guest_needs_include_memory_cpus_bridges_startup_and_flags_from_the_configuration(
    line: str, attribute: str, expected: Any
) -> None:
    assert getattr(needs_of(line), attribute) == expected


@pytest.mark.parametrize(
    ("model", "required", "not_required"),
    [
        ("Haswell", {"avx2", "rtm"}, {"avx512f", "sse4a"}),
        ("Haswell-noTSX-IBRS", {"avx2"}, {"rtm"}),
        ("Haswell-IBRS", {"avx2", "rtm"}, set()),
        ("Skylake-Server-v4", {"avx512f"}, {"rtm", "avx512_vnni"}),
        ("EPYC", {"sse4a", "sha_ni"}, {"avx512f", "rtm"}),
        ("EPYC-Rome-v2", {"sse4a"}, {"pcid"}),
        ("cputype=EPYC-Milan,flags=+pcid", {"pcid"}, set()),
    ],
)
def test_a_vendor_cpu_model_requires_the_cpu_flags_of_its_generation(
    model: str, required: set[str], not_required: set[str]
) -> None:
    flags = needs_of(f"cpu: {model}").cpu_flags

    assert required <= flags
    assert not flags & not_required


@pytest.mark.parametrize("model", ["host", "kvm64", "qemu64", "custom-ours", "x86-64-v9"])
def test_a_host_generic_or_unknown_cpu_model_requires_no_cpu_flags(model: str) -> None:
    assert needs_of(f"cpu: {model}").cpu_flags == frozenset()


@pytest.mark.parametrize(
    ("line", "disks"),
    [
        ("scsi0: local-zfs:vm-100-disk-0,size=4G", ("scsi0", "vm-100-disk-0")),
        ("scsi0: local-zfs:base-9-disk-0/vm-100-disk-0,size=4G", ("scsi0", "vm-100-disk-0")),
        ("efidisk0: local-zfs:vm-100-disk-1,size=1M", ("efidisk0", "vm-100-disk-1")),
        ("tpmstate0: local-zfs:vm-100-disk-2,size=4M", ("tpmstate0", "vm-100-disk-2")),
        ("unused0: local-zfs:vm-100-disk-3", None),
        ("ide2: local-zfs:vm-100-cloudinit,media=cdrom", None),
        ("[PENDING]\nscsi1: local-zfs:vm-100-disk-4,size=4G", ("scsi1", "vm-100-disk-4")),
        ("scsi1: local-zfs:vm-100-disk-4,size=4G\n[PENDING]\ndelete: scsi1", None),
        ("name: x\n[old]\nscsi7: local-zfs:vm-100-disk-7\nsnaptime: 1", None),
    ],
)
def test_a_guest_needs_replicas_only_of_the_local_zfs_disks_of_its_next_start(
    line: str, disks: tuple[str, str] | None
) -> None:
    found = [(disk.key, disk.dataset) for disk in needs_of(line).disks]
    assert (found, needs_of(line).node_bound) == ([(disks[0], f"rpool/data/{disks[1]}")] if disks else [], ())


@pytest.mark.parametrize(
    ("line", "storages"),
    [
        ("scsi0: nas:100/vm-100-disk-0.qcow2,size=4G", {"nas"}),
        ("ide2: local-zfs:vm-100-cloudinit,media=cdrom", {"local-zfs"}),
        ("ide2: nas:iso/debian.iso,media=cdrom", set()),
        ("ide2: none,media=cdrom", set()),
    ],
)
def test_a_guest_needs_the_storages_of_shared_and_cloud_init_disks_but_not_of_iso_images(
    line: str, storages: set[str]
) -> None:
    assert needs_of(line).storages == storages


@pytest.mark.parametrize(
    ("line", "media"),
    [
        ("ide2: nas:iso/debian.iso,media=cdrom,size=631M", (("ide2", "nas:iso/debian.iso"),)),
        ("ide2: local-zfs:vm-100-cloudinit,media=cdrom", ()),
        ("ide2: none,media=cdrom", ()),
        ("ide2: nas:iso/debian.iso,media=cdrom\n[PENDING]\nide2: none,media=cdrom", ()),
    ],
)
def test_only_an_iso_image_that_stays_inserted_counts_as_removable_media(
    line: str, media: tuple[tuple[str, str], ...]
) -> None:
    assert needs_of(line).media == media


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("scsi1: local-lvm:vm-100-disk-0,size=4G", "disk scsi1 is on local storage local-lvm, not on ZFS"),
        ("scsi1: local-zfs:vm-100-disk-1,replicate=0", "disk scsi1 is excluded from replication (replicate=0)"),
        ("scsi1: /dev/disk/by-id/ata-x", "scsi1 uses the host path /dev/disk/by-id/ata-x"),
        ("mp0: /srv/shop,mp=/srv", "mp0 uses the host path /srv/shop"),
        ("mp0: /srv/shop,mp=/srv,shared=1", ""),
    ],
)
def test_unreplicable_disks_and_unshared_host_paths_bind_a_guest_to_its_node(line: str, why: str) -> None:
    assert needs_of(line, "lxc" if line.startswith("mp") else "qemu").node_bound == ((why,) if why else ())


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("hostpci0: 0000:01:00.0,pcie=1", True),
        ("usb0: host=1234:5678", True),
        ("usb1: spice", False),
        ("serial0: socket", False),
        ("serial1: /dev/ttyS0", True),
        ("usb1: SPICE,usb3=1", False),
        ("dev0: /dev/ttyUSB0", True),
        ("dev0: /dev/net/tun", False),
        ("dev1: mode=0666,path=/dev/fuse", False),
        ("dev0: /dev/dri/renderD128,gid=104", True),
        ("vmstate: local-zfs:vm-100-state-suspend", True),
    ],
)
def test_host_devices_and_a_saved_vm_state_prevent_a_start_on_another_node(line: str, expected: bool) -> None:
    assert bool(needs_of(line).devices) is expected


@pytest.mark.parametrize(
    ("line", "kind", "name"),
    [
        ("hostpci0: mapping=gpu,pcie=1", "pci", "gpu"),
        ("usb0: usb3=1,mapping=key", "usb", "key"),
        ("virtiofs0: share,cache=auto", "directory", "share"),
        ("virtiofs0: dirid=share", "directory", "share"),
    ],
)
def test_mapped_devices_are_recorded_as_resource_mappings_and_not_as_host_devices(
    line: str, kind: str, name: str
) -> None:
    assert needs_of(line).devices == ()
    assert [(mapping.key, mapping.kind, mapping.name) for mapping in needs_of(line).mapped] == [
        (line.partition(":")[0], kind, name)
    ]
