"""Emulate a Proxmox Backup Server as seen through Proxmox VE's storage plugin, based on the plugin's source.

A snapshot is the directory ``/srv/shared/pbs/DATASTORE/{vm,ct}/VMID/TIME``, which survives the reinstallation of every
node. To give it a verification state, write ``ok`` or ``failed`` to the file ``verification`` in it. The server accepts
any password, and nothing is really encrypted. Error texts that come from the server or its client are approximate.
"""

from __future__ import annotations

import json
import os
import time
from pathlib import Path
from typing import Any

from .cfs import CommandError
from .layout import ETC_PVE
from .storage import Storage

DATASTORES = Path("/srv/shared/pbs")
ARCHIVE = "archive.zst"
_MANIFEST = "manifest.json"
_SHORT_FINGERPRINT = 23


def secret_file(name: str, extension: str) -> Path:
    """Return the password file (``pw``) or the key file (``enc``) of a storage."""
    return ETC_PVE / "priv/storage" / f"{name}.{extension}"


def new_key() -> tuple[str, str]:
    """Return the fingerprint and the file of a new encryption key."""
    fingerprint = os.urandom(32).hex(":")
    return fingerprint, json.dumps({"kdf": None, "data": os.urandom(32).hex(), "fingerprint": fingerprint}) + "\n"


def connection_error(server: Storage) -> str:
    """Return why this node cannot log in to the server, or an empty string if it can."""
    host = server.options.get("server", "")
    if host.endswith(".invalid"):
        return f"{server.name}: error fetching datastores - 500 Can't connect to {host}:8007 (Connection refused)"
    if not secret_file(server.name, "pw").exists():
        return f"{server.name}: error fetching datastores - 401 Unauthorized"
    return ""


def key_fingerprint(server: Storage) -> str:
    """Return the fingerprint of the storage's key; empty if it has none.

    Raises:
        CommandError: storage.cfg names a key whose file is missing.
    """
    try:
        return str(json.loads(secret_file(server.name, "enc").read_text())["fingerprint"])
    except FileNotFoundError:
        if expected := server.options.get("encryption-key"):
            raise CommandError(f"encryption configured ('{expected}') but no encryption key file found!") from None
        return ""


def new_snapshot(server: Storage, guest_type: str, vmid: int, attributes: dict[str, Any]) -> Path:
    """Begin a snapshot with further *attributes* for its listing, and return the path for its archive."""
    fingerprint, now = key_fingerprint(server), int(time.time())
    name = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(now))
    directory = _datastore(server) / ("vm" if guest_type == "qemu" else "ct") / str(vmid) / name
    directory.mkdir(parents=True, exist_ok=True)
    manifest = {"ctime": now, "subtype": guest_type, "vmid": vmid, **attributes}
    (directory / _MANIFEST).write_text(json.dumps(manifest | ({"encrypted": fingerprint} if fingerprint else {})))
    return directory / ARCHIVE


def listing(server: Storage, vmid: str) -> list[dict[str, Any]]:
    """Return the snapshots as the API lists them. An unfinished snapshot has the size 1.

    With *vmid*, the server reads only the manifests of that guest.
    """
    items = []
    for manifest in _datastore(server).glob(f"*/{vmid or '*'}/*/{_MANIFEST}"):
        snapshot, archive = manifest.parent.relative_to(_datastore(server)), manifest.with_name(ARCHIVE)
        item = json.loads(manifest.read_text())
        item |= {"content": "backup", "format": f"pbs-{snapshot.parts[0]}", "volid": f"{server.name}:backup/{snapshot}"}
        item["size"] = archive.stat().st_size if archive.exists() else 1
        if (verification := manifest.with_name("verification")).exists():
            upid = "UPID:pbs:00000001:00000001:00000000:00000001:verify:main:root@pam:"
            item["verification"] = {"state": verification.read_text().strip(), "upid": upid}
        items.append(item)
    return items


def readable_archive(server: Storage, volume_name: str) -> Path:
    """Return the archive of a snapshot.

    Raises:
        CommandError: the snapshot does not exist, or the storage lacks its key.
    """
    provided, snapshot = key_fingerprint(server), volume_name.removeprefix("backup/")
    archive = _datastore(server) / snapshot / ARCHIVE
    if not archive.exists():
        raise CommandError(f"proxmox-backup-client failed: Error: snapshot {snapshot} does not exist.")
    needed = json.loads(archive.with_name(_MANIFEST).read_text()).get("encrypted", "")
    if needed and needed != provided:
        needed, provided = needed[:_SHORT_FINGERPRINT], provided[:_SHORT_FINGERPRINT]
        wrong = f"wrong key - manifest's key {needed} does not match provided key {provided}"
        reason = wrong if provided else f"missing key - manifest was created with key {needed}"
        raise CommandError(f"proxmox-backup-client failed: Error: {reason}")
    return archive


def _datastore(server: Storage) -> Path:
    return DATASTORES / server.options.get("datastore", "")
