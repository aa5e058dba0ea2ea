"""The ID that a runbook gives to each of its commands. The ID of every run that the command starts ends with it."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping

COMMAND_ID_VARIABLE = "PVEFLEET_COMMAND_ID"
"""Passes the ID to the command's process."""
_LENGTH = 8
_COMMAND_ID = re.compile(f"[0-9a-f]{{{_LENGTH}}}")


def command_id(runbook_run: str, step: str, number: int) -> str:
    """Return the ID of the command at index *number* of a step. It is part of the journal format.

    The ID follows from the journal's header, so a copy of the journal that lacks its last entries gives the same ID.
    """
    return hashlib.sha256(f"{runbook_run} {step} {number}".encode()).hexdigest()[:_LENGTH]


def with_command_id(run_id: str, variables: Mapping[str, str]) -> str:
    """Return the ID for a new run. It ends with the ID of this command, if a runbook has started the command."""
    own_id = variables.get(COMMAND_ID_VARIABLE, "")
    return f"{run_id}-{own_id}" if _COMMAND_ID.fullmatch(own_id) else run_id


def is_run_of_command(run_id: str, command: str) -> bool:
    """Check whether the command with the ID *command* has started the run."""
    return run_id.endswith(f"-{command}")
