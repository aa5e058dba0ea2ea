"""The lab's journal: one text file per unit, one line per record, written by PID 1 and read by `journalctl`.

A line is `EPOCH.MICROSECONDS <PRIORITY> IDENT[PID]: MESSAGE`. Records without a unit are in system.log.
The file `boots` has one line `BOOT_ID EPOCH` per boot, oldest first.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from .layout import LOG_DIR

SYSTEM = "system"
MAX_OPEN = 64
_LINE = re.compile(r"(\d+\.\d{6}) <(\d)> (.*?)(?:\[(\d+)\])?: (.*)", re.DOTALL)

_open: dict[Path, int] = {}


@dataclass(frozen=True, slots=True)
class Record:
    """A journal record. `when` is in epoch seconds, and `unit` has no `.service` suffix."""

    when: float
    priority: int
    ident: str
    pid: int | None
    message: str
    unit: str


def log_file(unit: str, directory: Path = LOG_DIR) -> Path:
    """Return the path of a unit's log file."""
    return directory / f"{unit.removesuffix('.service')}.log"


def write(unit: str, message: str, *, ident: str, pid: int | None = None, priority: int = 6) -> None:
    """Append a record with the current time. A multi-line message becomes one record per line."""
    prefix = f"{time.time():.6f} <{priority}> {ident}{f'[{pid}]' if pid else ''}: "
    text = "".join(f"{prefix}{line}\n" for line in message.splitlines() or [""])
    os.write(_open_for_append(log_file(unit)), text.encode(errors="replace"))


def _open_for_append(path: Path) -> int:
    """Return a cached descriptor for appending to a log. A service in debug mode writes thousands of lines a second."""
    if path not in _open:
        while len(_open) >= MAX_OPEN:
            os.close(_open.pop(next(iter(_open))))
        _open[path] = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o644)
    return _open[path]


def parse(line: str, unit: str) -> Record | None:
    """Parse one line of a log file. Return None for a malformed line, such as a partial write."""
    match = _LINE.fullmatch(line.rstrip("\n"))
    if match is None:
        return None
    when, priority, ident, pid, message = match.groups()
    return Record(float(when), int(priority), ident, int(pid) if pid else None, message, unit)


def read(units: tuple[str, ...], directory: Path = LOG_DIR) -> list[Record]:
    """Return the records of *units* in chronological order, or those of all units if *units* is empty."""
    names = units or tuple(sorted(path.stem for path in directory.glob("*.log")))
    return sorted((record for name in names for record in _read_unit(name, directory)), key=lambda record: record.when)


def _read_unit(unit: str, directory: Path) -> Iterator[Record]:
    try:
        lines = log_file(unit, directory).read_text(encoding="utf-8", errors="replace").splitlines()
    except FileNotFoundError:
        return
    for line in lines:
        record = parse(line, unit)
        if record is not None:
            yield record


def boots(directory: Path = LOG_DIR) -> list[tuple[str, float]]:
    """Return the ID and start time of each boot, oldest first."""
    try:
        lines = (directory / "boots").read_text().split("\n")
    except FileNotFoundError:
        return []
    return [(fields[0], float(fields[1])) for fields in map(str.split, lines) if len(fields) == 2]
