"""Shell commands that find and end pending imports: the script that a step runs, and the lines that operators paste.

The order is essential, because each process cleans up destructively when the other one ends. ``pvesm import`` rolls
back or destroys the volume. And when the import ends, sshd closes the stream, whereupon ``zfs recv -F`` destroys the
snapshots that the sender does not have. So the import is paused first, and then the receive and the import get SIGKILL.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts.guests.pending_imports import LIST_PROCESSES, PROGRAM_PREFIX

if TYPE_CHECKING:
    from pvefleet.engine.commands import Command

_WAIT_SECONDS = 60
_END_IMPORTS = shell_script(
    __package__, "end_imports.sh", LIST_PROCESSES, PROGRAM_PREFIX=PROGRAM_PREFIX, WAIT_SECONDS=_WAIT_SECONDS
)


def end_imports_command(node: str, vmids: Sequence[int], datasets: Sequence[str]) -> Command:
    """Return the command that ends the imports of these guests and the receives into *datasets*, and waits for that."""
    # cluster.status imports this module, but does not pay for loading the engine.
    from pvefleet.engine.commands import Command

    argv = ("/bin/sh", "-c", _END_IMPORTS, "pvefleet-end-imports", import_pattern(vmids), *datasets)
    return Command(
        node, argv, 2.0 * _WAIT_SECONDS, note="kill -STOP each pvesm import; kill -9 its zfs recv and the import"
    )


def end_imports_lines(vmids: Iterable[int], datasets: Iterable[str]) -> tuple[str, ...]:
    """Return the commands with which an operator does the same, in order. Each exits with 1 if nothing matches."""
    imports = import_pattern(vmids)
    names = [re.sub(r"[^\w/:-]", r"[\g<0>]", dataset) for dataset in datasets]
    receives = f"{PROGRAM_PREFIX}zfs rec.* {_any_of(names)}(@|$)"
    first = (kill_command(imports, "STOP"), kill_command(receives)) if names else ()
    return tuple(map(shlex.join, (*first, kill_command(imports))))


def kill_command(pattern: str, signal: str = "9") -> tuple[str, ...]:
    """Return the command that sends *signal* to each process whose command line begins with *pattern*."""
    return "pkill", f"-{signal}", "-f", f"^{pattern}"


def any_process_pattern(vmids: Iterable[int | str]) -> str:
    """Return the pattern for every process of an import of these guests, including those of its error handler."""
    return f"{PROGRAM_PREFIX}(pvesm import|zfs [rd].* --) {_volume_pattern(vmids)}( |$)"


def import_pattern(vmids: Iterable[int | str]) -> str:
    """Return the pattern for ``pvesm import`` into a volume of these guests."""
    return f"{PROGRAM_PREFIX}pvesm import {_volume_pattern(vmids)} "


def receive_pattern(vmids: Iterable[int | str]) -> str:
    """Return the pattern for the ``zfs recv`` that such an import starts."""
    return f"{PROGRAM_PREFIX}zfs recv .* -- {_volume_pattern(vmids)}$"


def _volume_pattern(vmids: Iterable[int | str]) -> str:
    return rf"\S*[:/][a-z]+-{_any_of(map(str, vmids))}-[^/ ]*"


def _any_of(patterns: Iterable[str]) -> str:
    unique = tuple(dict.fromkeys(patterns))
    return unique[0] if len(unique) == 1 else f"({'|'.join(unique)})"
