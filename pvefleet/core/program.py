"""The name that this program was started with. Messages use it so that their commands can be pasted."""

from __future__ import annotations

import re
import shlex
import sys
from pathlib import PurePath

NAME = "pvefleet"
"""The name in the manual, in the catalogue of findings, in help texts and in translations."""

_TASK_RUNNERS = frozenset({"fab", "fab2", "inv", "invoke"})
_TOP_LEVEL = "TASK|COMMAND|completion|demo|emergency|explain|help|parse|status"
_COMMAND = re.compile(rf"(?<![\w./-]){NAME}(?=\s+(?:-|\{{|[a-z]+\.[a-z]|(?:{_TOP_LEVEL})\b))")


def program_name(argv0: str) -> str:
    """Return what the operator types to start the program again, given the process's ``argv[0]``."""
    path = PurePath(argv0)
    if path.suffix == ".pyz":
        # The single file is not on PATH, and a copy on a USB stick is not executable.
        return shlex.join(["python3", argv0])
    if path.name == "__main__.py" and path.parent.name in {NAME, "fabric", "invoke"}:
        return f"python3 -m {path.parent.name}"
    return path.name if path.name in _TASK_RUNNERS else NAME


def arguments_after_program(words: list[str]) -> list[str]:
    """Return the arguments of a command line that begins with any result of :func:`program_name`."""
    if words[:2] == ["python3", "-m"]:
        return words[3:]
    return words[2:] if words[:1] == ["python3"] else words[1:]


PROGRAM = program_name(sys.argv[0] if sys.argv else "")


def with_program_name(text: str) -> str:
    """Return *text* with :data:`PROGRAM` at the start of each ``pvefleet`` command line.

    This is for the project's own constant texts. Never pass data that came from a node or from the operator.
    """
    return text if PROGRAM == NAME else _COMMAND.sub(lambda _match: PROGRAM, text)
