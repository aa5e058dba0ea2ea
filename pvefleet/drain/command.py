"""Nodes that are emptied and come back: from a command line, and the journals of earlier runs, to the procedure."""

from __future__ import annotations

import json
from collections.abc import Iterable

from pvefleet.app.change import site_of
from pvefleet.cluster.run import RunState
from pvefleet.core.errors import UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.drain.drain_node import Drain
from pvefleet.drain.emptying import Emptied
from pvefleet.drain.guest_verdicts import StoppedGuest
from pvefleet.drain.reboot_nodes import Premise as RebootPremise
from pvefleet.drain.reboot_nodes import Reboot, UpdateAndReboot
from pvefleet.drain.shutdown_node import Shutdown
from pvefleet.drain.undrain_node import Returned, Undrain
from pvefleet.engine import copies
from pvefleet.engine.codec import decode
from pvefleet.engine.copies import KnownRun
from pvefleet.engine.journal import state
from pvefleet.fleet.fleet import Fleet

_EMPTY = (Drain.name, Shutdown.name)
"""What leaves a node empty."""
_GIVE_BACK = (Undrain.name, Reboot.name)
"""What gives it back all that was there, once it is through."""


def reboot(fleet: Fleet, *, stop_rest: bool, eject: bool, update: bool = False) -> Reboot:
    """Return the procedure that reboots the nodes that are meant."""
    nodes = tuple(target.name for target in fleet.targets)
    kind = UpdateAndReboot if update else Reboot
    return kind(nodes, stop_rest=stop_rest, eject=eject, here=fleet.environment.hostname(), update=update)


def shutdown(fleet: Fleet, *, stop_rest: bool, eject: bool) -> Shutdown:
    """Return the procedure that switches off the one node that is meant."""
    (target,) = fleet.targets
    return Shutdown(target.name, stop_rest=stop_rest, eject=eject, here=fleet.environment.hostname())


def undrain(fleet: Fleet) -> Undrain:
    """Return the procedure that brings back what was drained from the one node that is meant."""
    (target,) = fleet.targets
    return undrained(copies.look(site_of(fleet)).runs, target.name)


def maintenance(fleet: Fleet, switch: str) -> Drain | Undrain:
    """Return the procedure that puts the one node that is meant into maintenance, or ends it."""
    if switch not in ("on", "off"):
        raise UsageError(
            f"maintenance mode must be on or off, not {switch!r}",
            hint=f"{PROGRAM} ha.maintenance {fleet.targets[0].name} on",
        )
    return Drain(fleet.targets[0].name) if switch == "on" else undrain(fleet)


def undrained(known: Iterable[KnownRun], node: str) -> Undrain:
    """Return the procedure that brings back what was drained from *node*, by the runs that are *known*, newest first.

    All drains count since the node has had its guests back for the last time: one may have gone on where another has
    failed.
    """
    away: dict[int, str] = {}
    stopped: dict[int, StoppedGuest] = {}
    evacuated: set[int] = set()
    for run in known:
        options, whole = json.loads(run.header.options), state(run.entries) is RunState.DONE
        about = node in (options.get("node"), *options.get("nodes", ()))
        if not about or run.header.procedure not in (*_EMPTY, *_GIVE_BACK):
            continue
        if whole and run.header.procedure == Undrain.name:
            break
        if whole and run.header.procedure == Reboot.name:
            # It has given back what it has moved itself, and nothing of a drain before it.
            continue
        if run.header.procedure == Undrain.name:
            # HA does not retry a migration back that has failed.
            away = dict(decode(Returned, json.loads(run.header.premise)).by_ha) | away
        for premise in _emptied(run):
            if premise.node == node:
                away = {migration.vmid: migration.target for migration in premise.migrations} | away
                evacuated.update(premise.by_ha)
                for guest in premise.stops:
                    # A later drain takes a resource that an earlier one left ignored for a non-HA guest.
                    if guest.vmid not in stopped or (guest.ha and not stopped[guest.vmid].ha):
                        stopped[guest.vmid] = guest
    starts = tuple(stopped[vmid] for vmid in sorted(stopped))
    return Undrain(node, tuple(sorted(away.items())), starts, tuple(sorted(evacuated)))


def _emptied(run: KnownRun) -> tuple[Emptied, ...]:
    """Return how a run has emptied nodes."""
    premise = json.loads(run.header.premise)
    if run.header.procedure == Reboot.name:
        return tuple(turn.emptied for turn in decode(RebootPremise, premise).turns)
    return (decode(Emptied, premise),) if run.header.procedure in _EMPTY else ()
