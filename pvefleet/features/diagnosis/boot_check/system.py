"""Check what the next boot needs after the kernel has started: modules, mounts, units, host name, keys and guests."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from pvefleet.core.advice import native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings import boot as kinds
from pvefleet.core.formatting import listed
from pvefleet.core.grouping import grouped
from pvefleet.features.diagnosis.sources.boot_system import (
    BootHostname,
    DkmsModule,
    EncryptionRoot,
    FstabEntry,
    OrderingCycle,
)
from pvefleet.features.guests.boot_mounts import manual_mounts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState

_OPTIONAL = frozenset({"nofail", "noauto", "_netdev", "x-systemd.automount"})
"""Options with which a missing device does not fail local-fs.target."""
_NETWORK_DEVICE = re.compile(r"/dev/(nbd|rbd|disk/by-path/ip-)")
_CLUSTER_FILE_SYSTEMS = ("ocfs2", "gfs2")
"""systemd treats these as network file systems."""
_ESSENTIAL_UNIT = re.compile(
    r"(sysinit|basic|sockets|local-fs(-pre)?|network(-pre|-online)?)\.target"
    r"|(networking|ssh|dbus|corosync|pve-cluster|pve-guests|pve-ha-lrm)\.service"
)
_MOUNT = (
    native_step(
        "Mount the file system, and then reinstall recent kernel and GRUB packages, on {subject}",
        "mount {target}",
        node="{subject}",
    ),
)
_KEY_PROBLEMS = {"prompt": "its key must be typed", "missing-file": "its key file does not exist"}


def dkms_findings(node: str, modules: Sequence[DkmsModule], *, running: str, kernel: str) -> Iterator[Finding]:
    """Yield a finding for the modules that the *running* kernel has and the next *kernel* lacks."""
    now, then = ({module.name for module in modules if module.kernel == version} for version in (running, kernel))
    if missing := sorted(now - then):
        message = f"kernel {kernel} on {node} lacks the DKMS module{'s' * (len(missing) > 1)} {listed(missing)}"
        yield kinds.DKMS_MODULE_MISSING.finding(node, message, [f"installed for {running}"], kernel=kernel)


def fstab_findings(node: str, entries: Sequence[FstabEntry]) -> Iterator[Finding]:
    """Yield the findings about the devices that systemd waits for. The initrd mounts the root file system."""
    for entry in entries:
        if entry.target == "/" or _OPTIONAL.intersection(entry.options) or entry.type in _CLUSTER_FILE_SYSTEMS:
            continue
        if entry.device_exists is False and entry.type == "swap":
            yield kinds.FSTAB_RISK.finding(node, f"the swap device {entry.source} in /etc/fstab of {node} is missing")
        elif entry.device_exists is False:
            message = f"{node} would boot into emergency mode: {entry.source} for {entry.target} does not exist"
            yield kinds.FSTAB_DEVICE_MISSING.finding(node, message)
        elif _NETWORK_DEVICE.match(entry.source):
            message = f"{entry.target} on {node} is on the network device {entry.source}, but lacks the option _netdev"
            yield kinds.FSTAB_RISK.finding(node, message)
        elif entry.target in ("/boot", "/boot/efi") and not entry.mounted:
            message = f"{entry.target} is not mounted on {node}, so the boot loader may be outdated"
            yield kinds.FSTAB_RISK.finding(node, message, fix=_MOUNT, target=entry.target)


def cycle_findings(node: str, cycles: Sequence[OrderingCycle]) -> Iterator[Finding]:
    """Yield the shortest of each group of overlapping cycles: one wrong setting usually closes many."""
    reported: set[str] = set()
    essential = [cycle for cycle in cycles if any(map(_ESSENTIAL_UNIT.fullmatch, cycle.units))]
    for cycle in sorted(cycles, key=lambda cycle: (cycle not in essential, len(cycle.units))):
        if reported.isdisjoint(cycle.units):
            kind = kinds.ESSENTIAL_ORDERING_CYCLE if cycle in essential else kinds.ORDERING_CYCLE
            # systemd's own units are rarely the cause.
            suspects = [unit for unit in cycle.units if not (unit.endswith(".target") or unit.startswith("systemd-"))]
            units = suspects or list(cycle.units)
            message = f"{node} would skip a unit at boot because of an ordering cycle with {listed(units)}"
            yield kind.finding(node, message, [" after ".join((*cycle.units, cycle.units[0]))], units=units)
        reported.update(cycle.units)


def usable_addresses(addresses: Sequence[str]) -> list[str]:
    """Return the addresses that pmxcfs accepts for the node's name."""
    return [address for address in addresses if not address.startswith("127.") and address != "::1"]


