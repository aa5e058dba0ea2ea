"""``--offline``: read a black box, a backup, a copy of /etc/pve or a config.db. What it lacks counts as not read."""

from __future__ import annotations

import io
import json
import lzma
import re
import tarfile
import zipfile
import zlib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from parsers import corosync_conf, pmxcfs_members
from parsers.errors import ParseError
from pvefleet.core.errors import UsageError
from pvefleet.core.formatting import count, utc_time
from pvefleet.core.node import Outcome
from pvefleet.core.node_runtime.allow_list.cluster_formats import STORAGE
from pvefleet.core.node_runtime.allow_list.guest_program import allowed_config
from pvefleet.core.node_runtime.allow_list.lines import allowed_text
from pvefleet.facts.backup.jobs import jobs_output
from pvefleet.facts.cluster import NodeReading, RawFacts
from pvefleet.facts.cluster_facts import UNKNOWN_HOST, SavedCopy
from pvefleet.facts.observation import NOT_KEPT
from pvefleet.facts.replay import file_limits as limits
from pvefleet.facts.replay import recording
from pvefleet.facts.replay.file_format import FileFormat, format_of
from pvefleet.facts.replay.recording import RecordedOptions
from pvefleet.facts.replay.saved_files import (
    COPY_COMMAND,
    MANIFEST,
    SavedFile,
    SavedFiles,
    read_saved_files,
    refuse_live_directory,
)
from pvefleet.facts.sources import Answer, Answers

_PVE = "etc/pve/"
_NODE = re.compile(r"nodes/([A-Za-z0-9][A-Za-z0-9.-]*)")
_GUEST = re.compile(rf"{_NODE.pattern}/(qemu-server|lxc)/(\d+)\.conf")
_HA = re.compile(r"ha/[^/]+|nodes/[^/]+/lrm_status")
_MAPPING = re.compile(r"mapping/(\w+)\.cfg")
_NO_FILE = Answer(1, b"", b"No such file or directory")
_FROM_DIRECTORIES = frozenset({"vmlist", "node-folders", "guest-configs", "guest-ha", "ha-files", "room-mappings"})
_LOCAL_GUEST = re.compile(r"(qemu-server|lxc)/\d+\.conf")
_TYPES = {"qemu-server": "qemu", "lxc": "lxc"}


def load(path: Path, *, accepts_copy: bool = True) -> tuple[RawFacts, RecordedOptions, str]:
    """Return the raw facts in *path*, the options with which they were recorded, and a description of the file."""
    refuse_live_directory(path)
    box = path / "blackbox.zip"
    try:
        return _load(box if box.exists() else path, accepts_copy=accepts_copy)
    except OSError as error:
        # gzip and bzip2 report invalid data without an error number.
        if error.errno is None:
            raise _damaged_archive(path) from error
        raise UsageError(f"cannot read {error.filename or path}: {error.strerror}") from error
    except (zipfile.BadZipFile, tarfile.TarError, zlib.error, lzma.LZMAError, EOFError) as error:
        raise _damaged_archive(path) from error
    except (ValueError, KeyError, TypeError, OverflowError, RuntimeError) as error:
        raise UsageError(f"{path} is not a valid backup or copy: {error}", hint="create the file again") from error


def _damaged_archive(path: Path) -> UsageError:
    message = f"{path} is incomplete: the archive is truncated or damaged"
    return UsageError(message, hint="copy the file again, and compare its size with the original")


def _load(path: Path, *, accepts_copy: bool) -> tuple[RawFacts, RecordedOptions, str]:
    file_format = format_of(path)
    if file_format is FileFormat.ZIP:
        with limits.open_zip(path) as archive:
            if recording.is_recording(inside := zipfile.Path(archive)):
                return recording.load(inside, frozenset()), recording.recorded_options(inside), "black box"
    saved = read_saved_files(path, file_format)
    if MANIFEST in saved.files:
        raw_facts = _facts_from_backup(saved.files)
        description = f"backup of {raw_facts.here}"
    elif accepts_copy:
        raw_facts = _facts_from_copy(saved, path)
        description = "pmxcfs database" if saved.is_from_database else "copy of /etc/pve"
    else:
        message = f"{path} is not a black box or the configuration backup of a node"
        raise UsageError(message, hint="pass a file that cluster.backup has created")
    return raw_facts, RecordedOptions(raw_facts.nodes), description


