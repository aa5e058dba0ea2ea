"""Load, start and stop the units of a node, and keep track of the children of PID 1."""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections import OrderedDict
from pathlib import Path

from . import journal, unitfiles
from .layout import INVOCATIONS, UNIT_STATES
from .process_exit import Exit
from .properties import monotonic_microseconds
from .scope import Scope
from .timer import Timer
from .unit import Host, StartError, Unit

_UNIT_CACHE_SIZE = 1000
"""The number of processes whose unit is cached. A process's last log message often arrives after it has exited."""


class Init:
    """The manager of this node's units and PID 1's children. A shutdown request sets `ending` to `reboot` or
    `poweroff`.
    """

    def __init__(self) -> None:
        self.units: dict[str, Unit | Timer | Scope] = {}
        self.booted = time.time()
        self.shutting_down = asyncio.Event()
        self.ending = ""
        self._watched: dict[int, asyncio.Future[Exit]] = {}
        self._unit_by_pid: OrderedDict[int, Unit] = OrderedDict()
        self._background: set[asyncio.Task[None]] = set()
        self._host = Host(watch=self.watch, log_pipe=self.log_pipe, changed=self._changed, start=self.start)

    def load(self, name: str) -> Unit | Timer | Scope | None:
        """Return a unit, or None if it does not exist. The files of a new, inactive or failed unit are read again."""
        name = unitfiles.canonical(name)
        loaded = self.units.get(name)
        if loaded is not None and (loaded.transient or loaded.active not in ("inactive", "failed")):
            return loaded
        file = unitfiles.read(name)
        if file is None:
            return loaded
        if loaded is None and file.name in self.units:
            return self.load(file.name)
        if loaded is not None:
            loaded.file = file
            return loaded
        return self.add(file)

    def add(self, file: unitfiles.UnitFile, *, transient: bool = False, collect: bool = False) -> Unit | Timer | Scope:
        """Create a unit from its settings and register it under its name."""
        unit: Unit | Timer | Scope
        if file.name.endswith(".timer"):
            unit = Timer(file, self.fire, self.booted, lambda timer: _write_unit_state(timer.name, timer.active))
            unit.transient, unit.collect = transient, collect
        else:
            unit = Unit(file, self._host, transient=transient, collect=collect)
        self.units[file.name] = unit
        return unit

    async def start(self, name: str, visited: frozenset[str] = frozenset()) -> None:
        """Start the units that a unit requires, then the unit itself, then the units that it wants.

        Raises:
            StartError: the unit or a required unit failed to start.
        """
        unit = self.load(name)
        if unit is None:
            return
        visited |= {unit.name}
        for required in unit.file.words("Unit", "Requires") + unit.file.words("Unit", "BindsTo"):
            if required.endswith(".service") and required not in visited:
                try:
                    await self.start(required, visited)
                except StartError:
                    raise StartError("dependency") from None
        await unit.start()
        enabled = unitfiles.wanted_by(unit.name) if unit.name.endswith(".target") else []
        for member in enabled:
            with contextlib.suppress(StartError):
                await self.start(member, visited)
        for wanted in unit.file.words("Unit", "Wants"):
            loaded = self.load(wanted) if wanted.endswith(".service") and wanted not in visited else None
            if loaded is not None and loaded.active == "inactive":
                with contextlib.suppress(StartError):
                    await self.start(wanted, visited)

    async def stop(self, name: str) -> None:
        """Stop the units that require a unit, then the unit itself."""
        unit = self.load(name)
        if unit is None:
            return
        for other in list(self.units.values()):
            requires = other.file.words("Unit", "Requires") + other.file.words("Unit", "BindsTo")
            if unit.name in requires and other.active == "active":
                await other.stop()
        if unit.name.endswith(".target"):
            await asyncio.gather(*(other.stop() for other in self.units.values() if _is_part_of(other.file, unit.name)))
        await unit.stop()
        if unit.transient:
            self._forget(unit)

    async def restart(self, name: str) -> None:
        """Restart a unit, and then start the units that require it and were running."""
        unit = self.load(name)
        if unit is None:
            return
        dependents = [
            other.name
            for other in self.units.values()
            if unit.name in other.file.words("Unit", "Requires") and other.active == "active"
        ]
        await self.stop(name)
        await self.start(name)
        for dependent in dependents:
            with contextlib.suppress(StartError):
                await self.start(dependent)

    async def fire(self, name: str) -> None:
        """Start the unit of an elapsed timer in the background."""

        async def run() -> None:
            with contextlib.suppress(StartError):
                await self.start(name)

        self.background(run())

    def background(self, work: object) -> None:
        """Run a coroutine as a background task."""
        task: asyncio.Task[None] = asyncio.ensure_future(work)  # type: ignore[call-overload]
        self._background.add(task)
        task.add_done_callback(self._background.discard)

    def _changed(self, unit: Unit) -> None:
        """Publish a unit's new state for `systemctl`.

        A transient unit is unloaded after a clean exit. With --collect, it is also unloaded after a failure.
        """
        _write_unit_state(unit.name, unit.active, f"{unit.restarts} {monotonic_microseconds(unit.started_at)}")
        link_invocation(unit.name, unit.active)
        if unit.transient and (unit.active == "inactive" or (unit.collect and unit.active == "failed")):
            asyncio.get_running_loop().call_soon(self._forget, unit)

    def _forget(self, unit: Unit | Timer | Scope) -> None:
        if self.units.get(unit.name) is unit and unit.active in ("inactive", "failed"):
            del self.units[unit.name]
            (UNIT_STATES / unit.name).unlink(missing_ok=True)

    def adopt(self, name: str, pid: int) -> Scope:
        """Register an orphaned process as a unit with this name, until the process exits."""
        future = self.watch(pid)
        if not Path(f"/proc/{pid}").exists():
            future.set_result(Exit("exited", 0))
        scope = Scope(name, pid, future)
        self.units[name] = scope

        async def forget_after_exit() -> None:
            await scope.watch()
            self._forget(scope)

        self.background(forget_after_exit())
        return scope

    def watch(self, pid: int) -> asyncio.Future[Exit]:
        """Return a future for a child's exit. Call this before the event loop runs again, or the exit may be missed."""
        future: asyncio.Future[Exit] = asyncio.get_running_loop().create_future()
        self._watched[pid] = future
        return future

    def reap(self) -> None:
        """Reap every child that has exited, including adopted orphans."""
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            future = self._watched.pop(pid, None)
            if future is not None and not future.done():
                future.set_result(Exit.of(status))

    def log_pipe(self, unit: str, ident: str) -> int:
        """Return the write end of a pipe whose lines are written to the unit's log."""
        read_end, write_end = os.pipe()
        os.set_blocking(read_end, False)
        loop = asyncio.get_running_loop()
        tail = b""

        def readable() -> None:
            nonlocal tail
            try:
                chunk = os.read(read_end, 65536)
            except BlockingIOError:
                return
            if not chunk:
                loop.remove_reader(read_end)
                os.close(read_end)
                if tail:
                    journal.write(unit, tail.decode(errors="replace"), ident=ident)
                return
            *lines, tail = (tail + chunk).split(b"\n")
            for line in lines:
                journal.write(unit, line.decode(errors="replace"), ident=ident)

        loop.add_reader(read_end, readable)
        return write_end

    def unit_of(self, pid: int) -> Unit | None:
        """Return the service of a process, found by session ID or main PID. Use the cache if the process has exited."""
        try:
            session = os.getsid(pid)
        except OSError:
            if pid in self._unit_by_pid:
                return self._unit_by_pid[pid]
            session = pid
        for unit in self.units.values():
            if isinstance(unit, Unit) and (session in unit.sessions or pid == unit.main_pid):
                self._unit_by_pid[pid] = unit
                self._unit_by_pid.move_to_end(pid)
                if len(self._unit_by_pid) > _UNIT_CACHE_SIZE:
                    self._unit_by_pid.popitem(last=False)
                return unit
        self._unit_by_pid.pop(pid, None)
        return None

    async def boot(self) -> None:
        """Start the enabled units in parallel, respecting After= and Before= among them."""
        names = unitfiles.enabled_at_boot()
        jobs: dict[str, asyncio.Task[None]] = {}

        async def start_in_order(name: str) -> None:
            unit = self.load(name)
            if unit is None:
                return
            before = {other for other in jobs if other != name and self._starts_before(other, unit)}
            await asyncio.gather(*(jobs[other] for other in before), return_exceptions=True)
            with contextlib.suppress(StartError):
                await self.start(name)

        for name in names:
            jobs[name] = asyncio.create_task(start_in_order(name))
        await asyncio.gather(*jobs.values(), return_exceptions=True)

    def _starts_before(self, other: str, unit: Unit | Timer | Scope) -> bool:
        first = unitfiles.read(other)
        if other in unit.file.words("Unit", "After"):
            return first is None or unit.name not in first.words("Unit", "After")
        return first is not None and unit.name in first.words("Unit", "Before")

    async def shut_down(self) -> None:
        """Stop all units in reverse start order."""
        running = [unit for unit in self.units.values() if unit.active in ("active", "activating")]
        for unit in sorted(running, key=lambda unit: unit.started_at, reverse=True):
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(unit.stop(), 20.0)


def _is_part_of(file: unitfiles.UnitFile, target: str) -> bool:
    """Return whether stopping *target* stops the unit, directly or through another target."""
    parents = (unitfiles.read(name) for name in file.words("Unit", "PartOf"))
    return any(parent and (parent.name == target or _is_part_of(parent, target)) for parent in parents)


def link_invocation(unit: str, active: str) -> None:
    """Create or remove the link by which tools recognize that a unit is running."""
    link = INVOCATIONS / f"invocation:{unit}"
    # The real pve-guests.service remains active after its process has exited.
    if active in ("inactive", "failed") and unit != "pve-guests.service":
        link.unlink(missing_ok=True)
    elif not link.is_symlink():
        link.symlink_to(os.urandom(16).hex())


def _write_unit_state(unit: str, active: str, history: str = "0 0") -> None:
    """Write a unit's state file atomically. *history* is its number of restarts and the time of its last start."""
    new = UNIT_STATES / f".{unit}"
    new.write_text(f"{active}\n{history}\n")
    new.rename(UNIT_STATES / unit)
