"""The programs and scripts of the boot check, on real FAT images and on files below a temporary root."""

from __future__ import annotations

import json
import lzma
import os
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.sources import Answers
from pvefleet.features.diagnosis.sources import files_program as boot_files_program
from pvefleet.features.diagnosis.sources import nics_program as boot_nics_program
from pvefleet.features.diagnosis.sources.boot_files import BOOT_FILES, BootMenu
from pvefleet.features.diagnosis.sources.boot_system import FSTAB
from tests.support.boot_answers import FIXTURES, NEW_KERNEL, NODE, OLD_KERNEL, source_outputs
from tests.support.fake_host import FakeHost
from tests.support.in_memory.world import World
from tests.support.local_sources import run_sources

UUID = "1A2B-3C4D"


def write(root: Path, path: str, text: str = "") -> None:
    (root / path).parent.mkdir(parents=True, exist_ok=True)
    (root / path).write_text(text)


def content(name: str, lines: int = 300) -> str:
    return "".join(f"{name} {number}\n" for number in range(lines))


def install_esp(root: Path, loader: str) -> Path:
    for name in (f"{file}-{kernel}" for kernel in (OLD_KERNEL, NEW_KERNEL) for file in ("vmlinuz", "initrd.img")):
        write(root, f"boot/{name}", content(name))
    write(root, "etc/kernel/proxmox-boot-uuids", f"{UUID}\n")
    write(root, "sys/firmware/efi/systab" if loader == "systemd-boot" else "sys/firmware/acpi")
    write(root, f"dev/disk/by-uuid/{UUID}")
    device = root / "dev/disk/by-uuid" / UUID
    device.write_bytes(lzma.decompress((FIXTURES / f"esp-{loader}.img.xz").read_bytes()))
    return device


def menu_of(root: Path) -> BootMenu:
    world = World()
    source_outputs(boot_files=json.dumps(boot_files_program.collect(root)))(world)
    files = world.facts(BOOT_FILES).nodes[1][BOOT_FILES].value
    assert files is not None, NODE
    return files.menus[0]


@pytest.mark.parametrize(("loader", "free"), [("systemd-boot", 34_225_664), ("grub", 4_207_104)])
def test_an_esp_is_read_without_mounting_it(tmp_path: Path, loader: str, free: int) -> None:
    install_esp(tmp_path, loader)

    menu = menu_of(tmp_path)

    assert (menu.error, menu.default, menu.entries, menu.free) == (
        "",
        NEW_KERNEL,
        {NEW_KERNEL: True, OLD_KERNEL: True},
        free,
    )
    assert menu.images == {file.name: file.stat().st_size for file in (tmp_path / "boot").iterdir()}
    assert "secret" not in json.dumps(boot_files_program.collect(tmp_path))


def test_boot_check_distinguishes_a_truncated_initrd_on_the_esp_from_an_older_one(tmp_path: Path) -> None:
    install_esp(tmp_path, "grub")
    write(tmp_path, f"boot/initrd.img-{NEW_KERNEL}", content(f"initrd.img-{NEW_KERNEL}", 400))
    write(tmp_path, f"boot/initrd.img-{OLD_KERNEL}", content("a rebuilt initrd with other content", 400))

    assert menu_of(tmp_path).truncated == (f"initrd.img-{NEW_KERNEL}",)


@pytest.mark.parametrize("length", [0, 512, 40_000])
def test_a_damaged_esp_is_reported_as_unread(tmp_path: Path, length: int) -> None:
    os.truncate(install_esp(tmp_path, "grub"), length)

    assert menu_of(tmp_path).error


def test_boot_check_reports_a_configured_esp_whose_partition_is_missing(tmp_path: Path) -> None:
    install_esp(tmp_path, "grub").unlink()

    assert menu_of(tmp_path).error == "no partition has this UUID"


