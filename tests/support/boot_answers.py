"""Output of the boot check's sources for a cluster model, and a cause for each finding of that check."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from pvefleet.core.finding import Finding
from pvefleet.features.diagnosis.boot_check.report import SECTIONS, BootCheckReport, boot_check_report
from tests.support.in_memory.world import World

FIXTURES = Path(__file__).parents[1] / "fixtures/boot/captured"
NODE, OLD_KERNEL, NEW_KERNEL = "pve02", "6.8.12-9-pve", "6.14.8-2-pve"
PENDING_KERNEL = f"running {OLD_KERNEL}\ninstalled {OLD_KERNEL}\ninstalled {NEW_KERNEL}\n"
BRIDGE = "auto vmbr0\niface vmbr0 inet static\naddress 10.77.0.2/24\nbridge-ports {}\n"
SECOND_LINK = "auto eth1\niface eth1 inet static\naddress 10.78.0.2/24\n"

Cause = Callable[[World], None]


def source_outputs(**outputs: str) -> Cause:
    """Return a cause that makes the node's sources print *outputs*. An underscore in a name stands for a dash."""

    def apply(world: World) -> None:
        world[NODE].overrides.update({name.replace("_", "-"): (0, text, "") for name, text in outputs.items()})

    return apply


def kernel_images(*kernels: str) -> dict[str, int]:
    return {f"{file}-{kernel}": 2**24 for kernel in kernels for file in ("vmlinuz", "initrd.img")}


def grub_config(*kernels: str, default: str = "0") -> list[str]:
    entries = (line for kernel in kernels for line in (f"linux /vmlinuz-{kernel}", f"initrd /initrd.img-{kernel}"))
    return [f'set default="{default}"', *entries]


def boot_menu(esp: str, lines: Sequence[str], files: dict[str, int], **more: Any) -> dict[str, Any]:
    return {"name": esp, "loader": "grub", "images": files, "menus": {"grub.cfg": lines}, **more}


def boot_files(*menus: dict[str, Any], **changes: Any) -> str:
    return json.dumps(
        {
            "images": kernel_images(OLD_KERNEL, NEW_KERNEL),
            "free": 2**33,
            "modules": [OLD_KERNEL, NEW_KERNEL],
            "menus": menus,
        }
        | changes
    )


def nic(name: str, *udev_names: str, without_driver: Sequence[str] = ()) -> dict[str, Any]:
    return {"name": name, "mac": f"mac-{name}", "udev_names": udev_names, "kernels_without_driver": without_driver}


def network_cause(current: str, *nics: dict[str, Any], pending: str = "", **more: Any) -> Cause:
    """Return a cause that gives the node a configuration and physical NICs. Its second link stays as it is."""
    config = f"#current\n#in /etc/network/interfaces\n{current}{SECOND_LINK}"
    config += f"#pending\n#in /etc/network/interfaces.new\n{pending}{SECOND_LINK}" if pending else ""
    addresses = {"vmbr0": "10.77.0.2", "eth1": "10.78.0.2"} | dict.fromkeys((card["name"] for card in nics), "")
    interfaces = [
        {
            "ifname": name,
            "mtu": 1500,
            "operstate": "UP",
            "addr_info": [{"family": "inet", "local": address, "prefixlen": 24, "scope": "global"}] * bool(address),
        }
        for name, address in addresses.items()
    ]
    names = {"nics": nics, "pins": [], "kernel_names_now": False, "kernel_names_next": False} | more
    return source_outputs(network_config=config, interfaces=json.dumps(interfaces), boot_nics=json.dumps(names))


def combine_causes(*causes: Cause) -> Cause:
    def apply(world: World) -> None:
        for cause in causes:
            cause(world)

    return apply


def run_boot_check(world: World, *causes: Cause) -> BootCheckReport:
    combine_causes(*causes)(world)
    return boot_check_report(world.facts(*SECTIONS), (NODE,))


def boot_findings(world: World) -> Sequence[Finding]:
    return run_boot_check(world).findings


def _guest_on_a_manual_mount(world: World) -> None:
    world.ct(150, NODE, "onboot: 1\nmp0: /srv/data/share,mp=/share\n", status="running")
    source_outputs(manual_mounts="/srv/data\n")(world)


def _guest_without_onboot(world: Any) -> None:
    world.vm(150, NODE, "memory: 128\n", status="running")


NO_INITRD = source_outputs(boot_files=boot_files(images=kernel_images(OLD_KERNEL) | {f"vmlinuz-{NEW_KERNEL}": 2**24}))
MISSING_DISK = source_outputs(boot_fstab="entry UUID=0a1b /mnt/backup ext4 defaults 0 0\n")
CAUSES: dict[str, Cause] = {
    "BOT-E-0001": NO_INITRD,
    "BOT-E-0002": source_outputs(
        boot_files=boot_files(boot_menu("AAAA-0001", grub_config(NEW_KERNEL), kernel_images(OLD_KERNEL)))
    ),
    "BOT-W-0003": source_outputs(
        boot_files=boot_files(boot_menu("AAAA-0001", grub_config(OLD_KERNEL), kernel_images(OLD_KERNEL)))
    ),
    "BOT-W-0004": source_outputs(boot_files=boot_files(free=2**20)),
    "BOT-W-0005": source_outputs(next_boot=PENDING_KERNEL, boot_dkms=(FIXTURES / "dkms-3.0.10-status.txt").read_text()),
    "BOT-E-0006": MISSING_DISK,
    "BOT-W-0007": source_outputs(boot_fstab="entry /dev/pve/swap none swap defaults 0 0\n"),
    "BOT-E-0008": source_outputs(boot_units=(FIXTURES / "systemd-257-mount-cycle.txt").read_text()),
    "BOT-W-0009": source_outputs(boot_units=(FIXTURES / "systemd-257-service-cycle.txt").read_text()),
    "BOT-E-0010": network_cause(BRIDGE.format("eno1"), nic("eno1", "eno1"), pending=BRIDGE.format("eno2")),
    "BOT-W-0011": network_cause(BRIDGE.format("eno1 eno2"), nic("eno1", "eno1")),
    "BOT-I-0012": combine_causes(
        source_outputs(next_boot=PENDING_KERNEL), network_cause(BRIDGE.format("eno1"), nic("eno1", "eno1"))
    ),
    "BOT-E-0013": source_outputs(boot_hostname=f"name {NODE}\nhosts 127.0.1.1 STREAM\nresolved 127.0.1.1 STREAM\n"),
    "BOT-W-0014": source_outputs(boot_hostname=f"name {NODE}\nresolved 10.77.0.2 STREAM\n"),
    "BOT-I-0015": source_outputs(boot_hostname=f"name {NODE}\nhosts 10.77.0.2\nresolved 10.77.0.2\ncloud-init\n"),
    "BOT-E-0016": source_outputs(boot_keys="key prompt rpool/ROOT\nroot rpool/ROOT/pve-1\n"),
    "BOT-W-0017": source_outputs(boot_keys="key prompt tank/secret\nroot rpool/ROOT/pve-1\n"),
    "BOT-I-0018": _guest_without_onboot,
    "BOT-W-0019": _guest_on_a_manual_mount,
}
