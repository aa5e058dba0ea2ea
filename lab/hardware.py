"""Emulate the nodes' hardware: reset a node when its watchdog expires, and start it again when it reboots."""

from __future__ import annotations

import sys
import threading
import time

from lab.errors import LabError
from lab.machine import Machine
from lab.site import Site

_POLL_SECONDS = 0.5
# Real nodes have a timeout of 10 s. The lab scales it, but not below 5 s, because a busy workstation can be late.
_WATCHDOG_SECONDS = 10.0
_MIN_WATCHDOG_SECONDS = 5.0


def start_monitor(site: Site) -> None:
    """Start a thread that monitors the nodes for watchdog expiry and reboot requests."""
    watchdog_timeout = max(_MIN_WATCHDOG_SECONDS, _WATCHDOG_SECONDS * site.spec.ha_scale)
    threading.Thread(target=_monitor, args=(site, watchdog_timeout), name="hardware", daemon=True).start()


def _monitor(site: Site, watchdog_timeout: float) -> None:
    while True:
        time.sleep(_POLL_SECONDS)
        for machine in (*site.machines.values(), *([site.qnetd] if site.qnetd else [])):
            try:
                _reset_if_due(machine, watchdog_timeout)
            except LabError as error:
                print(f"{machine.spec.name}: {error}", file=sys.stderr, flush=True)


def _reset_if_due(machine: Machine, watchdog_timeout: float) -> None:
    if machine.wants_reset(watchdog_timeout):
        event = "is rebooting" if machine.asks_for_reboot else "is reset by its watchdog"
        print(f"{machine.spec.name} {event}", file=sys.stderr, flush=True)
        machine.reset(watchdog_timeout)
