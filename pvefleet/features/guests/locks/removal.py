"""Remove a lock that a task has left on a guest, after checking on the node itself that no task is using it."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.facts.guests.configs import LIVE_TASKS
from pvefleet.facts.guests.tasks import CONSOLE_TASKS
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.model.guests.guest import CONFIG_DIRECTORIES, PROGRAMS

_SECONDS = 30.0

UNLOCK_SCRIPT = shell_script(
    __package__,
    "unlock.sh",
    f"live_tasks() {{\n{LIVE_TASKS}}}",
    CONSOLE_TASKS="|".join(sorted(CONSOLE_TASKS)),
    REFUSED=REFUSED,
)


def unlock_command(place: PlacedGuest, locks: Sequence[str], *, only_if: str = "") -> Command:
    """Return the command that removes the guest's lock if it is one of *locks* and no task is using the guest.

    *only_if* is shown in the plan as the condition under which the command has an effect.
    """
    arguments = (PROGRAMS[place.type], CONFIG_DIRECTORIES[place.type], str(place.vmid), *locks)
    shown = f"{arguments[0]} unlock {place.vmid}{f', {only_if}' if only_if else ''}"
    argv = ("/bin/sh", "-c", UNLOCK_SCRIPT, "pvefleet-unlock", *arguments)
    return Command(place.node, argv, _SECONDS, note=shown, may_refuse=True)
