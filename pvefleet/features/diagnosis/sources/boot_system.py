"""What a node needs after its kernel has started: modules, mounts, units, its host name and encryption keys."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

from parsers import jcbridge
from parsers.errors import ParseError
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, values_by_label
from pvefleet.features.diagnosis.sources.boot_files import SECONDS, exclusive


@dataclass(frozen=True, slots=True)
class DkmsModule:
    """A DKMS module that is installed for a kernel."""

    name: str
    kernel: str


@dataclass(frozen=True, slots=True)
class FstabEntry:
    """A line of /etc/fstab. *device_exists* is None unless the source is a device or is known to be missing."""

    source: str
    target: str
    type: str
    options: tuple[str, ...]
    device_exists: bool | None
    mounted: bool


@dataclass(frozen=True, slots=True)
class OrderingCycle:
    """Units that each wait for the next. systemd breaks the cycle by not starting a unit."""

    units: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class BootHostname:
    """The host name that the next boot uses, without its domain.

    Attributes:
        name: from /etc/hostname; empty if that file is missing or empty.
        in_hosts: its addresses in /etc/hosts.
        resolved: its addresses from all sources, including DNS.
        cloud_init: whether cloud-init may set the host name at boot.
    """

    name: str
    in_hosts: tuple[str, ...]
    resolved: tuple[str, ...]
    cloud_init: bool


@dataclass(frozen=True, slots=True)
class EncryptionRoot:
    """An unlocked ZFS dataset with its own key.

    Attributes:
        key: ``prompt``, ``file``, ``missing-file`` or ``url``.
        holds_root: whether the root file system needs the key.
        has_unlocker: whether a unit or an initrd hook exists that may load the key at boot.
    """

    name: str
    key: str
    holds_root: bool
    has_unlocker: bool


_DKMS = "! command -v dkms >/dev/null || dkms status"
_DKMS_LINE = re.compile(r"([^\s,/]+)(?:/|, )[^\s,]+(?:, (\S+), [^\s:]+)?: (\w+)")

_FSTAB = shell_script(__package__, "boot_fstab.sh", EXCLUSIVE_ZFS=exclusive("boot-fstab", "zfs"))
_TAG = re.compile(r"(UUID|LABEL|PARTUUID|PARTLABEL)=(.*)")

# With --generators=yes, systemd 257 runs the generators in a sandbox in which they cannot write their units.
_UNITS = """\
command -v systemd-analyze >/dev/null || exit 0
units=${_answers}boot-units.d
export SYSTEMD_LOG_TARGET=console SYSTEMD_LOG_LEVEL=info SYSTEMD_COLORS=0
mkdir "$units" || exit
for generator in fstab sysv; do
  "/usr/lib/systemd/system-generators/systemd-$generator-generator" "$units" "$units" "$units" 2>/dev/null
done
all=$(SYSTEMD_UNIT_PATH=$units: VERIFY 2>&1)
status=$?
printf '%s\\n' "$all" | grep -E ': Found (ordering cycle|dependency on)' && exit
[ $status = 0 ] || { printf '%s\\n' "$all" | tail -n 1 >&2; exit $status; }
""".replace("VERIFY", exclusive("boot-units", "systemd-analyze verify --man=no default.target"))
_JOB = re.compile(r"(\S+)/(?:start|stop|verify-active|restart|reload)\b")

_HOSTNAME = """\
name=
[ ! -e /etc/hostname ] || while read -r line || [ -n "$line" ]; do
  case $line in '' | '#'*) ;; *) name=${line%%.*}; break ;; esac
done </etc/hostname
echo "name $name"
if [ -n "$name" ]; then
  getent -s files ahosts -- "$name" | sed 's/^/hosts /'
  getent ahosts -- "$name" | sed 's/^/resolved /'
