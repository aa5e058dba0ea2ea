"""Start, monitor and stop the processes of a service unit, and track its state."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shlex
import shutil
import signal
import time
import uuid
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path

from . import journal, process
from .layout import NOTIFY
from .process_exit import Exit
from .unitfiles import UnitFile, timespan

SUCCESS = "success"


class StartError(Exception):
    """A unit failed to start. The message is the unit's result, such as `exit-code` or `timeout`."""


@dataclass(slots=True)
class Host:
    """The callbacks into PID 1: watch a child, open a log pipe, report a state change, and start with dependencies."""

    watch: Callable[[int], asyncio.Future[Exit]]
    log_pipe: Callable[[str, str], int]
    changed: Callable[[Unit], None]
    start: Callable[[str], Awaitable[None]]


@dataclass(slots=True, eq=False)
class Unit:
    """A service. Times are epoch seconds; `fds` replaces stdin, stdout and stderr of a `systemd-run --pipe`."""

    file: UnitFile
    host: Host
    active: str = "inactive"
    sub: str = "dead"
    result: str = SUCCESS
    main_pid: int = 0
    last_pid: int = 0
    exit: Exit | None = None
    started_at: float = 0.0
    ended_at: float = 0.0
    restarts: int = 0
    starts: list[float] = field(default_factory=list)
    transient: bool = False
    collect: bool = False
    fds: tuple[int, int, int] | None = None
    ready: asyncio.Event = field(default_factory=asyncio.Event)
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    stopping: bool = False
    sessions: set[int] = field(default_factory=set)
    tasks: set[asyncio.Task[None]] = field(default_factory=set)

    @property
    def name(self) -> str:
        """The unit's full name, such as `corosync.service`."""
        return self.file.name

    @property
    def kind(self) -> str:
        """The unit's Type=, or systemd's default if that is not set."""
        default = "simple" if self.file.all("Service", "ExecStart") else "oneshot"
        return self.file.get("Service", "Type", default)

    @property
    def description(self) -> str:
        """The unit's Description=, or its name if that is not set."""
        return self.file.get("Unit", "Description", self.name)

    def log(self, message: str, priority: int = 6) -> None:
        """Write a message from PID 1 to the unit's journal."""
        journal.write(self.name, message, ident="systemd", pid=1, priority=priority)

    def enter(self, active: str, sub: str) -> None:
        """Change the unit's state and notify PID 1."""
        self.active, self.sub = active, sub
        self.host.changed(self)

    def unmet_condition(self) -> str:
        """Return the first unmet condition as systemd logs it, or an empty string if all conditions are met."""
        for key in ("ConditionPathExists", "ConditionPathIsDirectory", "ConditionFileNotEmpty"):
            for value in self.file.all("Unit", key):
                if Path(value.lstrip("!|")).exists() == value.startswith("!"):
                    return f"{key}={value}"
        return ""

    def environment(self) -> dict[str, str]:
        """Return the environment for the unit's processes."""
        env = {
            "PATH": process.PATH,
            "LANG": "C.UTF-8",
            "NOTIFY_SOCKET": str(NOTIFY),
            "INVOCATION_ID": uuid.uuid4().hex,
            "MAINPID": str(self.main_pid),
        }
        for value in self.file.all("Service", "EnvironmentFile"):
            env |= process.environment_file(value)
        for value in self.file.all("Service", "Environment"):
            env |= dict(assignment.split("=", 1) for assignment in shlex.split(value) if "=" in assignment)
        return env

    def spawn(self, command: str) -> tuple[int, bool]:
        """Start an Exec= line. Return its PID, and whether its failure is ignored."""
        env = self.environment()
        argv, ignore = process.command_line(command, env)
        return self.spawn_argv(argv, env), ignore

    def spawn_argv(self, argv: list[str], env: dict[str, str]) -> int:
        """Start a program of this unit with its user, directory and log."""
        directory, user = self.file.get("Service", "WorkingDirectory"), self.file.get("Service", "User")
        if directory:
            argv = ["env", "-C", directory.removeprefix("-").replace("~", "/root"), *argv]
        if user and user != "root":
            argv = ["setpriv", f"--reuid={user}", f"--regid={user}", "--init-groups", *argv]
        if self.fds is not None:
            stdin, stdout, stderr = self.fds
            pid = process.spawn(argv, env, stdin=stdin, stdout=stdout, stderr=stderr)
            self.sessions.add(pid)
            return pid
        pipe = self.host.log_pipe(self.name, Path(argv[0]).name)
        null = os.open("/dev/null", os.O_WRONLY)
        try:
            quiet_out = self.file.get("Service", "StandardOutput") == "null"
            quiet_err = self.file.get("Service", "StandardError") == "null"
            pid = process.spawn(
                argv, env, stdin=None, stdout=null if quiet_out else pipe, stderr=null if quiet_err else pipe
            )
            self.sessions.add(pid)
            return pid
        finally:
            os.close(null)
            os.close(pipe)

    async def run_to_end(self, command: str, seconds: float) -> Exit:
        """Run an Exec= line and wait up to *seconds* for it to exit. An ignored failure counts as exit status 0."""
        pid, ignore = self.spawn(command)
        future = self.host.watch(pid)
        try:
            result = await asyncio.wait_for(asyncio.shield(future), None if seconds == float("inf") else seconds)
        except TimeoutError:
            process.kill(process.unit_processes(pid), signal.SIGKILL)
            await future
            raise StartError("timeout") from None
        return Exit("exited", 0) if ignore else result

    async def start(self) -> None:
        """Start the unit, and wait until it counts as started according to its Type=.

        Raises:
            StartError: the unit failed to start.
        """
        async with self.lock:
            if self.active in ("active", "activating"):
                return
            unmet = self.unmet_condition()
            if unmet:
                self.log(f"{self.name} - {self.description} was skipped because of an unmet condition check ({unmet}).")
                return
            self._count_start()
            self.stopping, self.result, self.exit = False, SUCCESS, None
            self.sessions.clear()
            self.ready.clear()
            self.ended.clear()
            self.enter("activating", "start")
            self.log(f"Starting {self.name} - {self.description}...")
            try:
                await self._start_processes()
            except (StartError, OSError) as error:
                await self._failed_start(error)
                raise StartError(self.result) from None
            if self.active == "activating":
                self.started_at = time.time()
                self.enter("active", "running" if self.main_pid else "exited")
                self.log(f"Started {self.name} - {self.description}.")

    def _count_start(self) -> None:
        """Enforce the start limit of a unit that sets one, as Ceph's units do. Manual starts count, too."""
        burst = int(self.file.get("Service", "StartLimitBurst", "0"))
        if not burst:
            return
        now = time.monotonic()
        self.starts = [start for start in self.starts if now - start < self.file.span("StartLimitInterval", 10.0)]
        if len(self.starts) >= burst:
            self.result = "start-limit-hit" if self.result == SUCCESS else self.result
            self.enter("failed", "failed")
            self.log(f"{self.name}: Start request repeated too quickly.", 4)
            self.log(f"Failed to start {self.name} - {self.description}.", 3)
            raise StartError(self.result)
        self.starts.append(now)

    async def _start_processes(self) -> None:
        seconds = self.file.span("TimeoutStartSec", 90.0)
        self._make_runtime_directories()
        for command in self.file.all("Service", "ExecStartPre"):
            self._require((await self.run_to_end(command, seconds)), "ExecStartPre")
        if self.kind == "oneshot":
            for command in self.file.all("Service", "ExecStart"):
                self.exit = await self.run_to_end(command, self.file.span("TimeoutStartSec", float("inf")))
                self._require(self.exit, "ExecStart")
            if not self.file.flag("Service", "RemainAfterExit"):
                self.ended_at = time.time()
                self.enter("inactive", "dead")
                self.log(f"Finished {self.name} - {self.description}.")
                self.ended.set()
            return
        if self.kind == "forking":
            command = self.file.get("Service", "ExecStart")
            self._require((await self.run_to_end(command, seconds)), "ExecStart")
            self.main_pid = self._pid_from_file()
        else:
            self.main_pid, _ = self.spawn(self.file.get("Service", "ExecStart"))
        self.last_pid = self.main_pid
        self._run_in_background(self._monitor_main_process(self.host.watch(self.main_pid)))
        if self.kind in ("notify", "notify-reload"):
            await self._wait_ready(seconds)
        for command in self.file.all("Service", "ExecStartPost"):
            self._require((await self.run_to_end(command, seconds)), "ExecStartPost")

    def _pid_from_file(self) -> int:
        """Read the PID of a forking service's daemon. The daemon is an orphan, so PID 1 receives its exit status."""
        try:
            return int(Path(self.file.get("Service", "PIDFile")).read_text())
        except (OSError, ValueError):
            raise StartError("protocol") from None

    def _require(self, result: Exit, step: str) -> None:
        if not (result.code == "exited" and result.status == 0):
            self.exit = result
            self.log(f"{self.name}: {step} process exited, code={result.code}, status={result.status}", 5)
            raise StartError("exit-code" if result.code == "exited" else "signal")

    def _make_runtime_directories(self) -> None:
        for name in self.file.words("Service", "RuntimeDirectory"):
            path = Path("/run") / name
            path.mkdir(exist_ok=True, parents=True)
            path.chmod(int(self.file.get("Service", "RuntimeDirectoryMode", "0755"), 8))
            user = self.file.get("Service", "User")
            if user:
                shutil.chown(path, user, user)

    async def _wait_ready(self, seconds: float) -> None:
        ready, ended = asyncio.create_task(self.ready.wait()), asyncio.create_task(self.ended.wait())
        done, pending = await asyncio.wait(
            {ready, ended}, timeout=None if seconds == float("inf") else seconds, return_when=asyncio.FIRST_COMPLETED
        )
        for task in pending:
            task.cancel()
        if not done:
            raise StartError("timeout")
        if ended in done and ready not in done:
            raise StartError(self.result if self.result != SUCCESS else "protocol")

    async def _failed_start(self, error: Exception) -> None:
        self.result = str(error) if isinstance(error, StartError) else "exec"
        if isinstance(error, OSError):
            self.exit = Exit("exited", 203)
            self.log(f"{self.name}: Failed to execute: {error.strerror}", 3)
        if self.main_pid:
            self.stopping = True
            await self._terminate(5.0)
        self.ended_at = time.time()
        self.enter("failed", "failed")
        self.log(f"{self.name}: Failed with result '{self.result}'.", 4)
        self.log(f"Failed to start {self.name} - {self.description}.", 3)
        self.ended.set()

    def _run_in_background(self, work: Awaitable[None]) -> None:
        task = asyncio.ensure_future(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def _monitor_main_process(self, future: asyncio.Future[Exit]) -> None:
        """Wait for the main process to exit, then update the unit's state and apply its restart policy."""
        limit = self.file.get("Service", "RuntimeMaxSec")
        if limit and limit != "infinity":
            done, _ = await asyncio.wait({future}, timeout=timespan(limit))
            if not done:
                self.result = "timeout"
                self.log(f"{self.name}: Service reached runtime time limit. Stopping.", 4)
                process.kill(process.unit_processes(self.main_pid), signal.SIGTERM)
        self.exit = await future
        self.last_pid, self.main_pid, self.ended_at = self.main_pid, 0, time.time()
        if self.result == SUCCESS and not self.exit.clean:
            self.result = "exit-code" if self.exit.code == "exited" else "signal"
            self.log(f"{self.name}: Main process exited, code={self.exit.code}, status={self.exit.status}", 5)
        self.ended.set()
        if self.stopping or self.active != "active":
            return
        if self.result == SUCCESS and not self.file.flag("Service", "RemainAfterExit"):
            await self._run_exec_stop_after_exit()
        has_stopped = self.result != SUCCESS or not self.file.flag("Service", "RemainAfterExit")
        if has_stopped and self.file.get("Service", "KillMode") != "process":
            process.kill(process.unit_processes(self.last_pid), signal.SIGTERM)
        for command in self.file.all("Service", "ExecStopPost"):
            await self.run_to_end(command, 10.0)
        if self.result == SUCCESS and self.file.flag("Service", "RemainAfterExit"):
            self.enter("active", "exited")
            return
        self.enter(*(("inactive", "dead") if self.result == SUCCESS else ("failed", "failed")))
        if self.result != SUCCESS:
            self.log(f"{self.name}: Failed with result '{self.result}'.", 4)
        elif self.transient:
            self.log(f"{self.name}: Deactivated successfully.")
        await self._restart_if_wanted()

    async def _run_exec_stop_after_exit(self) -> None:
        """Run ExecStop after the main process has exited cleanly, as systemd does. Corosync's ExecStop then fails."""
        for command in self.file.all("Service", "ExecStop"):
            stopped = await self.run_to_end(command, self.file.span("TimeoutStopSec", 90.0))
            if not stopped.clean:
                self.result = "exit-code"
                self.log(f"{self.name}: Control process exited, code=exited, status={stopped.status}/FAILURE", 5)

    async def _restart_if_wanted(self) -> None:
        policy = self.file.get("Service", "Restart", "no")
        if policy == "no" or (self.result == SUCCESS and policy != "always"):
            return
        if self.exit and str(self.exit.status) in self.file.words("Service", "RestartPreventExitStatus"):
            return
        if policy == "on-abnormal" and self.result == "exit-code":
            return
        # Approximate systemd's default start limit of five starts in ten seconds.
        self.restarts += 1
        if self.restarts > 5 and self.ended_at - self.started_at < 2.0:
            self.log(f"{self.name}: Start request repeated too quickly.", 4)
            return
        await asyncio.sleep(timespan(self.file.get("Service", "RestartSec", "100ms")))
        if self.active in ("failed", "inactive") and not self.stopping:
            self.log(f"{self.name}: Scheduled restart job, restart counter is at {self.restarts}.")
            with contextlib.suppress(StartError):
                await self.host.start(self.name)

    async def stop(self) -> None:
        """Stop the unit: run ExecStop, send SIGTERM, and send SIGKILL after TimeoutStopSec."""
        self.stopping = True
        if self.active == "activating" and self.main_pid:
            process.kill([self.main_pid], signal.SIGTERM)
        async with self.lock:
            if self.active in ("inactive", "failed"):
                if self.active == "failed":
                    self.enter("inactive", "dead")
                return
            self.enter("deactivating", "stop")
            self.log(f"Stopping {self.name} - {self.description}...")
            seconds = self.file.span("TimeoutStopSec", 90.0)
            if self.main_pid or self.kind == "oneshot":
                for command in self.file.all("Service", "ExecStop"):
                    try:
                        await self.run_to_end(command, seconds)
                    except StartError:
                        break
            await self._terminate(seconds)
            for command in self.file.all("Service", "ExecStopPost"):
                await self.run_to_end(command, seconds)
            self.ended_at = time.time()
            failed = self.result == "timeout"
            self.enter(*(("failed", "failed") if failed else ("inactive", "dead")))
            if not failed:
                self.log(f"{self.name}: Deactivated successfully.")
            self.log(f"Stopped {self.name} - {self.description}.")
            self.ended.set()

    async def _terminate(self, seconds: float) -> None:
        pid = self.main_pid
        if not pid:
            return
        only_main = self.file.get("Service", "KillMode") == "process"
        members = [pid] if only_main else process.unit_processes(pid)
        process.kill(members, signal.SIGTERM)
        try:
            await asyncio.wait_for(self.ended.wait(), seconds)
        except TimeoutError:
            self.result = "timeout"
            self.log(f"{self.name}: State 'stop-sigterm' timed out. Killing.", 4)
            process.kill(members, signal.SIGKILL)
            await self.ended.wait()
        if not only_main:
            process.kill([other for other in members if other != pid], signal.SIGKILL)

    async def reload(self) -> bool:
        """Run ExecReload. Return False if the unit is not active, has no ExecReload, or the command fails."""
        commands = self.file.all("Service", "ExecReload")
        if self.active != "active" or not commands:
            return False
        for command in commands:
            if not (await self.run_to_end(command, 90.0)).clean:
                return False
        return True
