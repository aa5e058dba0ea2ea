"""Whether a node can store the lease and the journal of a run. Plans read this without writing anything."""

from __future__ import annotations

from enum import StrEnum

from pvefleet.facts.host.neighbors import NEIGHBORS
from pvefleet.facts.pve.database_error import DATABASE_ERROR
from pvefleet.facts.runs.held_run import FOLDER
from pvefleet.facts.section import Section
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, expecting
from pvefleet.facts.storage.device_mapper import MAPPED_DEVICES

_MIN_FREE_BYTES = 64 * 2**10
"""A lease, a header and a short journal need about this much."""
_MAX_RESERVE_BYTES = 17 * 2**20
"""ext4 counts up to 16 MiB as free that it keeps for its own metadata, so that not even root can use them."""

# The directory does not exist before the first run.
_COMMAND = f"""\
directory={FOLDER}
[ -d "$directory" ] || directory=${{directory%/*}}
[ -w "$directory" ] || {{ echo read-only; exit; }}
stat -f -c '%S %b %f %a %c %d' "$directory"
"""


class RunStorage(StrEnum):
    """The state of the file system that holds the lease. Each value completes the clause "its file system ..."."""

    WRITABLE = "is writable"
    FULL = "is full"
    NO_INODES = "has no free inodes"
    READ_ONLY = "is read-only"


def _parse(text: str) -> RunStorage:
    if text.strip() == "read-only":
        return RunStorage.READ_ONLY
    with expecting("stat -f", "expected block and inode counts", text):
        block_size, blocks, free, available, inodes, free_inodes = map(int, text.split())
    # A file system without a size limit reports no blocks. Root can use reserved blocks, which are not "available".
    if blocks and available * block_size < _MIN_FREE_BYTES and free * block_size < _MAX_RESERVE_BYTES:
        return RunStorage.FULL
    # btrfs reports no inodes at all.
    return RunStorage.NO_INODES if inodes and not free_inodes else RunStorage.WRITABLE


RUN_STORAGE = section_of(Source("run-storage", _COMMAND, 3), f"stat -f {FOLDER}", _parse)
"""The state of the file system that holds the lease and the run journals."""
PLAN_SECTIONS = frozenset[Section]({RUN_STORAGE, DATABASE_ERROR, MAPPED_DEVICES, NEIGHBORS})
"""What every plan reads besides the sections of its procedure: whether the nodes can write, and who serves them."""
