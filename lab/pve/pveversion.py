"""Print `pveversion [-v]` for the release that the node emulates."""

from __future__ import annotations

import os

from .layout import NodeSettings

PVECFG = "usr/share/perl5/PVE/pvecfg.pm"
# For each release: the pve-manager version, its repository ID, and the package versions that differ from PACKAGES.
RELEASES: dict[str, tuple[str, str, dict[str, str]]] = {
    "9.3": (
        "9.3.1",
        "0000000000000000",
        {
            "proxmox-ve": "9.3.0",
            "libpve-guest-common-perl": "6.0.15",
            "libpve-storage-perl": "9.1.26",
            "pve-container": "6.1.30",
            "pve-ha-manager": "5.2.8",
            "qemu-server": "9.2.26",
        },
    ),
    "9.2": ("9.2.11", "14a22df35955d97d", {}),
    "9.0": (
        "9.0.10",
        "deb1ca707ec72a89",
        {
            "proxmox-ve": "9.0.0",
            "libpve-storage-perl": "9.0.13",
            "pve-cluster": "9.0.6",
            "pve-container": "6.0.13",
            "pve-ha-manager": "5.0.4",
            "qemu-server": "9.0.22",
        },
    ),
    "8.4": (
        "8.4.14",
        "b502d23c55afcba1",
        {
            "proxmox-ve": "8.4.0",
            "corosync": "3.1.9-pve1",
            "libpve-storage-perl": "8.3.7",
            "pve-cluster": "8.1.2",
            "pve-container": "5.3.3",
            "pve-ha-manager": "4.0.7",
            "qemu-server": "8.4.4",
        },
    ),
}
PACKAGES = {
    "corosync": "3.1.9-2+deb13u1",
    "ifupdown2": "3.0.0-1.3",
    "libpve-access-control": "9.1.1",
    "libpve-apiclient-perl": "3.4.2",
    "libpve-cluster-api-perl": "9.1.6",
    "libpve-cluster-perl": "9.1.6",
    "libpve-common-perl": "9.2.1",
    "libpve-guest-common-perl": "6.0.2",
    "libpve-http-server-perl": "6.0.5",
    "libpve-network-perl": "1.3.0",
    "libpve-notify-perl": "9.1.6",
    "libpve-storage-perl": "9.1.7",
    "lvm2": "2.03.31-2",
    "lxcfs": "6.0.4-1+deb13u1",
    "pve-cluster": "9.1.6",
    "pve-container": "6.1.10",
    "pve-firewall": "6.0.4",
    "pve-ha-manager": "5.2.0",
    "qemu-server": "9.2.6",
    "smartmontools": "7.4-3",
}
QEMU = {"9.3": "11.1.3", "9.2": "10.1.2", "9.0": "10.0.2", "8.4": "9.2.0"}


def kvm(release: str) -> str:
    """Return a script that answers `kvm --version` for a release. The lab's VMs do not run QEMU."""
    manager = _release(release)[0]
    version = QEMU[manager.rpartition(".")[0]]
    return f"#!/bin/sh\necho 'QEMU emulator version {version} (pve-qemu-kvm_{version}-1)'\n"


def text(release: str, kernel: str, *, verbose: bool) -> str:
    """Return the output of `pveversion`. *release* is a minor release such as "9.2", or "8" for the latest 8.x.

    Raises:
        KeyError: the lab does not emulate this release.
    """
    version, repository, differences = _release(release)
    if not verbose:
        return f"pve-manager/{version}/{repository} (running kernel: {kernel})\n"
    proxmox_ve = differences.get("proxmox-ve", "9.1.0")
    lines = [
        f"proxmox-ve: {proxmox_ve} (running kernel: {kernel})",
        f"pve-manager: {version} (running version: {version}/{repository})",
    ]
    lines += [f"{name}: {differences.get(name, default)}" for name, default in PACKAGES.items()]
    return "".join(f"{line}\n" for line in lines)


def _release(release: str) -> tuple[str, str, dict[str, str]]:
    minor = {name.partition(".")[0]: name for name in sorted(RELEASES)}
    return RELEASES[minor.get(release, release)]


def package(release: str, name: str) -> str:
    """Return the version of a package in a release."""
    return _release(release)[2].get(name, PACKAGES[name])


def dpkg_entry(release: str, name: str) -> str:
    """Return the entry in dpkg's status file for a package of a release."""
    return (
        f"Package: {name}\nStatus: install ok installed\nMaintainer: Proxmox Support Team <support@proxmox.com>\n"
        f"Architecture: all\nVersion: {package(release, name)}\nDescription: a package of the lab\n\n"
    )


def pvecfg(release: str) -> str:
    """Return a minimal PVE::pvecfg Perl module that reports the version of *release*."""
    version = text(release, "", verbose=False).split(" ")[0].removeprefix("pve-manager/")
    return f"package PVE::pvecfg;\n\nsub version_text {{\n    return '{version}';\n}}\n\n1;\n"


def main(argv: list[str]) -> int:
    """Print the version. This needs neither pmxcfs nor quorum."""
    verbose = bool({"-v", "--verbose", "-verbose"} & set(argv))
    print(text(NodeSettings.load().pve, os.uname().release, verbose=verbose), end="")
    return 0
