"""Build the procedures that change the power state of guests from the command line."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TypeVar

from pvefleet.cli.evidence.command import parse_off_statements
from pvefleet.cli.fleet import Fleet
from pvefleet.core.advice import pvefleet_step, suggest
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.runs.last_shutdown import LAST_SHUTDOWN
from pvefleet.features.guest_power.discard import DiscardOwed
from pvefleet.features.guest_power.procedures import ChangePower, ShutDownGuests, StartGuests, StopGuests
from pvefleet.features.guest_power.was_running import SECTIONS, choose_guests
from pvefleet.features.guests.selector import ALL_GUESTS, parse
from pvefleet.features.guests.startup import DEFAULT_SHUTDOWN_TIMEOUT
from pvefleet.model.runs.last_shutdown import pending_start_findings

P = TypeVar("P", bound=ChangePower)

_MAX_TIMEOUT = 7200
"""Seconds. This is also the limit of ``pvenode stopall``."""


def change_power(fleet: Fleet, kind: type[P], guests: str, *, timeout: str = "") -> P:
    """Return the procedure *kind* for the selector *guests*. Invalid options are rejected before any node is read."""
    parse(guests)
    if timeout and not (timeout.isdecimal() and 1 <= int(timeout) <= _MAX_TIMEOUT):
        raise UsageError(f"--timeout must be a number of seconds from 1 to {_MAX_TIMEOUT}, not {timeout!r}")
    return kind(guests, on=fleet.selected_node_names, timeout=int(timeout or DEFAULT_SHUTDOWN_TIMEOUT))


def power_off(
    fleet: Fleet, kind: type[ShutDownGuests | StopGuests], guests: str, *, timeout: str = "", hold_for: str = ""
) -> ChangePower:
    """Return the procedure that switches guests off and, with *hold_for*, holds them for that cluster."""
    if (site := hold_for.removeprefix("@")) and site not in fleet.other_cluster_names:
        others = listed(fleet.other_cluster_names) or "none"
        raise UsageError(f"--hold-for {site} is not another cluster in hosts.toml", hint=f"other clusters: {others}")
    return replace(change_power(fleet, kind, guests, timeout=timeout), hold_for=site)


def discard_owed(fleet: Fleet, guests: str, *, has_start_options: bool) -> DiscardOwed:
    """Return the procedure of ``guest.start --discard``."""
    if has_start_options:
        raise UsageError("--discard cannot be combined with --was-running or --off")
    if not guests:
        raise UsageError("specify the guests for --discard", hint=suggest(TaskCall("cluster.status")))
    parse(guests)
    return DiscardOwed(guests, on=fleet.selected_node_names)


def start_guests(fleet: Fleet, guests: str, *, was_running: bool, off: Sequence[str] = ()) -> ChangePower:
    """Return the procedure of ``guest.start``. With *was_running*, the nodes are read to narrow down the selector."""
    statements = parse_off_statements(fleet, off, fleet.other_cluster_names)
    if not was_running:
        if not guests:
            raise UsageError("specify the guests to start, or --was-running", hint=suggest(TaskCall("guest.start 100")))
        return replace(change_power(fleet, StartGuests, guests), off=statements)
    parse(guests or ALL_GUESTS)
    cluster, on = fleet.facts(*SECTIONS, LAST_SHUTDOWN), fleet.selected_node_names
    if not cluster.responding_nodes and (error := cluster.nodes[0].error):
        raise error
    if not cluster.guest_inventory.known:
        raise Refused("no node returned the guest list", hint=suggest(TaskCall("cluster.status")))
    if not guests and not on and (shutdown := next(pending_start_findings(cluster), None)):
        # Its guests count as stopped deliberately, and only cluster.start also restores HA and onboot.
        raise Refused(
            shutdown.message, hint=pvefleet_step("start the guests that ran before it", TaskCall("cluster.start"))
        )
    choice = choose_guests(cluster, guests, on)
    vmids = ",".join(map(str, choice.vmids))
    if choice.unknown:
        reasons = "; ".join(f"on {node}: {reason}" for node, reason in choice.unknown.items())
        hint = pvefleet_step("list the guests, and start them by VMID", TaskCall("guest.list"))
        if vmids:
            hint = pvefleet_step("start the guests of the other nodes", TaskCall("guest.start", vmids))
        raise Refused(f"cannot tell which guests were running {reasons}", hint=hint)
    return StartGuests(vmids, on=on, notes=tuple(choice.notes()), off=statements)
