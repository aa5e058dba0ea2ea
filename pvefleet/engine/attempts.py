"""Run a command for one of many guests, so that a failure is recorded on the node and does not stop the others.

The record is stored with the node's detached tasks, where a poll finds it. It exists from before the command starts
until the command has succeeded, so an interrupted command also counts as failed.
"""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.engine.commands import Command
from pvefleet.facts.runs.detached import FOLDER, STAT

RECORD_FUNCTION = f"""\
note() {{
  rm -rf "{FOLDER}/$1"
  mkdir -p "{FOLDER}/$1" && read -r process </proc/self/stat && echo "$process" >"{FOLDER}/$1/{STAT}"
}}
"""
"""Defines ``note NAME``, which creates such a record, for scripts that handle many guests at once."""

RECORD_SUCCESS_FUNCTION = f"""\
{RECORD_FUNCTION}note_success() {{ note "$1" && echo 0 >"{FOLDER}/$1/exit"; }}
"""
"""Defines ``note_success NAME``, which leaves a successful record for an effect that a poll cannot observe."""

_ATTEMPT = f"""\
set -u
{RECORD_FUNCTION}
name=$1 dir={FOLDER}/$1
shift
note "$name" || exit
"$@" >"$dir/log" 2>&1 && exec rm -rf "$dir"
said=$?
cat "$dir/log"
echo "$said" >"$dir/exit"
exit "$said"
"""


def recorded_command(node: str, name: str, argv: Sequence[str], *, seconds: float, note: str = "") -> Command:
    """Return a command that runs *argv* for one guest and leaves a task record called *name* if it fails."""
    return Command(
        node, ("/bin/sh", "-c", _ATTEMPT, "pvefleet-attempt", name, *argv), seconds, note=note or " ".join(argv)
    )