def hostname_findings(node: str, hostname: BootHostname, *, current: str) -> Iterator[Finding]:
    """Yield the findings about the name that the node has after the boot. *current* is its name now."""
    if hostname.name != current:
        found = f"contains {hostname.name}" if hostname.name else "is empty"
        yield kinds.HOSTNAME_BREAKS_PMXCFS.finding(node, f"{node} would boot under another name: /etc/hostname {found}")
    elif not usable_addresses(hostname.resolved):
        found = f"resolves only to {listed(hostname.resolved)}" if hostname.resolved else "does not resolve"
        message = f"pve-cluster would not start on {node}: the name {hostname.name} {found}"
        yield kinds.HOSTNAME_BREAKS_PMXCFS.finding(node, message)
    elif not usable_addresses(hostname.in_hosts):
        yield kinds.HOSTNAME_NEEDS_DNS.finding(node, f"/etc/hosts on {node} has no address for {hostname.name}")
    if hostname.cloud_init:
        yield kinds.CLOUD_INIT_MAY_RENAME.finding(node, f"cloud-init may change the host name of {node} at boot")


def encryption_findings(node: str, roots: Sequence[EncryptionRoot]) -> Iterator[Finding]:
    """Yield the findings about keys that are loaded now and that nothing is known to load at boot."""
    locked = {}
    for root in roots:
        problem = _KEY_PROBLEMS.get(root.key, "")
        if root.holds_root and root.key == "prompt" and not root.has_unlocker:
            message = f"{node} would wait at its console for the passphrase of {root.name}"
            yield kinds.ROOT_NEEDS_KEY.finding(node, message, dataset=root.name)
        elif problem or not (root.has_unlocker or root.holds_root):
            locked[root.name] = problem or "no enabled unit loads its key"
    if locked:
        message = f"encrypted datasets on {node} may stay locked after the boot: {listed(list(locked))}"
        yield kinds.DATASET_STAYS_LOCKED.finding(node, message, [f"{name}: {why}" for name, why in locked.items()])


def guest_findings(cluster: Cluster, node: str) -> Iterator[Finding]:
    """Yield the findings about the guests of *node* that neither onboot nor HA would start, or could start."""
    starting = (guest for guest in cluster.guests if guest.starts_at_boot.is_yes or guest.ha_managed.is_yes)
    needed = ((guest, manual_mounts(cluster, guest)) for guest in starting if guest.node == node)
    users = grouped((mount, (guest, user)) for guest, mounts in needed for mount, user in mounts.items())
    for mount, found in sorted(users.items()):
        vmids, message = [guest.vmid for guest, _ in found], f"nothing mounts {mount} at the next boot of {node}"
        evidence = [f"needed for {listed(sorted({user for _, user in found}))}, by guest {listed(vmids)}"]
        yield kinds.MOUNT_NOT_AT_BOOT.finding(node, message, evidence, affected=vmids, mount=mount)
    guests = [
        guest
        for guest in cluster.guests
        if guest.node == node and guest.state is GuestState.RUNNING and guest.ha_managed.is_no
        if guest.starts_at_boot.is_no
    ]
    if guests:
        vmids = [guest.vmid for guest in guests]
        message = f"running guests on {node} have neither onboot nor HA: {listed(vmids)}"
        program = "pct" if guests[0].type == "lxc" else "qm"
        yield kinds.GUESTS_STAY_OFF.finding(node, message, affected=vmids, program=program, vmid=vmids[0])
