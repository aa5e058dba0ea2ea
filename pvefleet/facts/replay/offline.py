"""``--offline``: read a black box or a backup instead of the nodes. Anything that it lacks counts as not read."""

from __future__ import annotations

import io
import json
import re
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from pvefleet.core.errors import UsageError
from pvefleet.core.node import Outcome
from pvefleet.facts.cluster import NodeReading, RawFacts
from pvefleet.facts.observation import NOT_KEPT
from pvefleet.facts.replay import file_limits as limits
from pvefleet.facts.replay import recording
from pvefleet.facts.replay.recording import RecordedOptions
from pvefleet.facts.sources import Answer, Answers

_PVE = "etc/pve/"
_GUEST = re.compile(r"nodes/([^/]+)/(qemu-server|lxc)/(\d+)\.conf")
_HA = re.compile(r"ha/[^/]+|nodes/[^/]+/lrm_status")
_NEEDED = re.compile(
    rf"manifest\.json|etc/corosync/corosync\.conf|{_PVE}(?:[^/]+\.(?:cfg|conf)|{_GUEST.pattern}|{_HA.pattern})"
)
_OPENSSL_MAGIC = b"Salted__"
_MAX_MANIFEST = 5_000_000
_TYPES = {"qemu-server": "qemu", "lxc": "lxc"}


def load(path: Path) -> tuple[RawFacts, RecordedOptions, str]:
    """Return the raw facts in *path*, the options with which they were recorded, and a description of the file."""
    try:
        box = path / "blackbox.zip" if (path / "blackbox.zip").exists() else path
        if zipfile.is_zipfile(box):
            with limits.open_zip(box) as archive:
                inside = zipfile.Path(archive)
                return recording.load(inside, frozenset()), recording.recorded_options(inside), "black box"
        raw_facts = _facts_from_backup(_files(path))
    except OSError as error:
        raise UsageError(f"cannot read {path}: {error.strerror or error}") from error
    except (
        zipfile.BadZipFile,
        tarfile.TarError,
        zlib.error,
        EOFError,
        ValueError,
        KeyError,
        TypeError,
        RuntimeError,
    ) as error:
        hint = "decrypt the file first, with the openssl command that cluster.backup printed"
        message = f"{path} is incomplete, or is not a black box or the configuration backup of a node"
        if _is_encrypted(path):
            raise UsageError(f"{path} is encrypted", hint=hint) from error
        raise UsageError(message) from error
    return raw_facts, RecordedOptions(raw_facts.nodes), f"backup of {raw_facts.here}"


def _is_encrypted(path: Path) -> bool:
    if not path.is_file():
        return False
    with path.open("rb") as stream:
        return stream.read(len(_OPENSSL_MAGIC)) == _OPENSSL_MAGIC


def _files(path: Path) -> dict[str, bytes]:
    """Return the files of a backup: its directory on a node, or the archive that ``cluster.backup --to`` fetched."""
    files: dict[str, bytes] = {}
    total = 0
    for name, size, read in _needed_files(path):
        total += size
        limits.require_at_most(total, limits.MAX_CONFIGS, f"the configuration in {path}")
        if name == "manifest.json":
            limits.require_at_most(size, _MAX_MANIFEST, f"{name} in {path}")
        files[name] = read()
    return files


def _needed_files(path: Path) -> Iterator[tuple[str, int, Callable[[], bytes]]]:
    """Yield the name, the size and a reader of each file that the reports use."""
    if path.is_dir():
        if not (path / "manifest.json").exists():
            raise KeyError(path)
        for file in (path / "manifest.json", *path.glob("etc/pve/**/*"), *path.glob("etc/corosync/corosync.conf")):
            if _NEEDED.fullmatch(name := str(file.relative_to(path))) and file.is_file():
                yield name, limits.size_of(file), partial(limits.read, file)
        return
    for archive, member in limits.tar_members(path):
        name = member.name.partition("/")[2]
        if member.isfile() and _NEEDED.fullmatch(name) and (content := archive.extractfile(member)):
            yield name, member.size, content.read


def _facts_from_backup(files: Mapping[str, bytes]) -> RawFacts:
    manifest = limits.json_object(files["manifest.json"])
    if manifest["format"] != 1:
        raise UsageError(f"cannot read the backup: it was created by a newer pvefleet (format {manifest['format']})")
    made = datetime.strptime(manifest["name"][:15], "%Y%m%d-%H%M%S").replace(tzinfo=UTC)
    node, at = str(manifest["node"]), made.timestamp()
    pve = {name.removeprefix(_PVE): data for name, data in files.items() if name.startswith(_PVE)}
    outputs = {"conf-local": files.get("etc/corosync/corosync.conf"), **dict(_source_outputs(pve, node, int(at)))}
    outputs["pveversion"] = str(manifest["pve"]).encode() or None
    answers = Answers(
        {name: Answer(0, data, b"") for name, data in outputs.items() if data is not None}, at, at, missing=NOT_KEPT
    )
    outcome = Outcome(node, NodeReading(answers, at, at), None, 0.0, "backup")
    return RawFacts("", f"{made:%Y-%m-%dT%H:%M:%SZ}", 1.0, node, frozenset(), ((node, node),), (outcome,))


def _source_outputs(pve: Mapping[str, bytes], node: str, at: int) -> Iterator[tuple[str, bytes | None]]:
    """Yield the name of each source that reads only /etc/pve, and the output that it would have printed."""
    guests = [found for found in map(_GUEST.fullmatch, pve) if found]
    owners = {match[3]: {"node": match[1], "type": _TYPES[match[2]], "version": 1} for match in guests}
    ha = {f"./{name}": data for name, data in pve.items() if _HA.fullmatch(name)}
    listed = "".join(f"file {name}\n" for name in ha).encode()
    options = _lines(pve.get("datacenter.cfg", b""), b"ha:", b"crs:")
    yield "conf-cluster", pve.get("corosync.conf")
    yield "vmlist", json.dumps({"version": 1, "ids": owners}).encode()
    configs = _tar({match[0]: pve[match[0]] for match in guests}, at)
    yield "guest-configs", f"everything {node}\n".encode() + zlib.compress(configs, 1, wbits=31)
    yield "guest-pools", _lines(pve.get("user.cfg", b""), b"pool:")
    yield "guest-ha", pve.get("ha/resources.cfg", b"")
    yield "ha-files", f"clock {at}\n".encode() + options + listed + b"\n" + _tar(ha, at)
    yield "replication-cfg", f"{at}\n".encode() + pve.get("replication.cfg", b"")
    yield "replication-storages", pve.get("storage.cfg", b"")


def _lines(text: bytes, *beginnings: bytes) -> bytes:
    return b"".join(line + b"\n" for line in text.splitlines() if line.startswith(beginnings))


def _tar(files: Mapping[str, bytes], at: int) -> bytes:
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as archive:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mtime = len(data), at
            archive.addfile(member, io.BytesIO(data))
    return out.getvalue()
