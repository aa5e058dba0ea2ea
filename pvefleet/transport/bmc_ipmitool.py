"""An IPMI client that runs ``ipmitool``. The password is passed only in that process's environment."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from functools import cache

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.bmc import SLOW_BMC_HINT, BmcError, BmcLog, BmcUnreachable, Power, PowerReading
from pvefleet.core.errors import OutcomeUnknown, TimedOut
from pvefleet.core.inventory import BmcEntry
from pvefleet.core.ipmi_sel import LIST_EVENTS, READ_CLOCK, parse_sel
from pvefleet.core.node import CommandResult
from pvefleet.core.task_call import TaskCall
from pvefleet.transport.local import LocalNode

_TIMEOUT = 12.0
_EVENT_LOG_FACTOR = 3.5
"""Listing the events takes longer: ipmitool first downloads the names of all sensors, one packet at a time."""
_PACKET_TIMEOUTS = 6
"""The timeout of a command divided by that of a packet. With two attempts, ipmitool gives up before pvefleet does."""

_LOGIN_FAILURE = re.compile(r"RAKP|open session|Session Privilege|cipher suite ID|Capabilities request$|not support")
"""The lines that say why no session was established. ipmitool prints most of them only with ``-v``."""
_NO_RESPONSE = "Error issuing Get Channel Authentication Capabilities request"
"""The line that says that the first request of a session has failed. That request needs no password."""
_HINTS = {
    r"(?i)privilege|\brole": (
        'set the level of the account in the bmc table in hosts.toml, such as privilege = "operator"; '
        "switching the power needs at least that level"
    ),
    r"(?i)algorithm|cipher suite|integrity payload": "set cipher_suite = 3 or 17 in the bmc table in hosts.toml",
    r"HMAC is invalid|unauthorized name": "check the BMC user and password in hosts.toml",
    r"no response|Capabilities request$": f"check that IPMI over LAN is enabled; {SLOW_BMC_HINT}",
    r"Unable to establish": "check user, password, privilege and cipher_suite in the bmc table in hosts.toml",
}
"""The hint for the first pattern that matches a line of the reason."""

_STATES = {"Chassis Power is on": Power.ON, "Chassis Power is off": Power.OFF}
_NOT_FOUND = 127


class IpmitoolBmc:
    """The client for one node's BMC; see :func:`pvefleet.transport.bmc.open_bmc`."""

    def __init__(
        self, node: str, entry: BmcEntry, password: Callable[[], str], clock: Callable[[], float], *, path: str
    ) -> None:
        self.node = node
        self.where = f"ipmitool {entry.endpoint}"
        self._entry = entry
        self._password = cache(password)
        self._clock = clock
        self._path = path
        self._seconds = entry.timeout_seconds or _TIMEOUT

    def status(self) -> PowerReading:
        """Run ``chassis power status``; see :meth:`pvefleet.core.bmc.Bmc.status`."""
        try:
            output = self._run("chassis", "power", "status").text.strip()
        except TimedOut as error:
            raise self._timeout_error() from error
        power = _STATES.get(output, Power.UNKNOWN)
        line = output.splitlines()[0][:200] if output else "no output"
        return PowerReading(self._clock(), power, f"{line} ({self.where})")

    def off(self) -> None:
        """Run ``chassis power off``; see :meth:`pvefleet.core.bmc.Bmc.off`."""
        self._set_power("off")

    def on(self) -> None:
        """Run ``chassis power on``; see :meth:`pvefleet.core.bmc.Bmc.on`."""
        self._set_power("on")

    def event_log(self) -> BmcLog:
        """Run ``sel elist``; see :meth:`pvefleet.core.bmc.Bmc.event_log`."""
        try:
            # The clock comes first, because only its command can report why a login fails.
            clock, read_at = parse_sel(self._run(*READ_CLOCK).text).clock, self._clock()
            log = parse_sel(self._run(*LIST_EVENTS).text)
        except TimedOut as error:
            raise self._timeout_error() from error
        return replace(log, clock=None if clock is None else clock + self._clock() - read_at)

    def _timeout_error(self) -> BmcError:
        message = f"the BMC of {self.node} ({self.where}) did not respond within the timeout"
        return BmcUnreachable(self.node, message, hint=SLOW_BMC_HINT)

    def _set_power(self, action: str) -> None:
        try:
            self._run("chassis", "power", action)
        except TimedOut as error:
            message = f"the power command to the BMC of {self.node} timed out; it may or may not have taken effect"
            hint = pvefleet_step("check the power state", TaskCall("node.power", self.node, "status"))
            raise OutcomeUnknown(self.node, message, hint=hint) from error

    def _session_options(self) -> list[str]:
        entry = self._entry
        options = ["-I", "lanplus", "-H", entry.endpoint.host, "-p", str(entry.endpoint.port), "-U", entry.user, "-E"]
        options += ["-L", entry.privilege.upper()] if entry.privilege else []
        options += ["-C", str(entry.cipher_suite)] if entry.cipher_suite else []
        return [*options, "-N", str(max(1, int(self._seconds / _PACKET_TIMEOUTS))), "-R", "2"]

    def _run(self, *command: str) -> CommandResult:
        # -v would change the format of the event list.
        verbose, factor = ((), _EVENT_LOG_FACTOR) if command == LIST_EVENTS else (("-v",), 1)
        argv = ("ipmitool", *self._session_options(), *verbose, *command)
        secret = self._password()
        environment = {"PATH": self._path, "LC_ALL": "C.UTF-8", "TZ": "UTC", "HOME": "/", "IPMI_PASSWORD": secret}
        result = LocalNode("this workstation", environment).run(argv, timeout=self._seconds * factor)
        if result.exit == 0:
            return result
        if result.exit == _NOT_FOUND:
            hint = 'install it (on Debian: apt install ipmitool), or set type = "redfish" in hosts.toml'
            raise BmcError(self.node, "ipmitool is not installed on this workstation", hint=hint)
        output = (result.error_text.strip() or result.text).replace(secret or "\0", "***")
        lines = _failure_lines(output)
        reason = "; ".join(lines) or f"ipmitool exited with code {result.exit}"
        hint = next((hint for pattern, hint in _HINTS.items() if any(re.search(pattern, line) for line in lines)), "")
        message = f"{' '.join(command)} failed on the BMC of {self.node} ({self.where}): {reason}"
        raise (BmcUnreachable if _NO_RESPONSE in lines else BmcError)(self.node, message, hint=hint)


def _failure_lines(output: str) -> list[str]:
    """Return the lines that say why ipmitool failed. It prints unrelated notices before and after them."""
    lines = [line.strip("> ")[:200] for line in output.splitlines() if line.strip() and "Close Session" not in line]
    errors = [line for line in lines if line.startswith("Error:")]
    if not errors:
        return lines[-1:]
    return [*[line for line in lines if _LOGIN_FAILURE.search(line) and line not in errors][-1:], errors[-1]]
