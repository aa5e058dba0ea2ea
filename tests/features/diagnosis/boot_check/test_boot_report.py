"""``node.check-boot`` separates certain failures from risks, and never promises a boot."""

from __future__ import annotations

import json

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.features.diagnosis.boot_check.report import SECTIONS, boot_check_report
from tests.support import boot_answers as boot
from tests.support.boot_answers import (
    BRIDGE,
    NEW_KERNEL,
    NODE,
    OLD_KERNEL,
    Cause,
    boot_files,
    boot_menu,
    grub_config,
    kernel_images,
    network_cause,
    nic,
    source_outputs,
)
from tests.support.in_memory.world import World
from tests.support.report_output import present

GOOD = boot_menu("AAAA-0001", grub_config(NEW_KERNEL, OLD_KERNEL), kernel_images(OLD_KERNEL, NEW_KERNEL), free=2**29)
TRUNCATED = GOOD | {"name": "AAAA-0002", "truncated": [f"initrd.img-{NEW_KERNEL}"]}
PINNED_MENU = grub_config(NEW_KERNEL, OLD_KERNEL, default=f"gnulinux-advanced-1a>gnulinux-{OLD_KERNEL}-advanced-1a")
BOND = "auto bond0\niface bond0 inet manual\nbond-slaves eno1 eno2\n"
ENO1 = nic("eno1", "eno1", "enp3s0")
DHCP = "iface eno2 inet dhcp\niface vmbr0 inet6 auto\n"
SDN = "#in /etc/network/interfaces.d/sdn\nauto vmbr0v10\niface vmbr0v10\nbridge_ports eno1.10\n"
PIN = [{"name": "nic0", "macs": ["mac-eno1"]}]


def esps(*menus: dict[str, object], **changes: object) -> Cause:
    return source_outputs(boot_files=boot_files(*menus, **changes))


def fstab(line: str, more: str = "") -> Cause:
    return source_outputs(boot_fstab=f"entry {line} 0 0\n{more}")