def _facts_from_backup(saved: Mapping[str, SavedFile]) -> RawFacts:
    files = {name: file.data for name, file in saved.items()}
    manifest = limits.json_object(files[MANIFEST])
    if manifest["format"] != 1:
        raise UsageError(f"cannot read the backup: it was created by a newer pvefleet (format {manifest['format']})")
    made = datetime.strptime(manifest["name"][:15], "%Y%m%d-%H%M%S").replace(tzinfo=UTC)
    node, at = str(manifest["node"]), made.timestamp()
    pve = {name.removeprefix(_PVE): data for name, data in files.items() if name.startswith(_PVE)}
    outputs = {"conf-local": files.get("etc/corosync/corosync.conf"), **dict(_source_outputs(pve, node, int(at)))}
    outputs["pveversion"] = str(manifest["pve"]).encode() or None
    answers = {name: Answer(0, data, b"") for name, data in outputs.items() if data is not None}
    caveats = tuple(_withheld_guest_options(manifest))
    return replace(_raw_facts(answers, node, at), saved_copy=SavedCopy(caveats=caveats))


def _withheld_guest_options(manifest: Mapping[str, Any]) -> Iterator[str]:
    """Yield a caveat if a download without secrets lacks options of guests, which reports would take for unset."""
    vmids = [
        guest[3]
        for file in manifest.get("withheld", ())
        if (guest := _GUEST.fullmatch(file["path"].removeprefix(_PVE)))
        and any(setting["name"] != "description" for setting in file["settings"])
    ]
    if vmids:
        yield f"not checked: the options that the download has withheld, of {count(len(vmids), 'guest')}"


def _facts_from_copy(saved: SavedFiles, path: Path) -> RawFacts:
    files = saved.files
    node, at = _origin_node(files), int(max(file.changed_at for file in files.values()))
    pve = _without_heartbeats({name: file.data for name, file in files.items()})
    local = _guests_of_standalone_host(pve)
    pve = {**pve, **{f"nodes/{node}/{name}": pve[name] for name in local}}
    _require_unique_guests(pve, path)
    caveats = list(saved.caveats)
    if len(copied := {name.partition("/")[0] for name in local}) == 1:
        caveats.append(f"not checked: guests outside {copied.pop()}/, because the copy has no other guest directory")
    answers = {name: Answer(0, data, b"") for name, data in _source_outputs(pve, node, at)}
    if not _node_directories(pve):
        # cp without -r omits the directories, which does not mean that there are no guests.
        answers = {name: answer for name, answer in answers.items() if name not in _FROM_DIRECTORIES}
    if "corosync.conf" not in pve:
        if (members := _members(files)) and members.cluster:
            message = f"{path} is incomplete: it was copied from a cluster, but has no corosync.conf"
            raise UsageError(message, hint=f"make a new copy on a node: {COPY_COMMAND}")
        answers |= {"conf-cluster": _NO_FILE, "conf-local": _NO_FILE}
    return replace(_raw_facts(answers, node, at), saved_copy=SavedCopy(caveats=tuple(caveats)))


def _guests_of_standalone_host(pve: Mapping[str, bytes]) -> list[str]:
    """Return the guests in qemu-server and lxc, if only these links were copied. A cluster has more guests."""
    if "corosync.conf" in pve or any(map(_GUEST.fullmatch, pve)):
        return []
    return list(filter(_LOCAL_GUEST.fullmatch, pve))


def _require_unique_guests(names: Iterable[str], path: Path) -> None:
    """Refuse a copy that was written over an older one, which keeps the old file of a guest that has moved."""
    first: dict[str, str] = {}
    for match in filter(None, map(_GUEST.fullmatch, sorted(names))):
        if first.setdefault(match[3], match[0]) != match[0]:
            message = f"{path} has two configurations of guest {match[3]}: {first[match[3]]} and {match[0]}"
            raise UsageError(message, hint="copy /etc/pve into an empty directory, or use rsync --delete")


