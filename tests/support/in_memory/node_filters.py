"""The filters of the allow list that the facts script runs on a real node."""

from __future__ import annotations

import re
import tarfile
import zlib
from functools import lru_cache

from pvefleet.core.node_runtime.allow_list import guest_program
from pvefleet.core.node_runtime.allow_list.cluster_formats import STORAGE
from pvefleet.core.node_runtime.allow_list.lines import allowed_text

_ARCHIVE_CALL = re.compile(rb"compress_archive\((True|False), [^\w)]*([\w.-]*)")


def as_sent(source: str, output: bytes, script: bytes) -> bytes:
    """Return what a node sends of the *output* of *source* in the facts *script*."""
    if source in ("guest-configs", "guest-configs-all"):
        descriptions, guest = _ARCHIVE_CALL.search(script).groups()
        return _guest_configs(output, descriptions == b"True", guest.decode())
    if source == "archive-configs":
        return guest_program.allowed_backup_configs(output)
    if source == "last-seen":
        return b"".join(line for line in output.splitlines(keepends=True) if _is_requested(line, script))
    return allowed_text(STORAGE, output) if source == "replication-storages" else output


def _is_requested(summary: bytes, script: bytes) -> bool:
    """Check that *script* reads the file with this summary of the black box. A test may have damaged the summary."""
    node = re.search(rb'"node": "([^"]+)"', summary)
    return not node or b"/last-seen/" + node[1] + b".json" in script


@lru_cache(maxsize=32)
def _guest_configs(output: bytes, descriptions: bool, guest: str) -> bytes:
    head, end, packed = output.partition(b"\n")
    try:
        archive = zlib.decompress(packed, wbits=31)
        allowed = guest_program.allowed_archive(archive, with_snapshot_descriptions=descriptions, named_guest=guest)
    except (zlib.error, tarfile.TarError):
        return output  # There is no file, or the test has damaged the answer.
    return head + end + zlib.compress(allowed, 1, wbits=31)