CASES: dict[str, tuple[Cause, list[str]]] = {
    "two good ESPs": (esps(GOOD, GOOD), []),
    "one of two ESPs is broken": (esps(GOOD, TRUNCATED), ["BOT-W-0003"]),
    "every ESP is broken": (esps(TRUNCATED, TRUNCATED), ["BOT-E-0002"]),
    "one ESP is broken and one unread": (esps(TRUNCATED, {"name": "B", "error": "I/O error"}), ["BOT-W-0003"] * 2),
    "an ESP has an older initrd": (
        esps(GOOD | {"images": kernel_images(OLD_KERNEL, NEW_KERNEL) | {f"initrd.img-{NEW_KERNEL}": 9}}),
        ["BOT-W-0003"],
    ),
    "an ESP is full": (esps(GOOD | {"free": 2**20}), ["BOT-W-0004"]),
    "the menu entry has no initrd": (
        esps(boot_menu("", [f"linux /boot/vmlinuz-{NEW_KERNEL}"], kernel_images(NEW_KERNEL))),
        ["BOT-E-0002"],
    ),
    "a missing initrd is one finding": (
        esps(boot_menu("", grub_config(NEW_KERNEL), {f"vmlinuz-{NEW_KERNEL}": 1}), images={f"vmlinuz-{NEW_KERNEL}": 1}),
        ["BOT-E-0001"],
    ),
    "the kernel has no modules": (esps(GOOD, modules=[OLD_KERNEL]), ["BOT-E-0001"]),
    "GRUB starts the older, complete kernel": (
        esps(boot_menu("", PINNED_MENU, kernel_images(OLD_KERNEL)), images=kernel_images(OLD_KERNEL)),
        [],
    ),
    "a pin has not reached the ESP": (
        boot.combine_causes(esps(GOOD), source_outputs(next_boot=f"{boot.PENDING_KERNEL}pinned {OLD_KERNEL}\n")),
        ["BOT-W-0003"],
    ),
    "a container has no kernel": (source_outputs(next_boot=f"running {NEW_KERNEL}\n"), []),
    "nofail": (fstab("UUID=0a1b /mnt ext4 defaults,nofail"), []),
    "a label with a space": (fstab(r'LABEL="a\040b" /mnt ext4 defaults', "device /dev/disk/by-label/a\\x20b\n"), []),
    "an NFS share": (fstab("nas:/export /mnt nfs defaults"), []),
    "an unmounted ESP": (fstab("/dev/sda2 /boot/efi vfat defaults", "device /dev/sda2\n"), ["BOT-W-0007"]),
    "a mounted ESP": (fstab("/dev/sda2 /boot/efi vfat defaults", "device /dev/sda2\nmounted /boot/efi\n"), []),
    "a cycle as systemd 258 prints it": (
        source_outputs(
            boot_units="a.service: Found ordering cycle: b.service/start after a.service/start - after b.service\n"
        ),
        ["BOT-W-0009"],
    ),
    "a healthy bridge": (network_cause(BRIDGE.format("eno1"), ENO1), []),
    "a port by its alternative name": (network_cause(BRIDGE.format("enp3s0"), ENO1), []),
    "a bond loses one port": (network_cause(BOND + BRIDGE.format("bond0"), ENO1), ["BOT-W-0011"]),
    "a bridge that is already without its NIC": (
        network_cause(BRIDGE.format("eno1") + "auto vmbr1\niface vmbr1 inet manual\nbridge-ports eno9\n", ENO1),
        ["BOT-W-0011"],
    ),
    "pinning with its pending file": (
        network_cause(BRIDGE.format("eno1"), ENO1, pending=BRIDGE.format("nic0"), pins=PIN),
        ["BOT-W-0011"],
    ),
    "pinning without its pending file": (network_cause(BRIDGE.format("eno1"), ENO1, pins=PIN), ["BOT-E-0010"]),
    "net.ifnames=0 is added": (network_cause(BRIDGE.format("eno1"), ENO1, kernel_names_next=True), ["BOT-E-0010"]),
    "net.ifnames=0 is added with a pending file": (
        network_cause(BRIDGE.format("eno1"), ENO1, pending=BRIDGE.format("eth0"), kernel_names_next=True),
        ["BOT-W-0011"],
    ),
    "net.ifnames=0 stays": (
        network_cause(BRIDGE.format("eth0"), nic("eth0", "eno1"), kernel_names_now=True, kernel_names_next=True),
        [],
    ),
    "an OVS port is renamed": (
        network_cause(
            BRIDGE.format("eno1").replace("bridge-", "ovs_") + "iface eno1\novs_type OVSPort\n", nic("eno1", "eno2")
        ),
        ["BOT-E-0010"],
    ),
    "a missing dataset": (fstab("tank/old /mnt zfs defaults", "missing tank/old\n"), ["BOT-E-0006"]),
    "a stale removable GRUB": (
        esps(GOOD, mounted_esp={"free": 2**29, "has_loader": True, "is_updated": True, "has_stale_fallback": True}),
        ["BOT-W-0003"],
    ),
    "a pin was deleted": (network_cause(BRIDGE.format("nic0"), nic("nic0", "eno1")), ["BOT-E-0010"]),
    "a name of unknown origin": (network_cause(BRIDGE.format("lan"), nic("lan", "eno1")), []),
    "a pending file drops the address": (
        network_cause(BRIDGE.format("eno1"), ENO1, pending=BRIDGE.format("eno1").replace("0.2/", "0.22/")),
        ["BOT-E-0010"],
    ),
    "an address that was set by hand": (
        network_cause(BRIDGE.format("eno1").replace("0.2/", "0.22/"), ENO1),
        ["BOT-W-0011"],
    ),
    "the next kernel has no driver": (
        network_cause(BRIDGE.format("eno1"), nic("eno1", "eno1", without_driver=[NEW_KERNEL])),
        ["BOT-E-0010"],
    ),
    "DHCP elsewhere does not replace a dropped address": (
        network_cause(BRIDGE.format("eno1"), ENO1, pending=BRIDGE.format("eno1").replace("0.2/", "0.22/") + DHCP),
        ["BOT-E-0010"],
    ),
    "an address from DHCP": (network_cause("auto vmbr0\niface vmbr0 inet dhcp\nbridge-ports eno1\n", ENO1), []),
    "allow-hotplug": (network_cause(BRIDGE.format("eno1").replace("auto", "allow-hotplug"), ENO1), []),
    "an address on lo": (network_cause("auto lo\niface lo inet loopback\naddress 10.77.0.2/32\n"), []),
    "SDN follows a pinned name at boot": (
        network_cause(BRIDGE.format("eno1") + SDN, ENO1, pending=BRIDGE.format("nic0") + SDN, pins=PIN),
        ["BOT-W-0011"],
    ),
    "another host name": (
        source_outputs(boot_hostname="name debian\nhosts 10.77.0.2\nresolved 10.77.0.2\n"),
        ["BOT-E-0013"],
    ),
    "a unit loads a key file": (source_outputs(boot_keys="key file tank\nunit\n"), []),
    "nothing loads a key file": (source_outputs(boot_keys="key file tank\n"), ["BOT-W-0017"]),
    "a hook may unlock the root": (
        source_outputs(boot_keys="key prompt rpool\nroot rpool/ROOT\nhook\n"),
        ["BOT-W-0017"],
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_boot_check_reports_only_a_certain_boot_failure_as_critical(name: str) -> None:
    cause, codes = CASES[name]

    assert [finding.code for finding in boot.run_boot_check(World(), cause).findings] == codes


def test_boot_check_of_a_healthy_node_says_that_it_cannot_prove_a_successful_boot(
    capsys: pytest.CaptureFixture[str],
) -> None:
    report = boot.run_boot_check(World(), esps(GOOD))
    present(report)

    text = " ".join(capsys.readouterr().out.split())
    assert report.exit_code is ExitCode.OK
    assert f"{NODE} {NEW_KERNEL} {NEW_KERNEL} no known obstacle" in text
    assert "cannot prove that a node will boot" in text


def test_boot_check_json_has_the_result_of_each_check(capsys: pytest.CaptureFixture[str]) -> None:
    world = World()
    world[NODE].overrides["boot-units"] = (124, "", "")
    present(boot.run_boot_check(world, boot.MISSING_DISK), as_json=True)

    document = json.loads(capsys.readouterr().out)
    (node,) = document["nodes"]
    results = {check["name"]: check["result"] for check in node["checks"]}
    assert (document["exit_code"], node["result"]) == (5, "failure")
    assert [results[name] for name in ("fstab", "units", "boot-loader", "kernel")] == [
        *("failure", "unknown", "not-applicable", "nothing-found")
    ]


def test_boot_check_exit_code_depends_only_on_the_selected_nodes() -> None:
    world = World()
    world.kill("pve03")
    facts = world.facts(*SECTIONS)

    assert boot_check_report(facts, (NODE,)).exit_code is ExitCode.OK
    assert boot_check_report(facts, ("pve03",)).exit_code is ExitCode.NO_NODE_READ
    assert [row.result for row in boot_check_report(facts, ()).nodes] == ["nothing-found", "nothing-found", "unknown"]
