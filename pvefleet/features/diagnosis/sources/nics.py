"""The names that a node's physical NICs are expected to have after the next boot."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any

from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, from_json
from pvefleet.features.diagnosis.sources.boot_files import SECONDS, python_command

_ASSIGNED_BY_UDEV = re.compile(r"(en[opsP]|nic)[0-9]")
"""Names from systemd's naming scheme or Proxmox VE's pinning. Other names have an unknown origin, and may last."""
_KERNEL_NAME = "ethN"
"""With ``net.ifnames=0``, the kernel numbers the NICs in the order in which it finds them."""


@dataclass(frozen=True, slots=True)
class Nic:
    """A physical NIC.

    Attributes:
        next_names: its name after the next boot, and then its alternative names. A new kernel may still change them.
        pinned: whether a .link file or a udev rule sets its name.
        kernels_without_driver: the installed kernels that cannot drive it. Only read if its driver is out of tree.
    """

    name: str
    next_names: tuple[str, ...]
    pinned: bool
    kernels_without_driver: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class BootNics:
    """A node's physical NICs. *other_names* will exist, but it is unknown which NIC gets each of them."""

    nics: tuple[Nic, ...]
    other_names: frozenset[str]


def _boot_nics(data: Any) -> BootNics:
    other_names = frozenset(pin["name"] for pin in data["pins"] if not pin["macs"])
    nics = []
    for nic in data["nics"]:
        name, udev_names = nic["name"], tuple(nic["udev_names"])
        pins = [pin["name"] for pin in data["pins"] if nic["mac"] in pin["macs"]]
        # The current MAC may be a configured one, so a pin for the current name counts even if its MAC differs.
        pins += [pin["name"] for pin in data["pins"] if pin["name"] == name]
        if pins:
            next_names: tuple[str, ...] = (pins[0],)
        elif data["kernel_names_next"]:
            is_renamed = _ASSIGNED_BY_UDEV.match(name) and not data["kernel_names_now"]
            next_names = (_KERNEL_NAME if is_renamed else name,)
        elif udev_names and (_ASSIGNED_BY_UDEV.match(name) or (data["kernel_names_now"] and name.startswith("eth"))):
            next_names = udev_names
        else:
            next_names = (name, *udev_names)
        nics.append(Nic(name, next_names, bool(pins), tuple(nic["kernels_without_driver"])))
    if any(nic.next_names == (_KERNEL_NAME,) for nic in nics):
        other_names |= {f"eth{number}" for number in range(len(nics))}
    return BootNics(tuple(nics), other_names)


BOOT_NICS = section_of(
    Source("boot-nics", python_command("nics_program"), SECONDS),
    "the names of the NICs",
    lambda text: from_json("boot-nics", text, _boot_nics),
)
"""The physical NICs with their expected names."""