fi
if command -v cloud-init >/dev/null && [ ! -e /etc/cloud/cloud-init.disabled ]; then
  grep -qsiE '^preserve_hostname: *true' /etc/cloud/cloud.cfg /etc/cloud/cloud.cfg.d/*.cfg || echo cloud-init
fi
"""

_KEYS = shell_script(__package__, "boot_keys.sh", EXCLUSIVE_ZFS=exclusive("boot-keys", "zfs"))


def _dkms(text: str) -> tuple[DkmsModule, ...]:
    modules = []
    for line in text.splitlines():
        if match := _DKMS_LINE.match(line):
            if match[3] == "broken":
                # DKMS cannot build such a module for a new kernel, and no longer reports where it is installed.
                raise ParseError("dkms status", f"the source of the module {match[1]} is missing", excerpt=line[:80])
            modules += [DkmsModule(match[1], match[2])] if match[2] and match[3] == "installed" else []
        elif line.strip() and not line.startswith("Deprecated feature"):
            raise ParseError("dkms status", "expected a module and its state", excerpt=line[:80])
    return tuple(modules)


def _fstab(text: str) -> tuple[FstabEntry, ...]:
    lines = values_by_label("fstab", "unexpected line", ("entry", "device", "mounted", "missing"), text)
    devices = {_unescaped(device) for device in lines["device"]}
    entries = []
    for record in jcbridge.read("fstab", "\n".join(lines["entry"])) if lines["entry"] else ():
        source, target = _unescaped(record["fs_spec"]), _unescaped(record["fs_file"]).rstrip("/") or "/"
        tag = _TAG.fullmatch(source)
        path = f"/dev/disk/by-{tag[1].lower()}/" + tag[2].strip("\"'") if tag else source
        is_device = path.startswith("/dev/") and record["fs_vfstype"] != "none"
        options = tuple(record["fs_mntops"].split(","))
        exists = path in devices if is_device else False if record["fs_spec"] in lines["missing"] else None
        entries.append(FstabEntry(source, target, record["fs_vfstype"], options, exists, target in lines["mounted"]))
    return tuple(entries)


def _unescaped(text: str) -> str:
    """Decode the octal escapes of fstab and the hexadecimal escapes of udev."""
    return re.sub(
        r"\\([0-7]{3})|\\x([0-9a-f]{2})", lambda code: chr(int(code[1], 8) if code[1] else int(code[2], 16)), text
    )


def _cycles(text: str) -> tuple[OrderingCycle, ...]:
    """Parse the cycles. systemd 258 prints one line for each cycle, and earlier versions one for each unit."""
    cycles: list[list[str]] = []
    for line in text.splitlines():
        if "Found ordering cycle" in line:
            cycles.append([])
        if not cycles or not (units := _JOB.findall(line)):
            raise ParseError("systemd-analyze verify", "expected an ordering cycle", excerpt=line[:80])
        cycles[-1] += units
    return tuple(OrderingCycle(tuple(dict.fromkeys(units))) for units in cycles)


def _hostname(text: str) -> BootHostname:
    lines = values_by_label("hostname", "unexpected line", ("name", "hosts", "resolved", "cloud-init"), text)
    if len(lines["name"]) != 1:
        raise ParseError("hostname", "expected one host name", excerpt=text[:80])
    in_hosts, resolved = (
        tuple(dict.fromkeys(line.partition(" ")[0] for line in lines[label])) for label in ("hosts", "resolved")
    )
    return BootHostname(lines["name"][0], in_hosts, resolved, bool(lines["cloud-init"]))


def _encryption_roots(text: str) -> Iterator[EncryptionRoot]:
    lines = values_by_label("zfs list", "unexpected line", ("key", "root", "unit", "hook"), text)
    keys = {name: key for key, _, name in (line.partition(" ") for line in lines["key"])}
    above_root = [name for name in keys if any(f"{root}/".startswith(f"{name}/") for root in lines["root"])]
    for name, key in keys.items():
        holds_root = name == max(above_root, key=len, default=None)
        yield EncryptionRoot(name, key, holds_root, bool(lines["hook" if holds_root else "unit"]))


DKMS = section_of(Source("boot-dkms", _DKMS, SECONDS), "dkms status", _dkms)
"""The installed DKMS modules of all kernels."""
FSTAB = section_of(Source("boot-fstab", _FSTAB, SECONDS), "/etc/fstab", _fstab)
"""The entries of /etc/fstab, and whether their devices, datasets and images exist."""
ORDERING_CYCLES = section_of(Source("boot-units", _UNITS, SECONDS), "systemd-analyze verify", _cycles)
"""The cycles that systemd finds when it plans a boot from the unit files on disk."""
BOOT_HOSTNAME = section_of(Source("boot-hostname", _HOSTNAME, SECONDS), "/etc/hostname and /etc/hosts", _hostname)
"""The host name of the next boot, and its addresses."""
ENCRYPTION_ROOTS = section_of(
    Source("boot-keys", _KEYS, SECONDS), "zfs list -o keylocation", lambda text: tuple(_encryption_roots(text))
)
"""The ZFS keys that are loaded now, and that a boot discards."""
