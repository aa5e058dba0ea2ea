"""The allow list for the configuration of a VM or container."""

from __future__ import annotations

import re

from pvefleet.node_runtime.allow_list.lines import Format, Line, check_line, placeholder
from pvefleet.node_runtime.allow_list.mounts import MOUNT_OPTIONS, MOUNT_SOURCE

_KEYS = (
    # Identity, state and snapshots.
    r"(?:host)?name|tags|template|lock|protection|onboot|startup|parent|snaptime|snapstate|vmstate(?:storage)?|meta"
    r"|running[a-z-]+|delete|force-delete|digest|vmgenid|smbios1|ostype|arch|unprivileged|features|hookscript|cicustom"
    r"|citype|timezone|startdate|fleecing-images"
    # Processor, memory and firmware.
    r"|cores|sockets|vcpus|smp|cpu(?:limit|units)?|affinity|numa\d*|memory|balloon|shares|swap|hugepages|machine|bios"
    r"|boot(?:disk)?|agent|hotplug|watchdog|amd-sev|intel-tdx|migrate_(?:speed|downtime)|keyboard|cmode|tty"
    # Disks, networks and devices.
    r"|(?:ide|sata|scsi|virtio|mp|unused|efidisk|tpmstate|net|ipconfig|hostpci|usb|serial|parallel|virtiofs|dev)\d+"
    r"|rootfs|cdrom|scsihw|vga|ivshmem|(?:audio|rng)\d|spice_enhancements|nameserver|searchdomain"
)
_PROPERTIES = (
    # Disks and mount points. The serial number, model, vendor and product of a disk are free text.
    r"file|volume|size|media|format|cache|aio|discard|(?:m?bps|iops)\w*|[rw]error|queues|wwn|efitype|version|ms-cert"
    r"|mp|mountoptions|idmap|backup|replicate|shared|snapshot|iothread|ssd|ro|acl|quota|detect_zeroes|scsiblock"
    # Networks.
    r"|e1000[\w-]*|i8255\w+|ne2k_\w+|pcnet|rtl8139|virtio|vmxnet3|macaddr|hwaddr|bridge|tag|trunks|mtu|rate|name|type"
    r"|ip6?|gw6?|firewall|link_down|net\d+"
    # Devices.
    r"|host|mapping|mdev|romfile|(?:sub-)?(?:device|vendor)-id|path|mode|[ug]id|dirid|device|driver|source|max_bytes"
    r"|period|clipboard|action|videostreaming"
    # Everything else.
    r"|uuid|order|up|down|legacy|creation-qemu|ctime|cputype|flags|(?:guest-)?phys-bits|reported-model|cpus|hostnodes"
    r"|memory|policy|current|viommu|mount|enabled|user|network|vendor-data|meta"
)

GUEST = Format(
    allowed=(
        rf"(?:{_KEYS}):[ \t]*(?P<items>[^\r]*)",
        r"[a-z][a-z0-9_.-]*:[ \t]*[01]?",
        r"\[[\w.:-]+\]",
        r"lxc\.(?:mount\.auto|idmap|apparmor\.profile|cgroup2?\.[a-z_.]+)(?::|[ \t]*=)[\w :*,.-]*",
    ),
    key=r"([a-z][a-z0-9_.-]*)(?::|[ \t]*=)[ \t]*",
    items=rf"(?:{_PROPERTIES})=[^\r]*|[\w-]+=[01]|(?![\w-]+=)[^\r]*",
)
_MOUNT_ENTRY = GUEST._replace(
    allowed=(
        rf"lxc\.mount\.entry(?::|[ \t]*=)[ \t]*(?:{MOUNT_SOURCE})\s+\S+(?:\s+[\w.]+\s+(?P<items>\S+)(?:\s+\d)*)?",
    ),
    items=MOUNT_OPTIONS,
)
_DESCRIPTION = re.compile(r"(#|description:[ \t]*)(.+)", re.DOTALL)
_OWN_MARK = re.compile(r"pvefleet restore test [0-9a-f]+ removes guest \d+ automatically|keep <withheld-[0-9a-f]+>")
_ESCAPE = re.compile(r"%([0-7][0-9A-Fa-f])")


def check_guest_line(line: str) -> Line:
    """Return what may leave the node of one line. A description keeps only the marks on which pvefleet acts."""
    if description := _DESCRIPTION.fullmatch(line):
        start, text = description.groups()
        if _OWN_MARK.fullmatch(text.rstrip()):
            return Line(line, line, ())
        if asks_to_keep(_ESCAPE.sub(lambda match: chr(int(match[1], 16)), text)):
            return Line(f"{start}keep {placeholder(text)}", f"{start}keep", ("description",))
        return Line(start + placeholder(text), None, ("description",))
    return check_line(_MOUNT_ENTRY if line.startswith("lxc.mount.entry") else GUEST, line)


def asks_to_keep(description: str) -> bool:
    """Check that a line of a snapshot's *description* starts with ``keep``, which protects it from pruning."""
    return any(line.strip().lower().startswith("keep") for line in description.splitlines())
