"""The program that reads what decides the names and drivers of a node's physical NICs at the next boot.

It runs on the node as ``python3 -I -S -c TEXT`` and prints one JSON object.
"""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

_LINK_DIRECTORIES = ("usr/lib", "usr/local/lib", "run", "etc")
"""In order of increasing precedence."""
_COMMAND_LINES = {
    "BOOT_IMAGE=": ("etc/default/grub", "etc/default/grub.d/*.cfg"),
    "initrd=": ("etc/kernel/cmdline",),
}
"""The files of GRUB and of systemd-boot, by the argument that each adds to the kernel's command line."""


def _text(file: Path) -> str:
    try:
        return file.read_text(errors="replace").strip()
    except OSError:
        return ""


def _settings(files: Iterable[Path]) -> str:
    """Return the lines of *files* without comments."""
    return "\n".join(line for file in files for line in _text(file).splitlines() if not line.lstrip().startswith("#"))


def pins(root: Path) -> list[dict[str, Any]]:
    """Return the names that .link files and udev rules assign, in order of precedence, with the MACs they match."""
    links = {file.name: file for base in _LINK_DIRECTORIES for file in root.glob(f"{base}/systemd/network/*.link")}
    found = []
    for name in sorted(links):
        text = _settings([links[name]])
        if names := re.findall(r"^\s*Name\s*=\s*(\S+)", text, re.MULTILINE):
            match = "".join(re.findall(r"^\[Match\]([^[]*)", text, re.MULTILINE))
            macs = " ".join(re.findall(r"^\s*(?:Permanent)?MACAddress\s*=(.*)", match, re.MULTILINE))
            found.append({"name": names[-1], "macs": macs.lower().replace("-", ":").split()})
    rules = _settings(root.glob("etc/udev/rules.d/*.rules"))
    return found + [{"name": name, "macs": []} for name in re.findall(r'\bNAME:?="([^"]+)"', rules)]


def udev_names(nic: Path, scheme: str) -> list[str]:
    """Return the names that the installed udev derives from the hardware, the preferred name first."""
    variables = [f"NET_NAMING_SCHEME={scheme}"] if scheme else []
    command = ["env", *variables, "udevadm", "test-builtin", "net_id", str(nic)]
    output = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False).stdout
    names = dict(re.findall(r"^\s*ID_NET_NAME_([A-Z]+)=(\S+)", output, re.MULTILINE))
    return [names[policy] for policy in ("ONBOARD", "SLOT", "PATH") if policy in names]


def kernels_without_driver(root: Path, nic: Path) -> list[str]:
    """Return the installed kernels that have no usable driver for a NIC whose current driver is out of tree."""
    if "O" not in _text(nic / "device/driver/module/taint") or not (device := _text(nic / "device/modalias")):
        return []
    configuration = _settings([*root.glob("etc/modprobe.d/*.conf"), *root.glob("lib/modprobe.d/*.conf")])
    blacklist = {name.replace("-", "_") for name in re.findall(r"^\s*blacklist\s+(\S+)", configuration, re.MULTILINE)}

    def has_driver(aliases: Path) -> bool:
        candidates = re.findall(rf"^alias ({re.escape(device.partition(':')[0])}:\S+) (\S+)", _text(aliases), re.M)
        return any(module not in blacklist and fnmatchcase(device, pattern) for pattern, module in candidates)

    return sorted(file.parent.name for file in root.glob("lib/modules/*/modules.alias") if not has_driver(file))


def collect(root: Path) -> dict[str, Any]:
    """Return the program's output for the system below *root*."""
    running = _text(root / "proc/cmdline")
    loaders = [argument for argument in _COMMAND_LINES if argument in running][:1] or _COMMAND_LINES
    patterns = [pattern for loader in loaders for pattern in _COMMAND_LINES[loader]]
    configured = _settings(file for pattern in patterns for file in root.glob(pattern)) or running
    scheme = "".join(re.findall(r"net\.naming[-_]scheme=(\w+)", configured)[-1:])
    nics = [
        {
            "name": nic.name,
            "mac": _text(nic / "bonding_slave/perm_hwaddr") or _text(nic / "address"),
            "udev_names": udev_names(nic, scheme),
            "kernels_without_driver": kernels_without_driver(root, nic),
        }
        for nic in sorted(root.glob("sys/class/net/*"))
        if (nic / "device").exists() and not (nic / "device/physfn").exists()
    ]
    return {
        "nics": nics,
        "pins": pins(root),
        "kernel_names_now": "net.ifnames=0" in running,
        "kernel_names_next": "net.ifnames=0" in configured,
    }


if __name__ == "__main__":
    with open(1, "w", encoding="ascii", closefd=False) as output:
        json.dump(collect(Path("/")), output)
