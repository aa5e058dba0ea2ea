"""The context that all `ha-manager` commands share: the HA files, the node's release and common checks."""

from __future__ import annotations

import sys
from dataclasses import dataclass

from lab.pve import cfs
from lab.pve.cfs import CommandError
from lab.pve.layout import NodeSettings

from . import versions
from .files import Files

Options = dict[str, str]
MIGRATED = "ha groups have been migrated to rules"


@dataclass(frozen=True, slots=True)
class Context:
    """The node on which a command runs.

    Attributes:
        utf8: whether the terminal can display box-drawing characters.
    """

    settings: NodeSettings
    files: Files
    utf8: bool = True

    def at_least(self, version: tuple[int, ...]) -> bool:
        """Return whether the node's pve-ha-manager has at least the given version."""
        return versions.of(self.settings.pve) >= version

    def error(self, message: str) -> None:
        """Print an error message without ending the command."""
        print(message, file=sys.stderr)

    def require_quorum(self) -> None:
        """Check that the node is quorate.

        Raises:
            CommandError: the node has no quorum.
        """
        if not self.files.is_quorate():
            raise CommandError(cfs.NO_QUORUM)

    def refuse_error_state(self, sid: str) -> None:
        """Refuse to change an HA resource that is in the error state.

        Raises:
            CommandError: the resource is in the error state.
        """
        service = self.files.manager_status().get("service_status", {}).get(sid)
        if service is not None and service.get("state") == "error":
            raise CommandError(f"service '{sid}' in error state, must be disabled and fixed first")
