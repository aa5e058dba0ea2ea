"""The running operations of a node whose duration depends on the data, and how much work each has done.

A growing log proves nothing: a disk mirror and ``zfs send`` repeat their position every second. A silent log proves
nothing either: ``tar`` and ``btrfs send`` print no progress. So both the position and the processes are read.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Hashable
from dataclasses import dataclass, replace
from enum import StrEnum

from pvefleet.core.copy_progress import CopyProgress, average_rate, percent_of, read_progress
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.facts.guests.replication import LOGS, STATE
from pvefleet.facts.guests.transfers_program import IO_UNIT, work_units
from pvefleet.facts.runs.detached import FOLDER
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, expecting

_NAME = "transfers"
_TASK_LOGS = "/var/log/pve/tasks"
_PROGRAM = python_program("pvefleet.facts.guests.transfers_program", f"main{_TASK_LOGS, STATE, LOGS, FOLDER}")
_TASK_TYPES = "(qmigrate|vzmigrate|(qm|vz)(rollback|delsnapshot))"
# A node without a transfer does not start Python.
_READ = f"""\
set -- {FOLDER}/restore-*/log
[ -e "$1" ] || grep -qsE '"pid"|:{_TASK_TYPES}:[^ ]*( [01])?$' {STATE} {_TASK_LOGS}/active || exit 0
exec python3 -ISB -c {shlex.quote(_PROGRAM)}
"""


class TransferKind(StrEnum):
    """An operation whose duration depends on the amount of data."""

    MIGRATION = "migration"
    REPLICATION = "replication"
    RESTORE = "restore"
    ROLLBACK = "rollback"
    DELETION = "snapshot deletion"


@dataclass(frozen=True, slots=True)
class Transfer:
    """One running transfer.

    Attributes:
        attempt: differs from that of the guest's earlier transfers. It is the UPID if there is a Proxmox VE task.
        position: a value that changes as long as data is copied.
        progress: None while no copy can be observed.
    """

    kind: TransferKind
    vmid: int
    attempt: str
    pid: int
    position: Hashable
    progress: CopyProgress | None

    @property
    def task_path(self) -> str:
        """The API path of the transfer's Proxmox VE task; empty if it has none."""
        fields = self.attempt.split(":")
        return f"/nodes/{fields[1]}/tasks/{self.attempt}" if fields[0] == "UPID" else ""


def _transfer(line: str) -> Transfer:
    with expecting(_NAME, "expected the state of a transfer", line):
        row = json.loads(line)
        logged = next(filter(None, (read_progress(text, row["estimate"]) for text in reversed(row["log"]))), None)
        position = (logged and replace(logged, rate=None), *work_units(row))
        written = int(row["written"])
        progress = logged or (CopyProgress(written) if written >= IO_UNIT else None)
        if progress and progress.rate is None and written >= IO_UNIT:
            progress = replace(progress, rate=average_rate(written, row["age"]))
        if progress and progress.percent is None:
            progress = replace(progress, percent=percent_of(progress.copied, row["size"]))
        return Transfer(
            TransferKind(row["kind"]), int(row["vmid"]), row["attempt"], int(row["pid"]), position, progress
        )


TRANSFERS = section_of(
    Source(_NAME, _READ, 6),
    "the running transfers",
    lambda text: tuple(map(_transfer, text.splitlines())),
    notes_only=True,
)