def test_boot_check_reads_the_pinned_names_and_drivers_of_a_nic(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The output of udev 252 for a NIC in a PCI slot.
    names = "ID_NET_NAME_MAC=enxaabbccddee01\nID_NET_NAME_PATH=enp3s0np0\nID_NET_NAME_SLOT=ens2np0"
    write(tmp_path, "bin/udevadm", f'#!/bin/sh\n[ "$NET_NAMING_SCHEME" = v252 ] && echo "{names}"\n')
    (tmp_path / "bin/udevadm").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    files = {
        "etc/kernel/cmdline": "root=ZFS=rpool/ROOT/pve-1 net.naming-scheme=v252",
        "etc/default/grub": '#GRUB_CMDLINE_LINUX="net.ifnames=0"',
        "sys/class/net/vmbr0/address": "aa:bb:cc:dd:ee:02",
        "sys/class/net/enp3s0/address": "aa:bb:cc:dd:ee:02",
        "sys/class/net/enp3s0/bonding_slave/perm_hwaddr": "aa:bb:cc:dd:ee:01",
        "sys/class/net/enp3s0/device/modalias": "pci:v000010ECd00008168sv00001043sd00008677bc02sc00i00",
        "sys/class/net/enp3s0/device/driver/module/taint": "OE",
        "etc/modprobe.d/r8168.conf": "blacklist r8169",
        f"lib/modules/{OLD_KERNEL}/modules.alias": "alias pci:v000010ECd00008168sv*sd*bc*sc*i* r8168",
        f"lib/modules/{NEW_KERNEL}/modules.alias": "alias pci:v000010ECd00008168sv*sd*bc*sc*i* r8169",
        "usr/local/lib/systemd/network/50-pmx-nic0.link": (
            "[Match]\nMACAddress=AA:BB:CC:DD:EE:01\nType=ether\n\n[Link]\nName=nic0\n"
        ),
        "usr/lib/systemd/network/99-default.link": "[Match]\nOriginalName=*\n\n[Link]\nNamePolicy=keep kernel\n",
    }
    for path, text in files.items():
        write(tmp_path, path, text)

    found = boot_nics_program.collect(tmp_path)

    mac, udev_names = "aa:bb:cc:dd:ee:01", ["ens2np0", "enp3s0np0"]
    assert found["nics"] == [
        {"name": "enp3s0", "mac": mac, "udev_names": udev_names, "kernels_without_driver": [NEW_KERNEL]}
    ]
    assert (found["pins"], found["kernel_names_next"]) == ([{"name": "nic0", "macs": [mac]}], False)


def test_fstab_is_read_despite_short_lines_and_without_passwords(tmp_path: Path) -> None:
    lines = ("# comment", "", "garbage", "/dev/null /a ext4", "//nas/x /b cifs password=secret,nofail 0 0", "UUID=0 /c")
    write(tmp_path, "fstab", "\n".join(lines))
    (source,) = FSTAB.sources
    shell = source.shell.replace("/etc/fstab", f"{tmp_path}/fstab").replace("/dev/disk", str(tmp_path))
    output: Any = run_sources(replace(source, shell=shell))

    entries = FSTAB.parse(output).value or ()

    assert [(entry.target, entry.device_exists) for entry in entries] == [("/a", True), ("/b", None), ("/c", False)]
    assert entries[1].options == ("defaults", "nofail")
    assert b"secret" not in output.by_name[source.name].stdout


def read_fstab(host: FakeHost, *lines: str) -> Answers:
    (source,) = FSTAB.sources
    fstab = host.write("fstab", "\n".join(lines))
    shell = source.shell.replace("/etc/fstab", str(fstab)).replace("/run/lock", str(host.root))
    return host.run(replace(source, shell=shell))


def test_missing_datasets_and_images_in_fstab_are_found(tmp_path: Path) -> None:
    host = FakeHost(tmp_path)
    host.program("zfs", """[ "$6" = tank/here ] || { echo "cannot open '$6': dataset does not exist" >&2; exit 1; }""")
    host.write("a b.img", "")
    missing = ("tank/gone /a zfs defaults", "/gone.img /b auto ro,loop", "/gone.img2 /c ext4 defaults")
    others = (
        "tank/here /d zfs defaults",
        "tank/optional /e zfs nofail",
        rf"/proc/self/root{tmp_path}/a\040b.img /f ext4 loop",
        "/created-by-systemd /g ext4 bind",
        "/mnt/disk* /h fuse.mergerfs defaults",
    )

    entries = FSTAB.parse(read_fstab(host, *missing, *others)).value or ()

    assert [entry.device_exists for entry in entries] == [False] * len(missing) + [None] * len(others)


def test_a_dataset_that_cannot_be_looked_up_makes_fstab_unknown(tmp_path: Path) -> None:
    host = FakeHost(tmp_path)
    host.program("zfs", "echo 'The ZFS modules are not loaded.' >&2; exit 1")

    assert FSTAB.parse(read_fstab(host, "tank/data /a zfs defaults")).kind is ProblemKind.FAILED


@pytest.mark.parametrize(("running", "expected"), [("BOOT_IMAGE=/vmlinuz", True), (r"initrd=\EFI\initrd.img", False)])
def test_boot_check_reads_only_the_kernel_command_line_of_the_boot_loader_in_use(
    tmp_path: Path, running: str, expected: bool
) -> None:
    write(tmp_path, "proc/cmdline", running)
    write(tmp_path, "etc/default/grub", 'GRUB_CMDLINE_LINUX="net.ifnames=0"')
    write(tmp_path, "etc/kernel/cmdline", "root=ZFS=rpool/ROOT/pve-1")

    assert boot_nics_program.collect(tmp_path)["kernel_names_next"] is expected


@pytest.mark.parametrize(
    ("fallback", "is_updated", "expected"),
    [
        ({"BOOTX64.EFI": "grub_old"}, "false", True),
        ({"BOOTx64.efi": "shim", "grubx64.efi": "grub_old"}, "false", True),
        ({"BOOTx64.efi": "shim", "grubx64.efi": "grub_new"}, "false", False),
        ({"BOOTX64.EFI": "grub_old"}, "true", False),
        ({"BOOTX64.EFI": "another boot loader"}, "false", False),
        ({}, "false", False),
    ],
)
def test_a_removable_grub_is_stale_if_it_differs_and_is_not_updated(
    tmp_path: Path, fallback: dict[str, str], is_updated: str, expected: bool
) -> None:
    question = "grub2/force_efi_extra_removable"
    debconf = f"Name: {question}\nTemplate: {question}\nValue: {is_updated}\n\nName: grub2/update_nvram\nValue: true\n"
    write(tmp_path, "var/cache/debconf/config.dat", debconf)
    write(tmp_path, "boot/efi/EFI/proxmox/grubx64.efi", "grub_new")
    for name, text in fallback.items():
        write(tmp_path, f"boot/efi/EFI/BOOT/{name}", text)

    assert boot_files_program.has_stale_fallback(tmp_path) is expected
