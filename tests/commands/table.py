"""The records of all commands."""

from __future__ import annotations

from collections.abc import Mapping

from tests.commands import cluster, guest, ha, node, other, replication, snapshot
from tests.commands.record import Coverage

COMMANDS = [command for noun in (cluster, guest, ha, node, other, replication, snapshot) for command in noun.COMMANDS]


def profile_lines(*, on_lab: bool) -> dict[str, Mapping[str, str]]:
    """Return the command lines for the installation profiles, each with the reason for its refusal by profile."""
    return {
        line: refusals
        for command in COMMANDS
        if command.needs_lab == on_lab and not isinstance(command.profiles, Coverage)
        for line, refusals in command.profiles.items()
    }
