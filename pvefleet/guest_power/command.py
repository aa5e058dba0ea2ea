"""Build the procedures that change the power state of guests from the command line."""

from __future__ import annotations

from pvefleet.core.errors import UsageError
from pvefleet.fleet.fleet import Fleet
from pvefleet.guest_power.procedures import ChangePower
from pvefleet.guests.selector import parse
from pvefleet.guests.startup import DEFAULT_SHUTDOWN_TIMEOUT

_MAX_TIMEOUT = 7200
"""Seconds. This is also the limit of ``pvenode stopall``."""


def change_power(fleet: Fleet, kind: type[ChangePower], guests: str, *, timeout: str = "") -> ChangePower:
    """Return the procedure *kind* for the selector *guests*. Invalid options are rejected before any node is read."""
    parse(guests)
    if timeout and not (timeout.isdecimal() and 1 <= int(timeout) <= _MAX_TIMEOUT):
        raise UsageError(f"--timeout must be a number of seconds from 1 to {_MAX_TIMEOUT}, not {timeout!r}")
    return kind(guests, on=fleet.selected_node_names, timeout=int(timeout or DEFAULT_SHUTDOWN_TIMEOUT))
