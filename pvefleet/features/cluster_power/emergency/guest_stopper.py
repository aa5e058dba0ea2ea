"""Stop a node's guests in the time available. This source is sent to the nodes; use only the standard library.

``qm`` and ``pct`` run hook scripts and log a task, so they are used where they work. They need a responsive pmxcfs and
pass requests for HA resources to the CRM. In these cases, QEMU and LXC are asked directly.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from math import inf

from pvefleet.facts.guests.backup_process_program import is_paused_for_backup
from pvefleet.features.cluster_power.emergency.cluster_files import ClusterFiles, startup_values
from pvefleet.features.cluster_power.emergency.host_program import Host
from pvefleet.features.cluster_power.emergency.order import Order
from pvefleet.features.cluster_power.emergency.record import GuestOutcome, GuestRecord

DEFAULT_SHUTDOWN_TIMEOUT = 180
"""The seconds that are reserved for a guest without ``down=``. Such a guest is forced off only at the deadline."""
PROGRAMS = {"qemu": "qm", "lxc": "pct"}
_MAX_NATIVE = 16
"""Each ``qm`` or ``pct`` process needs about 100 MB and a second of CPU time. Further guests are asked directly."""
_MIN_NATIVE_SECONDS = 10.0
_RETRY_SECONDS = 2.0
_KILL_SECONDS = 2.0
_SIGKILL, _SIGTERM = 9, 15
_MIGRATION_STATES = frozenset({"inmigrate", "postmigrate"})
"""The states of a QEMU process whose VM runs on another node."""
_WAKE_COMMANDS = {"paused": "cont", "io-error": "cont", "suspended": "system_wakeup"}


@dataclass
class _Attempt:
    """The progress of stopping one guest process."""

    pid: int
    command_line: str
    state: Future[str]
    asked_at: float | None = None
    request: Future[bool] | None = None
    native: bool = False
    retry_at: float = 0.0
    forced_at: float | None = None
    is_owned: bool = True
    """Whether the node had the guest's configuration when /etc/pve last responded.

    Until /etc/pve responds, every VM that was started as the target of a migration counts as not owned.
    """


def start_times(guests: Iterable[GuestRecord], start: float, end: float) -> dict[int | None, float]:
    """Return the latest time at which each startup order must begin to shut down, in shutdown order.

    The longest ``down=`` of its guests is reserved for each order, and the first order also gets all the time that is
    left. If the reservations exceed the time until *end*, all shrink in proportion.
    """
    needed: dict[int | None, float] = {}
    for guest in sorted(guests, key=lambda guest: -inf if guest.effective_order is None else -guest.effective_order):
        order = guest.effective_order
        needed[order] = max(needed.get(order, 0), guest.down or DEFAULT_SHUTDOWN_TIMEOUT)
    scale = min(1.0, max(0.0, end - start) / (sum(needed.values()) or 1))
    times: dict[int | None, float] = {}
    reserved = sum(needed.values())
    for order, seconds in needed.items():
        times[order] = max(start, end - reserved * scale) if times else start
        reserved -= seconds
    return times


def orders_due(guests: Sequence[GuestRecord], *, now: float, start: float, end: float) -> set[int | None]:
    """Return the startup orders that may shut down now: all guests before them have stopped, or their time has come."""
    running = {guest.effective_order for guest in guests if guest.outcome == GuestOutcome.RUNNING}
    times = [(order, time) for order, time in start_times(guests, start, end).items() if order in running]
    return {order for number, (order, time) in enumerate(times) if number == 0 or time <= now}


class GuestStopper:
    """The guests of this node. :meth:`observe` and :meth:`stop` are called repeatedly and never block."""

    def __init__(self, host: Host, order: Order) -> None:
        self._host, self._order = host, order
        self._attempts: dict[int, _Attempt] = {}
        self.guests: dict[int, GuestRecord] = {}

    @property
    def all_stopped(self) -> bool:
        """Whether no guest has a process."""
        return not self._attempts

    @property
    def all_inspected(self) -> bool:
        """Whether every VM has reported its state or timed out."""
        return all(attempt.state.done() for attempt in self._attempts.values())

    def observe(self, files: ClusterFiles | None) -> None:
        """Note the guests that have stopped or started, and their configurations if *files* could be read."""
        running = self._host.running_guests()
        for vmid, attempt in list(self._attempts.items()):
            if vmid not in running or running[vmid][1] != attempt.pid:
                del self._attempts[vmid]
                outcome = GuestOutcome.SHUT_DOWN if attempt.forced_at is None else GuestOutcome.FORCED
                self.guests[vmid] = replace(self.guests[vmid], outcome=outcome)
        for vmid, (kind, pid) in running.items():
            if vmid not in self._attempts:
                guest = replace(self.guests.get(vmid) or self._new_record(vmid, kind), outcome=GuestOutcome.RUNNING)
                command_line = self._host.read(f"/proc/{pid}/cmdline")
                is_target = "\0-incoming\0" in command_line
                attempt = _Attempt(pid, command_line, self._query_state(guest), is_owned=not is_target)
                self.guests[vmid], self._attempts[vmid] = guest, attempt
            attempt = self._attempts[vmid]
            if files is not None:
                attempt.is_owned = vmid in files.configs
            if attempt.state.done():
                state = attempt.state.result()
                is_here = (files is None or vmid in files.configs) and state not in _MIGRATION_STATES
                was_running = is_here and not is_paused_for_backup(attempt.command_line, state)
                self.guests[vmid] = replace(self.guests[vmid], was_running=was_running)
        if files is not None:
            self.guests = {vmid: _with_config(guest, files) for vmid, guest in self.guests.items()}

    def stop(self, due: set[int | None], force_at: float, files: ClusterFiles | None) -> None:
        """Ask the guests of the startup orders that are *due* to shut down, and force those whose time is over."""
        now = self._host.monotonic()
        for vmid, attempt in self._attempts.items():
            guest = self.guests[vmid]
            if attempt.asked_at is None and guest.effective_order in due:
                attempt.asked_at = now
            limit = force_at
            if attempt.asked_at is not None and guest.down:
                limit = min(force_at, attempt.asked_at + guest.down)
            if now >= limit:
                self._force(guest, attempt)
            elif attempt.asked_at is not None:
                self._ask(guest, attempt, limit - now, files)

    def give_up(self) -> None:
        """Record that the remaining guests lose their power with the node."""
        for vmid in self._attempts:
            self.guests[vmid] = replace(self.guests[vmid], outcome=GuestOutcome.SURVIVED)

    def _new_record(self, vmid: int, kind: str) -> GuestRecord:
        level, serves = self._order.providers.get(str(vmid), (0, ()))
        return GuestRecord(vmid, kind, provider_level=level, serves=tuple(serves))

    def _query_state(self, guest: GuestRecord) -> Future[str]:
        return self._host.background(lambda: self._state(guest))

    def _state(self, guest: GuestRecord) -> str:
        reply = self._host.ask_vm(guest.vmid, "qmp", "query-status") if guest.type == "qemu" else None
        return str((reply or {}).get("status", ""))

    def _ask(self, guest: GuestRecord, attempt: _Attempt, seconds: float, files: ClusterFiles | None) -> None:
        now, request = self._host.monotonic(), attempt.request
        if request is not None:
            is_stuck = attempt.native and files is None and not request.done()
            has_failed = request.done() and not request.result() and now >= attempt.retry_at
            if not (is_stuck or has_failed):
                return
            if not guest.was_running and attempt.state.done():
                # A migration may have finished meanwhile.
                attempt.state = self._query_state(guest)
        natives = sum(
            other.native and other.request is not None and not other.request.done() for other in self._attempts.values()
        )
        native = request is None and natives < _MAX_NATIVE and seconds >= _MIN_NATIVE_SECONDS
        attempt.native = native = native and _native_command_works(guest, files)
        agent = files.configs.get(guest.vmid, {}).get("agent", "0") if files else "1"
        has_agent = bool({"1", "enabled=1"} & set(agent.split(",")))
        attempt.retry_at = now + _RETRY_SECONDS
        attempt.request = self._host.background(
            lambda: self._request_shutdown(
                guest, seconds, native=native, has_agent=has_agent, is_owned=attempt.is_owned
            )
        )

    def _request_shutdown(
        self, guest: GuestRecord, seconds: float, *, native: bool, has_agent: bool, is_owned: bool
    ) -> bool:
        """Ask a guest to shut down. Return whether the request was delivered."""
        host, vmid, state = self._host, guest.vmid, self._state(guest)
        if state == "prelaunch" or state in _MIGRATION_STATES:
            return False  # No operating system runs in this process, and it must never be resumed.
        if state in _WAKE_COMMANDS:
            if state == "paused" and not is_owned:
                # The target of a migration is paused until it owns the VM. The source may still resume its own process.
                return False
            host.ask_vm(vmid, "qmp", _WAKE_COMMANDS[state])
        # The job forces the guest itself, before the native timeout.
        timeout = str(int(seconds) + 3)
        # Before qemu-server 8.3.4, qm asks only the agent if one is enabled, even if it is not running.
        agent_responds = guest.type == "qemu" and has_agent and host.ask_vm(vmid, "qga", "guest-ping") is not None
        if native and (agent_responds or not has_agent):
            skip_lock = ("--skiplock", "1") if guest.lock else ()
            argv = (PROGRAMS[guest.type], "shutdown", str(vmid), "--timeout", timeout, *skip_lock)
            return host.run(argv, seconds + 30)[0] == 0
        if guest.type == "lxc":
            return host.run(("lxc-stop", "-n", str(vmid), "--nokill", "--timeout", timeout), seconds + 30)[0] == 0
        if agent_responds:
            # An aborted backup may have left the file systems frozen, and the agent then refuses to shut down.
            host.ask_vm(vmid, "qga", "guest-fsfreeze-thaw")
            if host.ask_vm(vmid, "qga", "guest-shutdown") is not None:
                return True
        return host.ask_vm(vmid, "qmp", "system_powerdown") is not None

    def _force(self, guest: GuestRecord, attempt: _Attempt) -> None:
        now = self._host.monotonic()
        if attempt.forced_at is None:
            attempt.forced_at = now
            self._host.log(f"forcing off {guest.label}")
            if guest.type == "lxc":
                self._host.start("lxc-stop", "-n", str(guest.vmid), "--kill", seconds=30)
            else:
                # QEMU flushes its disks on SIGTERM.
                self._host.kill(attempt.pid, _SIGTERM)
        elif guest.type == "qemu" and now >= attempt.forced_at + _KILL_SECONDS:
            self._host.kill(attempt.pid, _SIGKILL)


def _native_command_works(guest: GuestRecord, files: ClusterFiles | None) -> bool:
    if files is None or guest.vmid not in files.configs:
        return False
    is_managed = guest.ha_state not in ("", "ignored") and files.disarm_mode != "ignore"
    # `pct shutdown` has no --skiplock.
    return not is_managed and not (guest.type == "lxc" and guest.lock)


def _with_config(guest: GuestRecord, files: ClusterFiles) -> GuestRecord:
    config = files.configs.get(guest.vmid)
    if config is None:
        return replace(guest, was_running=False, lock="")
    startup = startup_values(config.get("startup", ""))
    return replace(
        guest,
        name=config.get("name") or config.get("hostname", ""),
        order=startup.get("order"),
        up=startup.get("up"),
        down=startup.get("down"),
        ha_state=files.resources.get(guest.vmid, ""),
        lock=config.get("lock", ""),
    )
