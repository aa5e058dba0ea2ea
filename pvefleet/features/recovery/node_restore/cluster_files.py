"""Prepare the /etc/pve of a backup so that no daemon acts on its outdated state once pmxcfs has loaded it."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Mapping
from datetime import datetime
from fnmatch import fnmatchcase

from pvefleet.features.guests.backup import hold_program
from pvefleet.features.guests.backup.etc_pve_on_node import split_snapshots
from pvefleet.features.guests.sources.rebuild import ORIGIN
from pvefleet.features.recovery.backup.contents import PVE, Backup

_GUEST_CONFIG = re.compile(r"nodes/([^/]+)/(qemu-server|lxc)/([0-9]+)\.conf")
_RUNTIME_STATE = ("ha/manager_status", "ha/crm_commands", "nodes/*/lrm_status", "priv/lock/*", "corosync.conf.new")
"""An LRM starts whatever manager_status lists as started, before the CRM has read the requested states."""
_DIRECTORIES = ("priv/lock", "priv/acme", "ha", "firewall", "mapping", "sdn", "virtual-guest")
_NODE_DIRECTORIES = ("qemu-server", "lxc", "openvz", "priv")
_CA_FILES = ("pve-root-ca.pem", "priv/pve-root-ca.key", "priv/pve-root-ca.srl")
_NEED_PRIVATE_KEY = ("authkey.pub*", "nodes/*/pve-ssl.pem", "nodes/*/pveproxy-ssl.pem", "pve-root-ca.pem")
"""Proxmox VE generates these again only if they are missing, and cannot use them without their keys."""


def guest_configs(files: Mapping[str, object], node: str = "") -> dict[int, str]:
    """Return the path of each guest configuration among *files* by VMID; only those of *node* if it is given."""
    matches = filter(None, map(_GUEST_CONFIG.fullmatch, files))
    return {int(match[3]): match[0] for match in matches if node in ("", match[1])}


def without_backup_lock(config: bytes) -> bytes:
    """Return a guest configuration without the lock of a vzdump task that was running at the time."""
    return re.sub(rb"(?m)^lock: *backup\n", b"", config)


def withheld_options(backup: Backup) -> dict[int, tuple[str, ...]]:
    """Return the options that the download has removed from each guest's current configuration.

    A plain name is missing until the guest has that option. For any other entry, only the operator can tell.
    """
    options: dict[int, tuple[str, ...]] = {}
    for vmid, path in guest_configs(backup.pve_files).items():
        file, config = backup.withheld.get(PVE + path), split_snapshots(backup.pve_files[path].decode("latin-1"))[0]
        settings = file.effective_settings if file else ()
        lines = Counter(setting for setting in settings if not setting.section.startswith("["))
        present = re.findall(r"(?m)^([\w.-]+)\s*[:=]", config)
        for setting, count in lines.items():
            name = setting.name
            if setting.section:
                name = f"{name} in {setting.section}"
            elif name in present or count > 1:
                name = f"{name} ({count} of its lines)"
            options[vmid] = (*options.get(vmid, ()), name)
    return options


class _InMemory:
    def __init__(self, files: dict[str, bytes]) -> None:
        self._files = files

    def read(self, path: str) -> str:
        return self._files.get(path, b"").decode("latin-1")

    def edit(self, path: str, change: Callable[[str], str]) -> None:
        if text := change(self.read(path)):
            self._files[path] = text.encode("latin-1")

    def guest_configs(self) -> dict[int, str]:
        return guest_configs(self._files)


def files_from_installation(backup: Backup) -> tuple[str, ...]:
    """Return the files of the fresh /etc/pve to keep: its CA, if the backup lacks the key of the old CA."""
    return () if _CA_FILES[1] in backup.pve_files else _CA_FILES


def origin_content(backup: Backup, now: int) -> bytes:
    """Return the file :data:`ORIGIN` for an /etc/pve that is rebuilt from *backup* at the time *now*."""
    try:
        config_time = int(datetime.fromisoformat(backup.made_at).timestamp())
    except ValueError:
        config_time = 0  # Every guest backup then counts as newer.
    return f"{backup.fingerprint.text}\n{config_time} {now}\n".encode()


def rebuilt_files(backup: Backup, *, by: str, now: int) -> dict[str, bytes | None]:
    """Return the content of the new /etc/pve, with every guest held. A directory has None as its content."""
    dropped = _RUNTIME_STATE + (_NEED_PRIVATE_KEY if files_from_installation(backup) else ())
    files = {
        path: without_backup_lock(data) if _GUEST_CONFIG.fullmatch(path) else data
        for path, data in backup.pve_files.items()
        if not any(fnmatchcase(path, pattern) for pattern in dropped)
    }
    # pmxcfs does not start if two nodes have the same guest.
    for path in {*filter(_GUEST_CONFIG.fullmatch, files)} - {*guest_configs(files).values()}:
        files[f"{path}.duplicate"] = files.pop(path)
    hold_program.hold(_InMemory(files), guest_configs(files), by, now)
    hold_program.record_missing_options(_InMemory(files), withheld_options(backup))
    files[ORIGIN] = origin_content(backup, now)
    nodes = {path.split("/")[1] for path in backup.pve_files if fnmatchcase(path, "nodes/*/*")} | {backup.node}
    directories = (*_DIRECTORIES, *(f"nodes/{node}/{name}" for node in sorted(nodes) for name in _NODE_DIRECTORIES))
    return {**dict.fromkeys(directories), **files}
