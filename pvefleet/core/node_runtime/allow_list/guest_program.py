"""The filters through which guest configurations pass on a node, before they are sent."""

from __future__ import annotations

import io
import re
import tarfile
import zlib
from collections.abc import Callable
from functools import cache

from pvefleet.core.node_runtime.allow_list.guests import check_guest_line

_SNAPSHOT = re.compile(r"\[(?!PENDING\])[\w.-]+\]\s*")


@cache
def _marked(line: str) -> str:
    """Cached, because snapshots and similar guests repeat most lines."""
    return str(check_guest_line(line).marked)


def allowed_config(data: bytes, *, with_snapshot_descriptions: bool = False) -> bytes:
    """Return the configuration *data* with a placeholder for everything that the allow list does not admit."""
    if b"\0" in data:
        return b"\0"  # tar pads a file that was replaced while it was read, and the report says only that.
    lines, is_snapshot = [], False
    for line in data.decode(errors="surrogateescape").split("\n"):
        if with_snapshot_descriptions and line.startswith("["):
            is_snapshot = _SNAPSHOT.fullmatch(line) is not None
        lines.append(line if is_snapshot and line.startswith(("#", "description:")) else _marked(line))
    return "\n".join(lines).encode(errors="surrogateescape")


def rewritten_archive(archive: bytes, change: Callable[[str, bytes], bytes]) -> bytes:
    """Return the tar *archive* with *change* applied to the name and content of each regular file."""
    rewritten = bytearray()
    with tarfile.open(fileobj=io.BytesIO(archive), mode="r:") as original:
        for member in filter(tarfile.TarInfo.isreg, original):
            start, end = member.offset_data, member.offset_data + member.size
            content = change(member.name, archive[start:end])
            if len(content) == member.size:
                rewritten += archive[member.offset : start]
            else:
                member.size = len(content)
                rewritten += member.tobuf(tarfile.GNU_FORMAT)
            rewritten += content + bytes(-len(content) % tarfile.BLOCKSIZE)
    return bytes(rewritten) + bytes(2 * tarfile.BLOCKSIZE)


def allowed_archive(archive: bytes, *, with_snapshot_descriptions: bool = False, named_guest: str = "") -> bytes:
    """Return the allowed part of a tar *archive*. The guest with the VMID or name *named_guest* stays complete."""
    name_line = re.compile(rf"(?mi)^(?:host)?name: *{re.escape(named_guest)}$".encode())

    def allowed(path: str, data: bytes) -> bytes:
        if named_guest and (path.endswith(f"/{named_guest}.conf") or name_line.search(data.partition(b"\n[")[0])):
            return data
        return allowed_config(data, with_snapshot_descriptions=with_snapshot_descriptions)

    return rewritten_archive(archive, allowed)


def allowed_backup_configs(output: bytes) -> bytes:
    """Return the allowed part of the configurations in backups. Each follows ``@config``; errors follow ``@error``."""
    lines, is_error = [], False
    for line in output.decode(errors="surrogateescape").split("\n"):
        is_error = line.startswith("@error ") or (is_error and not line.startswith("@config "))
        lines.append(line if is_error or line.startswith(("@config ", "#qmdump#")) else _marked(line))
    return "\n".join(lines).encode(errors="surrogateescape")


def compress_archive(with_snapshot_descriptions: bool, named_guest: str) -> None:
    """Act as tar's compression program. The lowest level is worthwhile, because thousands of files are similar."""
    with open(0, "rb") as source, open(1, "wb") as output:
        archive = allowed_archive(
            source.read(), with_snapshot_descriptions=with_snapshot_descriptions, named_guest=named_guest
        )
        output.write(zlib.compress(archive, 1, wbits=31))


def print_backup_configs() -> None:
    """Filter standard input with :func:`allowed_backup_configs`."""
    with open(0, "rb") as source, open(1, "wb") as output:
        output.write(allowed_backup_configs(source.read()))
