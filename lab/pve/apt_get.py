"""Emulate `apt-get update` and `dist-upgrade` on a node without internet access, using a local directory as the mirror.

`/var/lib/pvelab/apt/mirror` lists the steps of the available upgrade as `apt-get -s` prints them, such as
`Inst pve-manager [9.2.11] (9.2.12 Proxmox Debian Repository:stable [all])`. `update` copies them to `lists`.
In the same directory, `refused` holds the error of a repository that cannot be fetched, and `conffiles` names the
configuration files that an upgrade reports as modified.

After an upgrade of pve-manager from 8 to 9.2, or from 9 to 9.3, the node emulates the new release. All other
subcommands are passed to Debian's apt-get.
"""

from __future__ import annotations

import json
import os
import re
import sys
import time
from pathlib import Path

from .layout import NODE_JSON
from .pveversion import PVECFG, kvm, pvecfg

REAL = "/usr/bin/apt-get.real"
APT_DIR = Path("/var/lib/pvelab/apt")
DPKG = Path("/var/lib/dpkg")
_READING = "Reading package lists...\n"
_UPGRADING = f"{_READING}Building dependency tree...\nReading state information...\nCalculating upgrade...\n"
_SOURCES = (
    "Hit:1 http://deb.debian.org/debian trixie InRelease\n"
    "Hit:2 http://download.proxmox.com/debian/pve trixie InRelease\n"
)
_INTERRUPTED = "E: dpkg was interrupted, you must manually run 'dpkg --configure -a' to correct the problem. \n"
_UPGRADE_SECONDS = 2.0


def steps(directory: Path, name: str) -> list[str]:
    """Return the non-empty lines of the file *name* in *directory*, or an empty list if the file is missing."""
    file = directory / name
    return [line for line in file.read_text().splitlines() if line] if file.exists() else []


def simulation(upgrade_steps: list[str]) -> str:
    """Return the output of `apt-get -s dist-upgrade` for an upgrade with these steps."""
    names: dict[str, list[str]] = {"REMOVED": [], "NEW": [], "upgraded": []}
    for line in upgrade_steps:
        verb, name, *rest = line.split()
        kind = "REMOVED" if verb == "Remv" else "upgraded" if rest and rest[0].startswith("[") else "NEW"
        names[kind].append(name)
    heads = {
        "REMOVED": "The following packages will be REMOVED:",
        "NEW": "The following NEW packages will be installed:",
        "upgraded": "The following packages will be upgraded:",
    }
    text = "".join(f"{head}\n  {' '.join(names[kind])}\n" for kind, head in heads.items() if names[kind])
    counts = (
        f"{len(names['upgraded'])} upgraded, {len(names['NEW'])} newly installed, {len(names['REMOVED'])} to remove"
    )
    return f"{_UPGRADING}{text}{counts} and 0 not upgraded.\n" + "".join(f"{line}\n" for line in upgrade_steps)


def _update(directory: Path) -> int:
    refused = directory / "refused"
    print(_SOURCES, end="")
    if refused.exists():
        error = refused.read_text().strip()
        print(f"Err:3 {error}\n{_READING}", end="")
        print(f"E: Failed to fetch {error}\nE: Some index files failed to download.", file=sys.stderr)
        return 100
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "lists").write_text("".join(f"{line}\n" for line in steps(directory, "mirror")))
    print(_READING, end="")
    return 0


def _set_version(dpkg: Path, name: str, version: str) -> None:
    """Record a package's version in dpkg's database. An empty version removes the package."""
    status = dpkg / "status"
    entries = [
        entry for entry in status.read_text().strip().split("\n\n") if not entry.startswith(f"Package: {name}\n")
    ]
    if version:
        entries.append(
            f"Package: {name}\nStatus: install ok installed\nMaintainer: lab\nArchitecture: all\n"
            f"Version: {version}\nDescription: a package of the lab"
        )
    status.write_text("".join(f"{entry}\n\n" for entry in entries))


def _upgrade(directory: Path, dpkg: Path, seconds: float) -> int:
    if any(entry.name.isdigit() for entry in (dpkg / "updates").glob("*")):
        print(_INTERRUPTED, end="", file=sys.stderr)
        return 100
    upgrade_steps = steps(directory, "lists")
    print(simulation([]) if not upgrade_steps else simulation(upgrade_steps).partition("\nInst ")[0], flush=True)
    if not upgrade_steps:
        return 0
    # dpkg writes such a journal entry while it works. A killed upgrade leaves it for `dpkg --configure -a` to process.
    update = dpkg / "updates/0000"
    update.write_text((dpkg / "status").read_text().partition("\n\n")[0] + "\n\n")
    for line in upgrade_steps:
        verb, name, *_ = line.split()
        print(f"{'Removing' if verb == 'Remv' else 'Setting up'} {name} ...", flush=True)
        time.sleep(seconds / len(upgrade_steps))
        _set_version(dpkg, name, line.partition("(")[2].partition(" ")[0])
        if name.startswith("proxmox-kernel-") and name.endswith("-pve-signed"):
            _install_kernel(name.removeprefix("proxmox-kernel-").removesuffix("-signed"), directory)
        if upgrade := re.match(r"Inst pve-manager \[(?:8\..*\((9\.2)|9\.[02]\..*\((9\.3))\.", line):
            _switch_release(upgrade[1] or upgrade[2])
    for changed in steps(directory, "conffiles"):
        print(
            f"\nConfiguration file '{changed}'\n ==> Modified (by you or by a script) since installation.\n"
            " ==> Package distributor has shipped an updated version.\n ==> Keeping old config file as default."
        )
        Path(f"{changed}.dpkg-dist").touch()
    (directory / "lists").write_text("")
    update.unlink()
    return 0


def _install_kernel(kernel: str, directory: Path) -> None:
    """Write stand-ins for a kernel's files. If *directory* has a file `no-initrd`, the initrd is not built."""
    initrd = () if (directory / "no-initrd").exists() else (f"/boot/initrd.img-{kernel}",)
    for file in map(Path, (f"/boot/vmlinuz-{kernel}", f"/lib/modules/{kernel}/modules.dep", *initrd)):
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{kernel}\n")


def _switch_release(release: str) -> None:
    """Make the node emulate another release. Running daemons follow only after a restart."""
    NODE_JSON.write_text(json.dumps(json.loads(NODE_JSON.read_text()) | {"pve": release}) + "\n")
    Path("/", PVECFG).write_text(pvecfg(release))
    Path("/usr/bin/kvm").write_text(kvm(release))


def run(argv: list[str], directory: Path, dpkg: Path, seconds: float) -> int | None:
    """Run `update` or `dist-upgrade` and return the exit code. Return None for any other subcommand.

    An upgrade takes *seconds*, unless it is simulated with `-s`.
    """
    if "update" in argv:
        return _update(directory)
    if not {"dist-upgrade", "full-upgrade"} & set(argv):
        return None
    if {"-s", "--simulate", "--dry-run"} & set(argv):
        print(simulation(steps(directory, "lists")), end="")
        return 0
    return _upgrade(directory, dpkg, seconds)


def main(argv: list[str]) -> int:
    """Run an emulated subcommand, or exec the real apt-get."""
    status = run(argv, APT_DIR, DPKG, _UPGRADE_SECONDS)
    if status is None:
        os.execv(REAL, ["apt-get", *argv])
    return status
