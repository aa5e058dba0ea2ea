"""The program that writes a node's backup to standard output as a tar.gz file, with only what the allow list permits.

A file of a known format keeps its permitted lines, and never gets a placeholder. Any other file, and every symbolic
link, is only listed. In the manifest, the checksum of such a file is empty, because a short password can be guessed
from a checksum. That also makes ``node.restore`` of earlier releases refuse the download.
"""

from __future__ import annotations

import grp
import gzip
import hashlib
import io
import json
import os
import pwd
import stat
import sys
import tarfile
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path

from pvefleet.core.node_runtime.allow_list.files import check_file
from pvefleet.core.node_runtime.allow_list.lines import Line
from pvefleet.features.recovery.backup.withheld import WithheldFile, WithheldSetting, listing

_MAX_FILE_BYTES = 4 << 20
_RESTORE = """\
Configuration backup of {node}, downloaded without secrets.

It lacks the pmxcfs database, all keys, and the files and settings that WITHHELD lists. Do not copy a file that WITHHELD
lists over a complete one. The complete backup, with instructions for a manual restore, is kept on {node} in
{directory} until newer backups replace it.

etc/pve          the files in /etc/pve
etc/..., usr/... the host files of this node
layout           its MAC addresses, packages and ZFS pools
peers/NAME       the same host files of each other node
manifest.json    SHA-256 checksum of each file in this download

node.restore names what you must enter again, and holds the guests that lack options.
"""


def plain_archive(backup: Path, root: Path = Path("/")) -> bytes:
    """Return the permitted content of the directory *backup*. *root* has the files from which it was made."""
    manifest = json.loads((backup / "manifest.json").read_bytes())
    contents: dict[str, bytes] = {}
    withheld: dict[str, WithheldFile] = {}
    paths = {str(file.relative_to(backup)): file for file in sorted(backup.rglob("*"))}
    for path in sorted(
        {*manifest["files"], *(path for path, file in paths.items() if file.is_symlink())} - {"RESTORE"}
    ):
        data = _read(backup / path, manifest["files"].get(path))
        lines = None if data is None else check_file(f"/{path}", data)
        if lines is not None:
            lines = tuple(_without_orphans(lines))
            text = "\n".join(line.rest for line in lines if line.rest is not None)
            contents[path] = text.encode(errors="surrogateescape")
        elif data == b"":
            contents[path] = data
        settings = tuple(_withheld_settings(lines or ()))
        if settings or path not in contents:
            withheld[path] = replace(_describe(backup, root, path), settings=settings)
    contents["RESTORE"] = _RESTORE.format(node=manifest["node"], directory=backup).encode()
    contents["WITHHELD"] = listing(withheld.values()).encode()
    sums = {path: hashlib.sha256(data).hexdigest() for path, data in contents.items()}
    manifest["files"] = sums | dict.fromkeys(withheld, "")
    manifest["filtered_files"] = {path: sums[path] for path in withheld if path in sums}
    manifest["withheld"] = [asdict(file) for file in withheld.values()]
    contents["manifest.json"] = (json.dumps(manifest, indent=1) + "\n").encode()
    directories = [path for path, file in paths.items() if not file.is_symlink() and file.is_dir()]
    return _pack(backup, directories, contents)


def _read(file: Path, digest: str | None) -> bytes | None:
    """Return the verified content of a file; None for a symbolic link, and for a file too large to be a setting."""
    if digest is None or file.lstat().st_size > _MAX_FILE_BYTES:
        return None
    data = file.read_bytes()
    if hashlib.sha256(data).hexdigest() != digest:
        sys.exit(f"{file} does not match its checksum")
    return data


def _without_orphans(lines: Sequence[Line]) -> Iterator[Line]:
    """Also withhold the options below an unknown line. They would otherwise join the section above it."""
    is_orphan = False
    for line in lines:
        if line.marked[:1].strip() not in ("", "#"):
            is_orphan = line.rest is None and "line" in line.withheld
        elif is_orphan and line.rest and line.rest.strip():
            yield line._replace(rest=None, withheld=("line",))
            continue
        yield line


def _withheld_settings(lines: Sequence[Line]) -> Iterator[WithheldSetting]:
    section = header = ""
    for line in lines:
        words, is_indented = (line.rest or "").split(), line.marked[:1].isspace()
        if words and words[0].startswith("["):
            section = " ".join(words)
        elif words and not is_indented:
            header = " ".join(words[:2])
        # The rest of a line says which disk, mount or user has lost an option.
        place = section or (header if is_indented else words[0].rstrip(":") if words else "")
        yield from (WithheldSetting(name, place) for name in line.withheld)


def _describe(backup: Path, root: Path, path: str) -> WithheldFile:
    """Return the metadata of a file. The copy in the backup has neither its owner nor the permissions of pmxcfs."""
    status = (backup / path).lstat()
    owner, mode = _owner(status), stat.S_IMODE(status.st_mode)
    if path.startswith("etc/pve/"):
        owner, mode = "root:www-data", 0o600 if "priv" in path.split("/") else 0o640
    else:
        with suppress(OSError):
            owner = _owner((root / path).lstat())
    changed = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(status.st_mtime))
    return WithheldFile(path, status.st_size, owner, f"{mode:04o}", changed)


def _owner(status: os.stat_result) -> str:
    try:
        return f"{pwd.getpwuid(status.st_uid).pw_name}:{grp.getgrgid(status.st_gid).gr_name}"
    except KeyError:
        return f"{status.st_uid}:{status.st_gid}"


def _pack(backup: Path, directories: Sequence[str], contents: dict[str, bytes]) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for path in sorted(("", *directories, *contents)):
            status = (backup / ("manifest.json" if path == "WITHHELD" else path)).lstat()
            member, data = tarfile.TarInfo(f"{backup.name}/{path}".rstrip("/")), contents.get(path, b"")
            member.type = tarfile.REGTYPE if path in contents else tarfile.DIRTYPE
            member.size, member.mode, member.mtime = len(data), status.st_mode & 0o777, int(status.st_mtime)
            archive.addfile(member, io.BytesIO(data))
    return gzip.compress(packed.getvalue(), 6)


if __name__ == "__main__":
    with os.fdopen(1, "wb") as output:
        output.write(plain_archive(Path(sys.argv[1])))
