"""Recognize a shutdown, and find out who requested it."""

from __future__ import annotations

import re
from collections.abc import Iterable

from pvefleet.core.bmc import Power
from pvefleet.core.formatting import listed
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_traits import traits_of
from pvefleet.features.diagnosis.reboot_cause.messages import UPS_PROGRAMS
from pvefleet.features.diagnosis.reboot_cause.outage import Outage, matching
from pvefleet.features.diagnosis.reboot_cause.report import Advice, Cause, Event, Verdict

_BEGINS = r"^System is (rebooting|powering down|halting|shutting down)"
_BEGINS_WITHOUT_LOGIND = r"^Received SIGINT|^Activating special unit (ctrl-alt-del|reboot|poweroff)|^Forcibly "
# With /var on a file system of its own, the journal ends when systemd-journal-flush stops.
_FINISHED = (
    r"^Shutting down\.|^Reached target (reboot|poweroff|halt|kexec|final)\.target|^Stopping systemd-journal-flush"
)
_COMMAND = r"\b(reboot|poweroff|shutdown|halt)\b"
_CLIENT = re.compile(r"requested from client PID \d+ \('(?P<program>[^']*)'\)(?: \(unit (?P<unit>[^)]+)\))?")
_RUN = re.compile(r"^run (?P<id>\S+): (?P<command>.+?) on \S* started by (?P<owner>.+)")
_REQUEST_SECONDS = 15
_MAX_SESSIONS = 3

_Requester = tuple[str, list[Event]]


def shutdown_start(outage: Outage) -> Event | None:
    """Return the message with which a shutdown began."""
    starts = matching(outage.journal, _BEGINS, "systemd-logind")
    starts = starts[-1:] or matching(outage.journal, _BEGINS_WITHOUT_LOGIND, "systemd")[-1:]
    return next(iter(starts or matching(outage.last_lines(60), _FINISHED, "systemd")), None)


def open_sessions(outage: Outage) -> list[str]:
    """Return the session that requested the shutdown if systemd logged it, or else the sessions that were open."""
    start = shutdown_start(outage)
    if start is None:
        return []
    recent = [event for event in outage.journal or () if event.when >= start.when - 2]
    named = matching(recent, r"requested from client PID .*\(unit session-", "systemd-logind", "systemd")
    lines = named or matching(recent, r"^Stopping session-", "systemd")
    sessions = (match[1] for event in lines if (match := re.search(r"session-(\w+)\.scope", event.message)))
    return list(dict.fromkeys(sessions))[:_MAX_SESSIONS]


def clean_shutdown(outage: Outage) -> Verdict | None:
    """Return the verdict for a shutdown that the journal shows from start to end."""
    start, finished = shutdown_start(outage), matching(outage.last_lines(60), _FINISHED, "systemd")
    if start is None or not finished:
        return None
    return _shutdown_verdict(outage, start, Cause.SHUTDOWN, finished[-1:])


def incomplete_shutdown(outage: Outage) -> Verdict | None:
    """Return the verdict for a shutdown whose end is missing from the journal."""
    start = shutdown_start(outage)
    if start is None or not outage.journal:
        return None
    return _shutdown_verdict(outage, start, Cause.INCOMPLETE_SHUTDOWN, outage.journal[-1:])


def shutdown_seen_by_peers(outage: Outage) -> Verdict | None:
    """Return the verdict for a shutdown without the node's journal. Stopping only corosync looks the same to peers."""
    departure = outage.departure
    if outage.journal is not None or departure is None or not departure.is_orderly:
        return None
    before = [event for event in outage.operations if event.when <= departure.when + 2]
    stopped_guests = [event for event in matching(before, r"UPID:.*:stopall:") if event.when > departure.when - 3600]
    requester, run = _run(before, "reboot", "off") or ("", [])
    if not (stopped_guests or run or outage.power is Power.OFF):
        return None
    summary = "corosync left the cluster in an orderly way"
    if stopped_guests:
        summary = f"{outage.node} stopped its guests, and {summary}"
    if requester:
        summary += f" during {requester}"
    evidence = (*run, *stopped_guests[-1:], *departure.events)
    return Verdict(Cause.SHUTDOWN, summary, evidence, confirmed=False, requested_by=requester)


