"""The context of a task: Invoke's context with a fleet, and with local command execution disabled."""

from __future__ import annotations

from typing import Any, NoReturn, cast

from invoke.config import Config
from invoke.context import Context

from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.fleet import Fleet


class FleetContext(Context):
    """The first argument of a task. Tasks reach the nodes only through ``c.fleet``."""

    # Invoke stores an attribute in the configuration unless the class has it.
    fleet: Fleet = cast("Fleet", None)
    as_json: bool = False
    commands: ChildCommands | None = None
    """Lets a task run other pvefleet commands. None under ``inv``."""

    def __init__(self, config: Config, fleet: Fleet, commands: ChildCommands | None = None) -> None:
        super().__init__(config)
        self.fleet = fleet
        self.commands = commands

    def run(self, *_args: Any, **_kwargs: Any) -> NoReturn:
        """Raise TypeError: on a workstation, this would run a native command on the wrong host."""
        raise TypeError("tasks run commands on nodes only: use c.fleet")

    sudo = run
