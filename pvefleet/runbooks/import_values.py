"""The template value with which a runbook finds and ends pending imports."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.guests import import_commands


@dataclass(frozen=True, slots=True)
class ImportsValue:
    """The imports of some guests. It renders as the ``pgrep -f`` pattern of all their processes."""

    _vmids: tuple[str, ...]

    def __str__(self) -> str:
        return f"^{import_commands.any_process_pattern(self._vmids)}"

    @property
    def for_xargs(self) -> ImportsValue:
        """The imports of the guest whose VMID ``xargs -I %`` inserts. Guests may move after a page is printed."""
        return ImportsValue(("%",))

    @property
    def pause_pvesm(self) -> tuple[str, ...]:
        """The command that pauses ``pvesm import``. It exits with 1 if there is none."""
        return import_commands.kill_command(import_commands.import_pattern(self._vmids), "STOP")

    @property
    def kill_pvesm(self) -> tuple[str, ...]:
        """The command that kills ``pvesm import``. It comes last."""
        return import_commands.kill_command(import_commands.import_pattern(self._vmids))

    @property
    def kill_zfs(self) -> tuple[str, ...]:
        """The command that kills ``zfs recv``. It triggers the rollback unless :attr:`pause_pvesm` has succeeded."""
        return import_commands.kill_command(import_commands.receive_pattern(self._vmids))


ALL_IMPORTS = ImportsValue(("[0-9]+",))