def _shutdown_verdict(outage: Outage, start: Event, cause: Cause, last: Iterable[Event]) -> Verdict:
    is_reboot = bool(matching((start, *outage.last_lines(60)), r"^System is reboot|^Reached target (reboot|kexec)"))
    is_power_off = bool(matching((start, *outage.last_lines(60)), r"^System is power|^Reached target poweroff"))
    action = "reboot" if is_reboot else "power-off" if is_power_off else "shutdown"
    requester, evidence = _requester(outage, start, is_reboot=is_reboot) or ("", [])
    summary = f"{action} requested by {requester}" if requester else f"{action}; the requester was not logged"
    details: list[str] = []
    advice: list[Advice] = []
    if not requester and (logins := [login for session in open_sessions(outage) if (login := _login(outage, session))]):
        users = listed(list(dict.fromkeys(user for user, _ in logins)))
        summary = f"{action} while {users} was logged in; the requester was not logged"
        evidence = [event for _, events in logins for event in events]
    if cause is Cause.INCOMPLETE_SHUTDOWN and outage.boot:
        details.append("the journal ends before the shutdown finished: the node hung, lost power or was reset")
        advice.append(
            Advice(f"See what the shutdown waited for, on {outage.node}", f"journalctl -b {outage.boot.id} -e")
        )
    events = tuple(dict.fromkeys((*evidence, start, *last)))
    return Verdict(cause, summary, events, requested_by=requester, details=tuple(details), advice=tuple(advice))


def _requester(outage: Outage, start: Event, *, is_reboot: bool) -> _Requester | None:
    before = [event for event in outage.journal or () if event.when <= start.when]
    close = [
        event
        for event in (*(outage.journal or ()), *outage.requests)
        if -_REQUEST_SECONDS <= event.when - start.when <= 1
    ]
    ups = matching(before, r"power-fail shutdown|Initiating system shutdown", *UPS_PROGRAMS)
    if ups and start.when - ups[-1].when < 1800:
        cause = matching(
            before, r"on battery|UPS batteries|battery is low|forced shutdown|assuming dead", *UPS_PROGRAMS
        )
        return f"the UPS monitor ({ups[-1].program})", [*cause[-2:], ups[-1]]
    if pressed := matching(close, r"^(Power|Reboot) key pressed", "systemd-logind"):
        return "the power button (pressed on the node, or sent by its BMC)", pressed[-1:]
    if keys := matching(close, r"^Received SIGINT|ctrl-alt-del", "systemd"):
        return "Ctrl+Alt+Del on the console", keys[-1:]
    if api := matching(close, rf"/nodes/({re.escape(outage.pve_name)}|localhost)/status ", "access.log"):
        address, _, user, *_ = api[-1].message.split()
        return f"{user} from {address.removeprefix('::ffff:')} in the web interface or API", api[-1:]
    if sudo := matching(close, f"COMMAND=.*{_COMMAND}", "sudo"):
        return f"{sudo[-1].message.split()[0]} with sudo", sudo[-1:]
    if cron := matching(close, f"CMD .*{_COMMAND}", "CRON"):
        return "a cron job", cron[-1:]
    run = _run(before, "reboot" if is_reboot else "off")
    for event in reversed(matching(close, _CLIENT.pattern, "systemd-logind", "systemd")):
        client = _CLIENT.search(event.message)
        assert client is not None
        unit = client["unit"] or ""
        if run and unit.startswith(("run-", "pvefleet")):
            break
        session = re.fullmatch(r"session-(\w+)\.scope", unit)
        if session and (login := _login(outage, session[1])):
            return login[0], [*login[1], event]
        return f"{client['program']} in {unit}" if unit else client["program"], [event]
    return run


def _run(events: Iterable[Event], *node_power: str) -> _Requester | None:
    """Return the run that had started and not ended, if its task declares one of these values of *node_power*."""
    latest = matching(events, r"^run \S+: ", "pvefleet")[-1:]
    run = _RUN.match(latest[0].message) if latest else None
    if run is None or traits_of(run["command"]).node_power not in node_power:
        return None
    return f"{PROGRAM} {run['command']} (run {run['id']}, started by {run['owner']})", latest


def _login(outage: Outage, session: str) -> _Requester | None:
    """Return the user of a session, with the address of the SSH client if there is one."""
    pattern = rf"^New session '?{session}'? of user '?([\w@.-]*\w)"
    for opened in matching(outage.requests, pattern, "systemd-logind"):
        user = re.findall(pattern, opened.message)[0]
        accepted = matching(outage.requests, rf"^Accepted \S+ for {re.escape(user)} from ", "sshd", "sshd-session")
        accepted = [event for event in accepted if 0 <= opened.when - event.when <= 3]
        addresses = {event.message.split()[5] for event in accepted}
        # Simultaneous logins from several addresses cannot be told apart.
        return (f"{user} from {addresses.pop()}", accepted[-1:]) if len(addresses) == 1 else (user, [opened])
    return None
