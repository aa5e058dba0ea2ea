"""Track adopted guest processes as units, such as `100.scope` for a VM or `pve-container@111.service`."""

from __future__ import annotations

import asyncio
import signal
import time

from . import journal, process
from .process_exit import Exit
from .unitfiles import UnitFile

STOP_SECONDS = 90.0


class Scope:
    """The unit of an adopted process. The unit is unloaded when the process exits."""

    transient = collect = True

    def __init__(self, name: str, pid: int, ended: asyncio.Future[Exit]) -> None:
        self.file = UnitFile(name)
        self.active, self.sub, self.result = "active", "running", "success"
        self.main_pid = self.last_pid = pid
        self.started_at, self.ended_at = time.time(), 0.0
        self._ended = ended
        journal.write(self.name, f"Started {name}.", ident="systemd", pid=1)

    @property
    def name(self) -> str:
        """The unit's full name."""
        return self.file.name

    @property
    def description(self) -> str:
        """The unit's name, because a scope has no description."""
        return self.file.name

    async def start(self) -> None:
        """Do nothing, because a scope cannot be restarted."""

    async def watch(self) -> None:
        """Wait for the process to exit, then mark the unit inactive."""
        await self._ended
        self.active, self.sub, self.ended_at, self.main_pid = "inactive", "dead", time.time(), 0
        journal.write(self.name, f"{self.name}: Deactivated successfully.", ident="systemd", pid=1)

    async def stop(self) -> None:
        """Send SIGTERM to the unit's processes, and SIGKILL after the stop timeout."""
        members = process.unit_processes(self.main_pid)
        process.kill(members, signal.SIGTERM)
        done, _ = await asyncio.wait({self._ended}, timeout=STOP_SECONDS)
        if not done:
            process.kill(members, signal.SIGKILL)
            await self._ended
        journal.write(self.name, f"Stopped {self.name}.", ident="systemd", pid=1)
