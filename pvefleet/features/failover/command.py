"""``guest.failover`` and ``guest.salvage``: validate the options and build the procedure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from pvefleet.cli.evidence.liveness_monitor import LivenessMonitor, Monitored
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.views.present import present_note
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import node_key
from pvefleet.core.node_name import unknown_node_hint
from pvefleet.core.typed_time import parse_time

_MINUTE = 60.0

if TYPE_CHECKING:
    from pvefleet.features.failover.salvage import Salvage


def failover(
    fleet: Fleet, *, lost: str, to: str, guests: str, start: str, off: Sequence[str], died: str = ""
) -> Monitored:
    """Return the failover procedure. The check for signs of life takes longest, so it is started first.

    *off* holds ``NODE=REASON`` statements for when no BMC can prove that the node is off. :func:`parse_failure_time`
    parses *died*.
    """
    lost = listed_node(fleet, "lost", lost, "specify the node that is down")
    to = listed_node(fleet, "to", to) if to else ""
    if to == lost:
        raise UsageError(f"--to {to} is the failed node; choose another target node")
    monitor = LivenessMonitor(fleet, (lost,))
    monitor.begin([entry for entry in fleet.entries if entry.name == lost])

    from pvefleet.cli.evidence.command import parse_off_statements
    from pvefleet.features.failover.decide import FailoverOptions
    from pvefleet.features.failover.procedure import Failover
    from pvefleet.features.failover.starts import StartPolicy
    from pvefleet.features.guests.selector import parse

    if start not in set(StartPolicy):
        raise UsageError(f"invalid value {start!r} for --start; use one of: {', '.join(StartPolicy)}")
    parse(guests)
    went_off = parse_failure_time(died, now=fleet.environment.clock()) if died else None
    wish = FailoverOptions(lost, to, guests, StartPolicy(start), fleet.policy.rpo_seconds, went_off)
    begun = "".join(filter(str.isdigit, fleet.environment.timestamp()))
    return Monitored(Failover(wish, parse_off_statements(fleet, off), begun=begun), monitor)


def parse_failure_time(text: str, *, now: float) -> float:
    """Return the Unix time of ``--died``. A time without seconds means the end of its minute."""
    typed = parse_time("--died", text, now=now, default_zone=None)
    if not typed.has_time_of_day or typed.seconds > now:
        hint = "for example: --died 03:10 or --died '2026-11-18 03:10'"
        raise UsageError(f"--died {text} is not a valid time in the past", hint=hint)
    present_note(typed.reading)
    return typed.seconds + (1.0 if typed.has_seconds else _MINUTE)


def salvage(fleet: Fleet, *, node: str, guests: str) -> Salvage:
    """Return the procedure that saves the unreplicated data on a returned node."""
    from pvefleet.features.failover.salvage import Salvage
    from pvefleet.features.guests.selector import parse

    node = listed_node(fleet, "node", node, "specify the node that was down")
    parse(guests)
    return Salvage(node, guests)


def listed_node(fleet: Fleet, option: str, name: str, missing_message: str = "") -> str:
    """Return the hosts.toml name of the node passed as ``--option``, or as an argument if *option* is empty.

    *missing_message* is the error text if it is missing.
    """
    names, key = [entry.name for entry in fleet.entries], node_key(name, fleet.entries)
    if key not in names:
        unlisted = f"node {name} is not listed for this cluster in hosts.toml"
        what = missing_message if missing_message and not name else unlisted
        raise UsageError(f"--{option}: {what}" if option else what, hint=unknown_node_hint(name, names))
    return key
