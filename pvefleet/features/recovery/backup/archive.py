"""Unpack and verify a backup in memory, and pack the file that ``cluster.backup --to`` stores."""

from __future__ import annotations

import gzip
import hashlib
import io
import re
import tarfile
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from pvefleet.core.errors import UsageError
from pvefleet.core.fingerprint import read_fingerprint
from pvefleet.facts.replay import file_limits as limits
from pvefleet.features.recovery.backup.contents import DATABASE, PEERS, PVE, Backup, BackupFile, HostFiles
from pvefleet.features.recovery.backup.withheld import WithheldFile, WithheldSetting

GZIP_MAGIC = b"\x1f\x8b\x08"
MANIFEST = "manifest.json"
_FORMAT = 1
_CHUNK = 1024
_IDENTITY = ("etc/corosync/authkey", "etc/pve/pve-root-ca.pem")
_NAME = re.compile(r"\d{8}-\d{6}[\w-]*")
_NODE = re.compile(r"\w[\w-]*")
_SETTING = re.compile(r"etc/pve/(?!ha/manager_status|ha/crm_commands|nodes/[^/]+/lrm_status|priv/lock/|.*\.tmp\.\d+$)")
_ALWAYS_DOWNLOADED = re.compile(
    r"etc/(hosts|fstab|network/interfaces|pve/([^/]+|ha/[^/]+|nodes/[^/]+/(qemu-server|lxc)/[^/]+)\.(cfg|conf))"
)
"""Downloads up to 0.6.0 do not say what they have omitted. If one of these files is missing, they are damaged."""

Entries = Mapping[str, BackupFile | str]
"""The regular files and the targets of the symbolic links in a backup, by path."""


class DamagedBackup(UsageError):
    """A backup is truncated or does not match its manifest."""

    def __init__(self, source: str, reason: str) -> None:
        super().__init__(f"cannot use the backup {source}: {reason}", hint="use another copy, or an older backup")
        self.reason = reason


def read_archive(data: bytes, source: str) -> Backup:
    """Return the verified backup in a gzip-compressed tar archive. *source* names the archive in errors."""
    return verify(_unpack(data, source), source)


def _compressed_length(data: bytes, source: str) -> int:
    """Check the gzip stream without keeping its content, and return its length. A decrypted file also has padding."""
    stream, size = zlib.decompressobj(wbits=31), 0
    # 1 kB unpacks to 1 MB at most.
    for start in range(0, len(data), _CHUNK):
        chunk = data[start : start + _CHUNK]
        try:
            size += len(stream.decompress(chunk))
        except zlib.error as error:
            raise DamagedBackup(source, "the compressed data is damaged") from error
        limits.require_at_most(size, limits.MAX_UNPACKED, f"the unpacked size of {source}")
        if stream.eof:
            return start + len(chunk) - len(stream.unused_data)
    raise DamagedBackup(source, "the file is truncated")


def _unpack(data: bytes, source: str) -> Entries:
    stream = io.BytesIO(data[: _compressed_length(data, source)])
    entries: dict[str, BackupFile | str] = {}
    try:
        for archive, member in limits.tar_members(source, stream):
            path = member.name.partition("/")[2]
            if member.issym():
                entries[path] = member.linkname
            elif member.isfile() and not member.issparse() and (content := archive.extractfile(member)):
                entries[path] = BackupFile(content.read(), member.mode & 0o777)
    except (tarfile.TarError, ValueError, EOFError) as error:
        raise DamagedBackup(source, "the file is not a complete tar archive") from error
    return entries


def verify(entries: Entries, source: str) -> Backup:
    """Check *entries* against their manifests, and return the backup. Files that no manifest lists are ignored."""
    if invalid := [path for path in entries if not limits.is_plain_path(path)]:
        raise DamagedBackup(source, f"it contains the invalid path {invalid[0]!r}")
    try:
        manifest, own = _verify_node(entries, "", source)
        hosts = {own.node: _without_cluster_files(own)}
        for path in sorted(entries):
            if re.fullmatch(f"{PEERS}[^/]+/{MANIFEST}", path):
                peer = _verify_node(entries, path.removesuffix(MANIFEST), source)[1]
                hosts.setdefault(peer.node, peer)
        return Backup(
            manifest["name"],
            own.node,
            str(manifest["reason"]),
            _digest(repr(sorted(manifest["files"].items())).encode() + manifest["name"].encode()),
            own.fingerprint,
            own.database_version,
            own.files[DATABASE].data if DATABASE in own.files else None,
            {path.removeprefix(PVE): file.data for path, file in own.files.items() if path.startswith(PVE)},
            hosts,
            tuple(path for path in own.missing_secrets if _is_cluster_file(path)),
            tuple(map(str, manifest.get("problems", ()))),
            {path: file for path, file in own.withheld.items() if _is_cluster_file(path)},
        )
    except (KeyError, ValueError, TypeError, AttributeError) as error:
        raise DamagedBackup(source, f"{MANIFEST} is not valid") from error