def _without_heartbeats(pve: Mapping[str, bytes]) -> Mapping[str, bytes]:
    """Drop the status of the LRMs and the CRM's timestamp. File times are too unreliable to judge their age."""
    kept = {name: data for name, data in pve.items() if not name.endswith("lrm_status")}
    with suppress(KeyError, ValueError):
        status = limits.json_object(kept["ha/manager_status"])
        del status["timestamp"]
        kept["ha/manager_status"] = json.dumps(status).encode()
    return kept


def _members(files: Mapping[str, SavedFile]) -> pmxcfs_members.Members | None:
    with suppress(KeyError, ParseError):
        return pmxcfs_members.read(files[".members"].data.decode("utf-8", "replace"))
    return None


def _origin_node(files: Mapping[str, SavedFile]) -> str:
    """Return the node on which a copy was made. If the copy does not say, any member has the same files."""
    names = [members.nodename] if (members := _members(files)) else []
    names += [files["local"].link.rpartition("/")[2]] if "local" in files else []
    with suppress(KeyError, ParseError):
        conf = corosync_conf.read(files["corosync.conf"].data.decode("utf-8", "replace"))
        names += (node.name or "" for node in conf.nodes)
    # A standalone host keeps the directory of an earlier hostname.
    guests = Counter(match[1] for match in map(_GUEST.fullmatch, files) if match)
    names += sorted(_node_directories(files), key=lambda name: -guests[name])
    return next((name for name in names if _NODE.fullmatch(f"nodes/{name}")), UNKNOWN_HOST)


def _node_directories(paths: Iterable[str]) -> list[str]:
    return sorted({match[1] for match in map(_NODE.match, paths) if match})


def _raw_facts(answers: Mapping[str, Answer], node: str, at: float) -> RawFacts:
    outcome = Outcome(node, NodeReading(Answers(answers, at, at, missing=NOT_KEPT), at, at), None, 0.0, "backup")
    taken_at = utc_time(at)
    return RawFacts("", taken_at, 1.0, node, frozenset(), ((node, node),), (outcome,), is_config_only=True)


def _source_outputs(pve: Mapping[str, bytes], node: str, at: int) -> Iterator[tuple[str, bytes]]:
    """Yield the name of each source that reads only /etc/pve, and the output that it would have printed."""
    guests = [found for found in map(_GUEST.fullmatch, sorted(pve)) if found]
    owners = {match[3]: {"node": match[1], "type": _TYPES[match[2]], "version": 1} for match in guests}
    ha = {f"./{name}": data for name, data in pve.items() if _HA.fullmatch(name)}
    listed = "".join(f"file {name}\n" for name in ha).encode()
    options = _lines(pve.get("datacenter.cfg", b""), b"ha:", b"crs:")
    if "corosync.conf" in pve:
        yield "conf-cluster", pve["corosync.conf"]
    yield "vmlist", json.dumps({"version": 1, "ids": owners}).encode()
    yield "node-folders", " ".join(_node_directories(pve)).encode()
    allowed = {match[0]: allowed_config(pve[match[0]], with_snapshot_descriptions=True) for match in guests}
    configs = _tar(allowed, at)
    yield "guest-configs", f"everything {node}\n".encode() + zlib.compress(configs, 1, wbits=31)
    yield "guest-pools", _lines(pve.get("user.cfg", b""), b"pool:")
    yield "guest-ha", pve.get("ha/resources.cfg", b"")
    yield "ha-files", f"clock {at}\n".encode() + options + listed + b"\n" + _tar(ha, at)
    yield "replication-cfg", f"{at}\n".encode() + pve.get("replication.cfg", b"")
    yield "replication-storages", allowed_text(STORAGE, pve.get("storage.cfg", b""))
    yield "backup-jobs", jobs_output(pve.get("jobs.cfg", b""), pve.get("vzdump.cron", b""))
    mappings = {match[1].encode(): pve[match[0]].splitlines() for match in map(_MAPPING.fullmatch, pve) if match}
    yield "room-mappings", b"".join(b"%s %s\n" % (kind, line) for kind, lines in mappings.items() for line in lines)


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
