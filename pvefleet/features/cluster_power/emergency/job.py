"""The emergency shutdown of one node. This source is sent to the nodes; use only the standard library."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from pvefleet.features.cluster_power.emergency.guest_stopper import PROGRAMS, orders_due
from pvefleet.features.cluster_power.emergency.job_state import BASE, JobState, Waiting
from pvefleet.features.cluster_power.emergency.order import (
    END_NUMBER,
    HA_STEP,
    HAND_OVER_SECONDS,
    HAND_OVER_STEP,
    WATCHDOG_SECONDS,
    guests_step,
    off_step,
)
from pvefleet.features.cluster_power.emergency.record import DisarmMethod, GuestOutcome, GuestRecord, Stage

CLUSTER_LOCK = "/etc/pve/priv/lock/pvefleet"
NOOUT_KEY = "pvefleet/noout"
_LRM, _CRM = "pve-ha-lrm", "pve-ha-crm"
_ABORTED_TASKS = {
    "vzdump": "a backup",
    "qmigrate": "a migration",
    "vzmigrate": "a migration",
    "migrateall": "a bulk migration",
    "startall": "a bulk start",
}
_TRUE = ("1", "on", "yes", "true")
_SIGTERM = 15
_SECONDS = 20.0
_SYNC_SECONDS = 4.0
_DISARM_STAGGER = 3.0
"""Seconds that each node gives the nodes before it to request the disarm."""
_REMOVE_LOCK = f"rm -f {CLUSTER_LOCK}/owner; rmdir {CLUSTER_LOCK} 2>/dev/null"
_OUTCOMES: dict[str, str] = {
    GuestOutcome.SHUT_DOWN: "shut down cleanly",
    GuestOutcome.FORCED: "forced off",
    GuestOutcome.SURVIVED: "still running at the power-off",
}
_HA_ENTRY, _GUESTS_ENTRY, _OFF_ENTRY = range(3)


class Job:
    """The stages of the shutdown. Each has a time limit, and a stage that fails does not keep the next from running."""

    def __init__(self, state: JobState) -> None:
        self._state, self._host = state, state.host
        self._number = state.first_number
        self._pending: dict[Future[tuple[int, str]], str] = {}
        self._aborted: set[int] = set()
        self._noout: Future[tuple[int, str]] | None = None
        self._lrm_stop: Future[tuple[int, str]] | None = None
        self._unlocks: dict[int, tuple[str, Future[tuple[int, str]]]] = {}
        self._has_requested_disarm = False
        self._guests_began: float | None = None

    def run(self) -> Waiting:
        """Shut the node down."""
        stages = (self._begin, self._disarm_ha, self._stop_guests, self._get_ready, self._await_peers, self._finish)
        for stage in stages:
            try:
                yield from stage()
            except Exception as error:
                self._state.note(f"internal error: {error!r}")
        yield from self._power_off()

    def _start(self, *argv: str, on_failure: str = "") -> Future[tuple[int, str]]:
        """Start a command that should finish before the power-off. If it fails, *on_failure* is added to the report."""
        future = self._host.start(*argv, seconds=_SECONDS)
        self._pending[future] = on_failure
        return future

    def _begin(self) -> Waiting:
        """Record what is running, wait for the hand-over to the other nodes, and abort backups and migrations."""
        state, host = self._state, self._host
        began = host.monotonic()
        monitors = host.glob("/var/lib/ceph/mon/*/store.db")
        others = host.glob("/var/lib/ceph/osd/*/whoami") or host.glob("/var/lib/ceph/mds/*/keyring")
        state.update(ceph=bool(monitors or others), ceph_monitor=bool(monitors))
        if overridden := state.record.overridden_run:
            state.note(f"overrode the lease of run {overridden}, which stays open")
            # This keeps the run's queued commands from starting.
            host.background(lambda: host.write(f"{BASE}/runs/{overridden}/pause", ""))
        self._start(*state.order.mark, on_failure="could not record the shutdown on disk")

        def is_handed_over() -> bool:
            inspected = state.has_read_files and state.stopper.all_inspected
            return inspected and state.is_saved and self._expected_nodes(members=True) <= state.others.keys()

        yield from state.wait(is_handed_over, lambda: min(began + HAND_OVER_SECONDS, state.timetable.force_guests))
        state.update(stage=Stage.STOPPING)
        state.journal(2, HAND_OVER_STEP, "done")
        self._abort_tasks()
        if state.is_writable:
            self._start("/bin/sh", "-c", _REMOVE_LOCK)
        if state.record.ceph:
            self._noout = self._start("ceph", "osd", "dump", "--format", "json")

    def _abort_tasks(self) -> None:
        """Abort backups and migrations, including those that a schedule starts during the shutdown."""
        for kind, pid in self._host.running_tasks():
            if kind in _ABORTED_TASKS and pid not in self._aborted:
                self._aborted.add(pid)
                # Proxmox VE stops a task in the same way. The worker then cleans up and removes its lock.
                if not self._host.kill(-pid, _SIGTERM):
                    self._host.kill(pid, _SIGTERM)
                self._state.note(f"aborted {_ABORTED_TASKS[kind]}")

    def _expected_nodes(self, *, members: bool) -> set[str]:
        """Return the other nodes that take part. With *members*, these include all nodes in the corosync membership."""
        state = self._state
        listed = state.last_files.members
        online = (name for name, host in state.order.hostnames.items() if listed.get(host, {}).get("online"))
        return {*state.order.boots, *state.others, *(online if members else ())} - {state.record.node}

    def _wait(self, condition: Callable[[], object], until: Callable[[], float]) -> Waiting:
        """Wait as :meth:`JobState.wait` does, and meanwhile follow up on the commands in the background."""

        def check() -> object:
            for follow_up in (self._abort_tasks, self._stop_due_guests, self._follow_up):
                try:
                    follow_up()
                except Exception as error:
                    self._state.note(f"internal error: {error!r}")
            return condition()

        yield from self._state.wait(check, until)

    def _follow_up(self) -> None:
        state = self._state
        for command, on_failure in self._pending.items():
            if on_failure and command.done() and command.result()[0] != 0:
                state.note(on_failure)
        if self._lrm_stop is not None and self._lrm_stop.done():
            state.is_lrm_stopped = self._lrm_stop.result()[0] == 0
        if self._noout is not None and self._noout.done():
            (status, output), self._noout = self._noout.result(), None
            self._set_noout(json.loads(output) if status == 0 else None)
        if state.reset_at < state.timetable.end + 1:
            reason = "the node's /etc/pve does not respond" if state.files is None else "the node has no quorum"
            state.note(f"deadline shortened: {reason}, so its armed watchdog resets it within {WATCHDOG_SECONDS} s")

    def _set_noout(self, dump: dict[str, Any] | None) -> None:
        state = self._state
        if dump is None:
            state.note("could not set noout: Ceph does not respond")
            return
        state.update(osds=tuple(osd["osd"] for osd in dump["osds"] if osd["up"] and osd["in"]))
        if "noout" not in dump["flags"].split(","):
            state.update(set_noout=True)
            script = f"ceph config-key set {NOOUT_KEY} cluster.shutdown && ceph osd set noout"
            self._start("/bin/sh", "-c", script, on_failure="could not set noout")

    def _disarm_ha(self) -> Waiting:
        """Keep HA from restarting or recovering guests, and let the LRM release its watchdog."""
        state = self._state
        files = state.last_files
        is_used = any(wanted != "ignored" for wanted in files.resources.values())
        if not (is_used or state.is_watchdog_armed):
            return
        if not state.is_writable:
            why = "/etc/pve does not respond" if state.files is None else "no quorum"
            state.journal(
                self._number + END_NUMBER // 2, HA_STEP, "stuck", f"not possible on {state.record.node}: {why}"
            )
            return
        if state.order.supports_disarm or files.disarm_mode:
            yield from self._request_disarm()
        else:
            yield from self._stop_ha_services()
        why = ""
        if state.is_writable and self._lrm_stop is None and not self._is_disarmed():
            # An LRM that has been asked to stop no longer starts guests. It keeps its watchdog updated.
            self._stop_lrm()
            why = f"not finished in time, so the LRM on {state.record.node} was stopped"
            state.note("HA was not disarmed in time, so the LRM was stopped")
        state.journal(self._number + (END_NUMBER // 4 if why else _HA_ENTRY), HA_STEP, "done", why)

    def _is_disarmed(self) -> bool:
        files = self._state.last_files
        return bool(files.disarm_mode) and (files.lrm.get("mode") == "disarm" or not self._state.is_watchdog_armed)

    def _request_disarm(self) -> Waiting:
        state = self._state
        mode = state.last_files.disarm_mode
        is_requested = any(record.disarmed_by for record in state.others.values())
        # Frozen HA guests can only be started by arming HA.
        if mode != "ignore" or is_requested:
            state.update(disarmed_by=DisarmMethod.COMMAND)
            yield from state.wait_briefly(lambda: state.is_saved, 1.0)
        earlier = sum(name < state.record.node for name in state.others)
        turn = self._host.monotonic() + earlier * _DISARM_STAGGER

        def is_disarmed() -> bool:
            is_pending = state.last_files.disarm_mode or "disarm-ha" in state.last_files.queued
            if not (is_pending or self._has_requested_disarm) and self._host.monotonic() >= turn:
                self._has_requested_disarm = True
                self._start("ha-manager", "crm-command", "disarm-ha", "ignore")
            return self._is_disarmed() or not state.is_writable

        yield from self._wait(is_disarmed, lambda: state.timetable.ha_until)
        if state.record.disarmed_by and mode != "freeze":
            self._clear_onboot()

    def _stop_ha_services(self) -> Waiting:
        state = self._state
        enabled = self._start("systemctl", "is-enabled", _LRM)
        yield from state.wait_briefly(enabled.done, 2.0)
        # If HA was already disarmed in this way, cluster.start must not arm it.
        if not (enabled.done() and enabled.result()[1].strip() in ("disabled", "masked")):
            state.update(disarmed_by=DisarmMethod.SERVICES)
        yield from state.wait_briefly(lambda: state.is_saved, 1.0)
        self._stop_lrm()
        # The CRM keeps running until the power-off, because the LRMs need it to freeze their resources.
        self._start("systemctl", "disable", _LRM, _CRM, on_failure="could not disable the HA services")
        yield from self._wait(
            lambda: state.last_files.lrm.get("mode") == "restart" or not state.is_watchdog_armed,
            lambda: state.timetable.ha_until,
        )

    def _stop_lrm(self) -> None:
        seconds = max(_SECONDS, self._state.timetable.end - self._host.monotonic())
        self._lrm_stop = self._host.start("systemctl", "stop", _LRM, seconds=seconds)

    def _clear_onboot(self) -> None:
        """Clear ``onboot`` of the stopped HA guests. While HA ignores them, the node would start them at boot."""
        state = self._state
        files = state.last_files
        guests = tuple(
            GuestRecord(vmid, config["type"], was_running=False, outcome=GuestOutcome.SHUT_DOWN)
            for vmid, config in files.configs.items()
            if files.resources.get(vmid) in ("stopped", "disabled") and config.get("onboot", "").lower() in _TRUE
            if not config.get("lock") and config.get("template") != "1"
        )
        state.update(kept_off=guests)
        for guest in guests:
            self._start(
                PROGRAMS[guest.type],
                "set",
                str(guest.vmid),
                "--onboot",
                "0",
                on_failure=f"could not clear onboot, so {guest.label} may start at boot",
            )

    def _stop_due_guests(self) -> None:
        state = self._state
        if self._guests_began is None:
            return
        everywhere = [*state.stopper.guests.values(), *(g for record in state.others.values() for g in record.guests)]
        force_at = state.timetable.force_guests
        # Before a reset by the watchdog, whose time is only an estimate, all guests shut down at once.
        end = self._guests_began if state.reset_at < state.timetable.end + 1 else force_at
        due = orders_due(everywhere, now=self._host.monotonic(), start=self._guests_began, end=end)
        state.stopper.stop(due, force_at, state.files)
        for guest in state.stopper.guests.values():
            can_unlock = state.is_writable and guest.was_running and guest.outcome != GuestOutcome.RUNNING
            if can_unlock and guest.lock and not guest.lock.startswith("suspend") and guest.vmid not in self._unlocks:
                # A locked guest could not be started again.
                self._unlocks[guest.vmid] = guest.lock, self._start(PROGRAMS[guest.type], "unlock", str(guest.vmid))

    def _stop_guests(self) -> Waiting:
        state = self._state
        self._guests_began = began = self._host.monotonic()
        yield from self._wait(lambda: state.stopper.all_stopped, lambda: max(state.timetable.power_off, began + 1.0))

    def _get_ready(self) -> Waiting:
        """Wait until the node can lose quorum and power without harm."""
        state = self._state

        def is_ready() -> bool:
            is_releasing = state.is_writable and state.is_watchdog_armed and not self._is_lrm_stuck
            is_busy = self._noout is not None or not all(future.done() for future in self._pending)
            return state.stopper.all_stopped and not (is_releasing or is_busy or self._host.is_upgrading())

        yield from self._wait(is_ready, lambda: state.timetable.power_off)
        if self._has_requested_disarm and state.is_writable and not state.last_files.disarm_mode:
            # No CRM has processed the request. After the next boot, it would disarm HA behind cluster.start's back.
            request = self._start("ha-manager", "crm-command", "arm-ha")
            yield from state.wait_briefly(request.done, 2.0)
        if self._host.is_upgrading():
            state.note("a package upgrade was interrupted; after the next boot, run: dpkg --configure -a")
        self._report_guests()
        self._host.start("sync", seconds=_SECONDS)
        state.update(stage=Stage.READY)

    @property
    def _is_lrm_stuck(self) -> bool:
        """Whether the LRM waits for its resources to be frozen, which a CRM in ``ignore`` mode never does."""
        return self._lrm_stop is not None and self._state.last_files.disarm_mode == "ignore"

    def _report_guests(self) -> None:
        state = self._state
        state.stopper.give_up()
        guests = [guest for _, guest in sorted(state.stopper.guests.items())]
        for outcome in (GuestOutcome.FORCED, GuestOutcome.SURVIVED):
            if labels := ", ".join(guest.label for guest in guests if guest.outcome == outcome):
                state.note(f"{_OUTCOMES[outcome]}: {labels}")
        locks: dict[str, list[str]] = {}
        for guest in guests:
            lock, unlock = self._unlocks.get(guest.vmid, (guest.lock, None))
            if unlock is not None and unlock.done() and unlock.result()[0] == 0:
                locks.setdefault("unlocked", []).append(f"{guest.label} ({lock})")
            elif guest.lock:
                locks.setdefault("still locked", []).append(f"{guest.label} ({guest.lock})")
        for text, locked in locks.items():
            state.note(f"{text}: {', '.join(locked)}")
        outcomes = Counter(guest.outcome for guest in guests if guest.was_running or _is_running(guest))
        why = ", ".join(f"{outcomes[outcome]} {text}" for outcome, text in _OUTCOMES.items() if outcomes[outcome])
        phase = "done" if state.stopper.all_stopped else "stuck"
        state.journal(self._number + _GUESTS_ENTRY, guests_step(state.record.node), phase, why or "none were running")

    def _await_peers(self) -> Waiting:
        """Stay on while other nodes need quorum for their watchdogs, or this node's Ceph services for their guests."""
        state, is_ceph = self._state, self._state.record.ceph

        def unfinished() -> list[str]:
            finished = {
                name
                for name, record in state.others.items()
                if record.stage >= Stage.READY and not (is_ceph and any(map(_is_running, record.guests)))
            }
            local = set() if state.stopper.all_stopped or not is_ceph else {state.record.node}
            return sorted(self._expected_nodes(members=is_ceph) - finished | local)

        def until() -> float:
            return state.timetable.force_power_off - 1.0 if is_ceph else state.timetable.power_off

        yield from self._wait(lambda: not unfinished(), until)
        if is_ceph and (names := unfinished()):
            state.note(f"stopped Ceph at the deadline, while guests may have been running on {', '.join(names)}")

    def _finish(self) -> Waiting:
        """Close the run, and give the peers and the caller a moment to read the final record."""
        state = self._state
        if obstacle := self._obstacle_to_orderly_power_off():
            state.note(f"powered off without stopping its services, because {obstacle}")
        state.journal(self._number + _OFF_ENTRY, off_step(state.record.node), "done")
        state.journal(END_NUMBER, "", "done", "the nodes are powering off")
        state.update(stage=Stage.POWERING_OFF)
        finished = self._host.monotonic()
        has_caller = finished - state.caller_seen_at < 3.0

        def is_read() -> bool:
            return state.is_saved and state.is_delivered and (not has_caller or state.caller_seen_at > finished + 0.5)

        yield from state.wait_briefly(is_read, 3.0)

    def _obstacle_to_orderly_power_off(self) -> str:
        """Return why stopping the services would hang, or an empty string."""
        state = self._state
        if state.is_watchdog_armed:
            return "the LRM could not release the watchdog"
        if state.files is None:
            return "/etc/pve did not respond"
        return "" if state.stopper.all_stopped else "a guest could not be stopped"

    def _power_off(self) -> Waiting:
        """Power off in order if that can finish, and otherwise at once."""
        state, host = self._state, self._host
        if not self._obstacle_to_orderly_power_off():
            if state.last_files.lrm.get("mode") == "disarm":
                # A disarmed LRM that is asked to stop arms its watchdog again. Killing it now resets no node.
                yield from state.wait_briefly(self._start("systemctl", "kill", "--signal=KILL", _LRM).done, 3.0)
            host.log("powering off")
            request = self._start("systemctl", "poweroff")
            yield from state.wait(
                lambda: request.done() and request.result()[0] != 0, lambda: state.timetable.force_power_off
            )
        host.log("powering off without stopping the services")
        # A single --force waits up to 90 s for processes to end. An armed watchdog would reboot the node meanwhile.
        host.start("systemctl", "poweroff", "--force", "--force", seconds=_SECONDS)
        end = host.monotonic() + _SYNC_SECONDS
        yield from state.wait(lambda: False, lambda: end)
        # The command syncs all file systems first, which hangs if a storage server is already off.
        last = host.start("poweroff", "--force", "--no-sync", seconds=_SECONDS)
        yield from state.wait(last.done, lambda: end + _SECONDS)


def _is_running(guest: GuestRecord) -> bool:
    return guest.outcome in (GuestOutcome.RUNNING, GuestOutcome.SURVIVED)
