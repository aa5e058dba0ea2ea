"""The allow list for the configuration of a VM or container."""

from __future__ import annotations

import re

from pvefleet.core.node_runtime.allow_list.lines import Format, Line, check_line, placeholder
from pvefleet.core.node_runtime.allow_list.mounts import MOUNT_OPTIONS, MOUNT_SOURCE

_KEYS = (
    # Identity, state and snapshots.
    r"(?:host)?name|tags|template|lock|protection|onboot|startup|parent|snaptime|snapstate|vmstate(?:storage)?|meta"
    r"|runningmachine|running-nets-host-mtu|(?:force-)?delete|digest|vmgenid|ostype|arch|unprivileged|features"
    r"|hookscript|cicustom|citype|timezone|startdate|fleecing-images"
    # Processor, memory and firmware.
    r"|cores|sockets|vcpus|smp|cpulimit|cpuunits|affinity|numa\d*|memory|balloon|shares|swap|hugepages|machine|bios"
    r"|boot(?:disk)?|agent|hotplug|watchdog|amd-sev|intel-tdx|migrate_(?:speed|downtime)|keyboard|cmode|tty"
    # Volumes, networks and devices.
    r"|(?:mp|unused|efidisk|tpmstate|net|ipconfig|hostpci|usb|serial|parallel|virtiofs|dev|audio|rng)\d+"
    r"|rootfs|cdrom|scsihw|vga|ivshmem|spice_enhancements|nameserver|searchdomain"
)
_KEYS_WITH_FREE_TEXT = r"(?:ide|sata|scsi|virtio)\d+|smbios1|(?:running)?cpu"
"""These options have properties such as a serial number, a model and a vendor, which are not among the allowed ones."""
_PROPERTIES = (
    r"file|volume|size|media|format|cache|aio|discard|(?:m?bps|iops)\w*|[rw]error|queues|wwn|backup|replicate|shared"
    r"|snapshot|iothread|ssd|ro|detect_zeroes|scsiblock|uuid|cputype|flags|(?:guest-)?phys-bits|reported-model"
)

GUEST = Format(
    allowed=(
        rf"(?:{_KEYS}):[^\r]*",
        rf"(?:{_KEYS_WITH_FREE_TEXT}):[ \t]*(?P<items>[^\r]*)",
        r"[a-z][a-z0-9_.-]*:[ \t]*[01]?",
        r"\[[\w.:-]+\]",
        r"lxc\.hook\.[a-z-]+(?::|[ \t]*=)[ \t]*/[\w./-]+(?:[ \t]+(?P<hook_arguments>.*))?",
        r"lxc\.(?:mount\.auto|idmap|apparmor\.profile|cgroup2?\.[a-z_.]+)(?::|[ \t]*=)[\w :*,.-]*",
    ),
    key=r"([a-z][a-z0-9_.-]*|[A-Z][A-Za-z]+\d*)(?::|[ \t]*=)[ \t]*",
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
