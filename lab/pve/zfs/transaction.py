"""File operations that take effect together, even if the process is killed.

The operations are logged before the first one runs. After a crash, the next command repeats all of them, so each
operation is idempotent. A lab node shares the host's page cache, so no fsync is needed.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Literal

from . import content

Operation = tuple[Literal["write", "move", "remove", "restore", "link", "unlink"], Path, str | Path]
"""The kind of operation, the path that it changes, and the text or source path."""


def write(path: Path, text: str) -> None:
    """Replace a file atomically."""
    temporary = path.with_name(f"{path.name}.new")
    temporary.write_text(text)
    temporary.rename(path)


def _move(target: Path, source: str) -> None:
    if Path(source).exists():
        shutil.rmtree(target, ignore_errors=True)
        Path(source).rename(target)


def link(path: Path, target: str) -> None:
    """Create a symbolic link, unless the path exists."""
    if not path.is_symlink() and not path.exists():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.symlink_to(target)


_HANDLERS: dict[str, Callable[[Path, str], None]] = {
    "write": write,
    "move": _move,
    "remove": lambda path, _: shutil.rmtree(path, ignore_errors=True),
    "restore": lambda path, source: content.restore(Path(source), path),
    "link": link,
    "unlink": lambda path, _: path.unlink() if path.is_symlink() else None,
}


def commit(log: Path, operations: Sequence[Operation]) -> None:
    """Log the operations and run them."""
    write(log, json.dumps(operations, default=str))
    replay(log)


def replay(log: Path) -> None:
    """Run the logged operations and remove the log."""
    for kind, path, argument in json.loads(log.read_text()):
        _HANDLERS[kind](Path(path), argument)
    log.unlink()
