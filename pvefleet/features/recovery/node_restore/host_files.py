"""Decide which host files of a backup are safe on a new installation, and which storage it should attach.

Boot settings, module options and similar files name the old disks, drivers or packages. They could stop the new system
from booting, so they are only saved on the node for review. /etc/hostid is among them: the new root pool depends on it.
So are the jobs of pve-zsync and sanoid, which could overwrite or prune the replicas that have survived the node.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase

from parsers.storage_cfg import Storage
from pvefleet.core.storage.types import is_local_zfs
from pvefleet.features.recovery.backup.contents import PVE, Backup, BackupFile, HostFiles

_SAFE = (
    "etc/resolv.conf",
    "etc/vzdump.conf",
    "etc/sub[ug]id",
    "etc/modules",
    "etc/modules-load.d/*",
    "etc/sysctl.conf",
    "etc/sysctl.d/*",
    "etc/iscsi/initiatorname.iscsi",
    "etc/iscsi/iscsid.conf",
    "etc/nvme/*",
)
_REVIEW = (
    "etc/crypttab",
    "etc/kernel/cmdline",
    "etc/default/grub*",
    "etc/default/pve-ha-manager",
    "etc/modprobe.d/*",
    "etc/udev/rules.d/*",
    "*/systemd/network/*",
    "etc/multipath*",
    "etc/lvm/lvm.conf",
    "etc/ssh/sshd_config*",
    "etc/apt/*",
    "etc/network/if-*.d/*",
    "etc/frr/*",
    "etc/cron.d/pve-zsync",
    "etc/sanoid/*",
)
_HOST_KEY = "etc/ssh/ssh_host_*_key"
_MOUNT_UNITS = "etc/systemd/system/*.mount"
_SYSTEM_MOUNT = re.compile(r"/|/(boot|dev|efi|etc|proc|run|sys|usr)(/.*)?|/(home|opt|root|tmp|var|var/(lib|log|tmp))")
_UNSAFE_SOURCE = re.compile(r"/dev/((sd|vd|hd|xvd|nvme|md|dm-)[^/]*|pve/.*|mapper/pve-.*|zvol/rpool/.*)|rpool(/.*)?")
"""Devices whose name may now belong to another disk, and volumes of the old system disk."""
_SYSTEM_POOLS = ("rpool", "bpool")


def _matching(host: HostFiles, patterns: Sequence[str]) -> dict[str, BackupFile]:
    return {path: file for path, file in host.files.items() if any(fnmatchcase(path, glob) for glob in patterns)}


def host_keys(host: HostFiles) -> dict[str, BackupFile]:
    """Return the SSH host keys of which the backup has both halves."""
    private = [path for path in _matching(host, (_HOST_KEY,)) if f"{path}.pub" in host.files]
    return {name: host.files[name] for path in private for name in (path, f"{path}.pub")}


def safe_files(host: HostFiles) -> dict[str, BackupFile]:
    """Return the files that are restored as they are, unless the download has left nothing of them."""
    files = {
        path: file for path, file in _matching(host, _SAFE).items() if file.data.strip() or path not in host.withheld
    }
    return host_keys(host) | files


def is_used(path: str) -> bool:
    """Check whether a restore installs the host file *path*, or saves it for review."""
    return any(fnmatchcase(path, glob) for glob in (_HOST_KEY, *_SAFE, *_REVIEW, _MOUNT_UNITS))


def review_files(host: HostFiles) -> dict[str, BackupFile]:
    """Return the files that the operator must apply by hand, including those with a mount that is not restored."""
    units = {path: file for path, file in _mount_units(host).items() if path not in data_mount_units(host)}
    skipped = any(_UNSAFE_SOURCE.fullmatch(fields[0]) for fields in _data_entries(host))
    return _matching(host, (*_REVIEW, *(["etc/fstab"] * skipped))) | units


def _data_entries(host: HostFiles) -> Iterator[list[str]]:
    text = host.files["etc/fstab"].data.decode("latin-1") if "etc/fstab" in host.files else ""
    for fields in map(str.split, text.splitlines()):
        if len(fields) >= 3 and not fields[0].startswith("#") and _is_data_mount(fields[1]):
            yield fields


def _is_data_mount(point: str) -> bool:
    return point.startswith("/") and not _SYSTEM_MOUNT.fullmatch(point.rstrip("/") or "/")


def data_fstab_lines(host: HostFiles) -> tuple[str, ...]:
    """Return the fstab entries of data file systems, with ``nofail`` so that a missing disk cannot stop the boot."""
    lines = []
    for source, point, kind, *rest in _data_entries(host):
        if not _UNSAFE_SOURCE.fullmatch(source):
            options = dict.fromkeys((*(rest[0] if rest else "defaults").split(","), "nofail"))
            lines.append(" ".join((source, point, kind, ",".join(options), *rest[1:3])))
    return tuple(lines)


def _mount_units(host: HostFiles) -> dict[str, BackupFile]:
    return _matching(host, (_MOUNT_UNITS,))


def data_mount_units(host: HostFiles) -> dict[str, BackupFile]:
    """Return the mount units of directory storages, as Proxmox VE writes them. The boot does not depend on them."""
    units = {}
    for path, file in _mount_units(host).items():
        keys = dict(re.findall(r"(?m)^(\w+)=(.*?)\s*$", file.data.decode("latin-1")))
        is_optional = keys.get("WantedBy") == "multi-user.target" and "RequiredBy" not in keys
        if is_optional and _is_data_mount(keys.get("Where", "")) and not _UNSAFE_SOURCE.fullmatch(keys.get("What", "")):
            units[path] = file
    return units


def routing_packages(host: HostFiles | None, backup: Backup) -> tuple[str, ...]:
    """Return the packages whose configuration only the node's own network reload generates: routing and DHCP."""
    pve_files, routing_files = backup.pve_files, ("sdn/controllers.cfg", "sdn/fabrics.cfg")
    zones, daemons = pve_files.get("sdn/zones.cfg", b""), host.files.get("etc/frr/daemons") if host else None
    has_routing = any(
        pve_files.get(path, b"").strip() or PVE + path in backup.missing_secrets for path in routing_files
    )
    has_routing |= daemons is not None and re.search(rb"(?m)^(bgp|ospf6?|fabric|isis)d=yes", daemons.data) is not None
    has_dhcp = re.search(rb"(?m)^\s+dhcp\s+dnsmasq", zones) is not None
    return ("frr", "frr-pythontools") * has_routing + ("dnsmasq",) * has_dhcp


def data_pools(host: HostFiles | None, storages: Sequence[Storage], pve_name: str) -> tuple[str, ...]:
    """Return the ZFS pools that the node had imported or, if the backup does not say, that its storages use."""
    status = host.files.get("layout/zpool-status.txt") if host else None
    if status:
        pools = re.findall(r"(?m)^\s*pool: (\S+)", status.data.decode("latin-1"))
    else:
        own = (storage for storage in storages if not storage.disabled and pve_name in (storage.nodes or (pve_name,)))
        pools = [(storage.get("pool") or "").partition("/")[0] for storage in own if is_local_zfs(storage)]
    return tuple(pool for pool in dict.fromkeys(pools) if pool and pool not in _SYSTEM_POOLS)