def _verify_node(entries: Entries, prefix: str, source: str) -> tuple[dict[str, Any], HostFiles]:
    """Return the manifest in the directory *prefix*, and the files that it lists."""
    text = entries.get(prefix + MANIFEST)
    if not isinstance(text, BackupFile):
        raise UsageError(f"{source} is not a backup from cluster.backup: it has no {MANIFEST}")
    manifest = limits.json_object(text.data)
    if manifest["format"] != _FORMAT:
        message = f"cannot read {source}: it was created by a newer pvefleet (format {manifest['format']})"
        raise UsageError(message, hint="update pvefleet")
    if not (_NAME.fullmatch(manifest["name"]) and _NODE.fullmatch(manifest["node"])):
        raise ValueError("invalid name")
    withheld = {
        file.path: file
        for file in map(_withheld_file, manifest.get("withheld", ()))
        if not (prefix and _is_cluster_file(file.path))
    }
    digests = manifest["files"] | manifest.get("filtered_files", {})
    is_old_download = "withheld" not in manifest and DATABASE not in entries
    files, missing = {}, []
    for path, digest in digests.items():
        entry = entries.get(prefix + path)
        if isinstance(entry, BackupFile):
            if _digest(entry.data) != digest:
                raise DamagedBackup(source, f"{prefix}{path} does not match its checksum")
            files[path] = entry
        elif not (prefix and _is_cluster_file(path)):
            is_omitted = not _ALWAYS_DOWNLOADED.fullmatch(path) if is_old_download else not digest
            if not is_omitted:
                raise DamagedBackup(source, f"{prefix}{path} is missing")
            missing.append(path)
    links = {
        path.removeprefix(prefix): entry
        for path, entry in entries.items()
        if isinstance(entry, str) and path.startswith(prefix) and not path.removeprefix(prefix).startswith(PEERS)
    }
    # The first release stored no fingerprint, but the same digests are among the checksums.
    fingerprint = manifest.get("fingerprint") or ":".join(manifest["files"].get(path, "") for path in _IDENTITY)
    # A withheld file has no checksum, but pmxcfs gives it the same size and time on every node.
    versions = manifest["files"] | {
        file["path"]: f"{digests[file['path']]} {file['size']} {file['time']}" for file in manifest.get("withheld", ())
    }
    return manifest, HostFiles(
        manifest["node"],
        str(manifest["pve"]),
        read_fingerprint(fingerprint),
        int(manifest["database_version"]),
        files,
        links,
        tuple(missing),
        dict(manifest.get("unread", {})),
        "unread" in manifest,
        _digest(repr(sorted(item for item in versions.items() if _SETTING.match(item[0]))).encode()),
        withheld,
    )


def _withheld_file(entry: dict[str, Any]) -> WithheldFile:
    settings = tuple(WithheldSetting(str(item["name"]), str(item["section"])) for item in entry["settings"])
    path, owner, mode, time = (str(entry[key]) for key in ("path", "owner", "mode", "time"))
    return WithheldFile(path, int(entry["size"]), owner, mode, time, settings)


def _is_cluster_file(path: str) -> bool:
    """Check whether *path* is one of the files that a download does not repeat for each peer."""
    return path in (DATABASE, "RESTORE") or f"{path}/".startswith(PVE)


def _without_cluster_files(host: HostFiles) -> HostFiles:
    return replace(
        host,
        files={path: file for path, file in host.files.items() if not _is_cluster_file(path)},
        missing_secrets=tuple(path for path in host.missing_secrets if not _is_cluster_file(path)),
        withheld={path: file for path, file in host.withheld.items() if not _is_cluster_file(path)},
    )


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


Members = Sequence[tuple[tarfile.TarInfo, bytes]]


def peer_members(archive: bytes, node: str) -> Members:
    """Return the manifest and the host files in the verified *archive* of *node*, renamed to ``peers/NODE/``."""
    members = []
    for member, data in _members(archive):
        top, _, path = member.name.partition("/")
        if not _is_cluster_file(path):
            member.name, member.pax_headers = f"{top}/{PEERS}{node}/{path}".rstrip("/"), {}
            members.append((member, data))
    return members


def with_peers(archive: bytes, peers: Sequence[Members]) -> bytes:
    """Return the verified *archive* with the members of other nodes appended."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as target:
        for members in (_members(archive), *peers):
            for member, data in members:
                target.addfile(member, io.BytesIO(data))
    return gzip.compress(packed.getvalue(), 6)


def _members(archive: bytes) -> Members:
    with tarfile.open(fileobj=io.BytesIO(archive), mode="r:gz") as source:
        return [
            (member, content.read() if member.isfile() and (content := source.extractfile(member)) else b"")
            for member in source
        ]
