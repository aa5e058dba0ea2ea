"""``apt-get``, ``dpkg`` and ``dpkg-query``."""

from __future__ import annotations

from lab.pve.cfs import CommandError
from pvefleet.features.maintenance.sources.packages import CHANGES_SOURCE, SOURCES
from tests.support.in_memory.call import Call

_LISTS_ARE_LOCKED = (
    "E: Could not get lock /var/lib/apt/lists/lock. It is held by process 694 (python3)\n"
    "E: Unable to lock directory /var/lib/apt/lists/"
)
_DPKG_JOURNAL = "var/lib/dpkg/updates/0001"
_HIT = "Hit:1 http://deb.debian.org/debian trixie InRelease"
_UNATTENDED = {"-y", "Dpkg::Options::=--force-confdef", "Dpkg::Options::=--force-confold"}


def apt_get(call: Call) -> str | None:
    packages = call.node.packages
    if "update" in call.argv:
        if packages.locked_attempts:
            packages.locked_attempts -= 1
            raise CommandError(_LISTS_ARE_LOCKED, 100)
        if packages.is_repository_refused:
            raise CommandError(f"{_HIT}\nE: Failed to fetch https://enterprise.proxmox.com  401  Unauthorized", 100)
        packages.pending = packages.mirror
        return _HIT
    if call.argv[1:] == ["-s", "dist-upgrade"]:
        return packages.simulation
    if call.argv[-2:] == ["install", "corosync-qdevice"]:
        call.node.has_qdevice_package = True
        return "Processing triggers"
    return _upgrade(call) if call.argv[-1] == "dist-upgrade" and _UNATTENDED.issubset(call.argv) else None


def _upgrade(call: Call) -> str:
    packages, home = call.node.packages, call.stage.node(call.name)
    if (journal := home / _DPKG_JOURNAL).exists():
        raise CommandError("E: dpkg was interrupted", 100)
    if packages.is_upgrade_killed:
        packages.is_upgrade_killed = False
        journal.parent.mkdir(parents=True, exist_ok=True)
        journal.touch()
        raise CommandError("Killed", 137)
    if packages.is_package_broken:
        error = "dpkg: error processing package pve-manager (--configure):"
        raise CommandError(f"{error}\nE: Sub-process /usr/bin/dpkg returned an error code (1)", 100)
    packages.version = "9.2.12" if "Inst pve-manager" in packages.pending else packages.version
    packages.pending = ""
    packages.upgrades.append(call.node.running_guests)
    (home / "etc" / "vzdump.conf.dpkg-dist").touch()
    return ""


def dpkg(call: Call) -> str | None:
    if call.argv[1:] != ["--configure", "-a"]:
        return None
    (call.stage.node(call.name) / _DPKG_JOURNAL).unlink(missing_ok=True)
    read_package_sources(call)
    return ""


def read_package_sources(call: Call) -> None:
    for source in (*SOURCES, CHANGES_SOURCE):
        call.stage.read_source(call.name, source)


def dpkg_query(call: Call) -> str:
    version = call.node.packages.version
    return f"ii  pve-manager {version} all tools" if call.argv[1] == "-l" else "installed pve-manager"
