"""``node.reboot``, ``node.shutdown``, ``node.undrain`` and ``ha.maintenance``: build the procedure.

An undrain is built from the journals of earlier runs.
"""

from __future__ import annotations

from collections.abc import Iterable

from pvefleet.cli.change import run_context_for
from pvefleet.cli.fleet import Fleet
from pvefleet.core.advice import suggest
from pvefleet.core.errors import UsageError
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import journal_copies
from pvefleet.engine.journal import run_state
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.run_effects import OneNode, SeveralNodes
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.drain_plan import DrainPlan
from pvefleet.features.maintenance.guest_verdicts import StoppedGuest
from pvefleet.features.maintenance.reboot_nodes import Premise as RebootPremise
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.maintenance.shutdown_node import Shutdown
from pvefleet.features.maintenance.undrain_node import Undrain, UndrainPlan

_DRAINING = (Drain.name, Shutdown.name)
"""The procedures that leave a node drained."""


def reboot(
    fleet: Fleet,
    *,
    stop_rest: bool,
    eject: bool,
    update: bool = False,
    if_needed: bool = False,
    suspend_rules: bool = False,
) -> Reboot:
    """Return the procedure that reboots the selected nodes."""
    nodes = tuple(target.name for target in fleet.targets)
    return Reboot(
        nodes,
        stop_rest=stop_rest,
        eject=eject,
        here=fleet.environment.hostname(),
        update=update,
        if_needed=if_needed,
        suspend_rules=suspend_rules,
    )


def shutdown(fleet: Fleet, *, stop_rest: bool, eject: bool) -> Shutdown:
    """Return the procedure that powers off the selected node."""
    (target,) = fleet.targets
    return Shutdown(target.name, stop_rest=stop_rest, eject=eject, here=fleet.environment.hostname())


def undrain(fleet: Fleet) -> Undrain:
    """Return the procedure that brings back the guests that were drained from the selected node."""
    (target,) = fleet.targets
    return undrain_from_journals(journal_copies.read_runs(run_context_for(fleet)).runs, target.name)


def maintenance(fleet: Fleet, switch: str) -> Drain | Undrain:
    """Return the procedure that enables or disables maintenance mode on the selected node."""
    if switch not in ("on", "off"):
        raise UsageError(
            f"maintenance mode must be on or off, not {switch!r}",
            hint=suggest(TaskCall("ha.maintenance", fleet.targets[0].name, "on")),
        )
    return Drain(fleet.targets[0].name) if switch == "on" else undrain(fleet)


def undrain_from_journals(known: Iterable[KnownRun], node: str) -> Undrain:
    """Return the procedure that brings back the guests of *node*, based on the *known* runs, newest first.

    All drains since the node last got its guests back are combined, because one drain may have continued where another
    failed.
    """
    away: dict[int, str] = {}
    stopped: dict[int, StoppedGuest] = {}
    evacuated: set[int] = set()
    for run in known:
        if node not in _maintained_nodes(run):
            continue
        completed = run_state(run.entries) is RunState.DONE
        if completed and run.header.procedure == Undrain.name:
            break
        if completed and run.header.procedure == Reboot.name:
            # A completed reboot has returned the guests that it moved itself, but not those of an earlier drain.
            continue
        if run.header.procedure == Undrain.name:
            # HA does not retry a migration back that has failed.
            away = dict(run.premise_as(UndrainPlan).by_ha) | away
        for premise in _drain_plans(run):
            if premise.node == node:
                away = {migration.vmid: migration.target for migration in premise.migrations} | away
                evacuated.update(premise.by_ha)
                for guest in premise.stops:
                    # A later drain takes a resource that an earlier one left ignored for a non-HA guest.
                    if guest.vmid not in stopped or (guest.ha and not stopped[guest.vmid].ha):
                        stopped[guest.vmid] = guest
    starts = tuple(stopped[vmid] for vmid in sorted(stopped))
    return Undrain(node, tuple(sorted(away.items())), starts, tuple(sorted(evacuated)))


def _maintained_nodes(run: KnownRun) -> tuple[str, ...]:
    """Return the nodes that a run drains or undrains."""
    if run.header.procedure == Reboot.name:
        return run.options_as(SeveralNodes).nodes
    return (run.options_as(OneNode).node,) if run.header.procedure in (*_DRAINING, Undrain.name) else ()


def _drain_plans(run: KnownRun) -> tuple[DrainPlan, ...]:
    """Return the drain plans in a run's premise."""
    if run.header.procedure == Reboot.name:
        return tuple(turn.emptied for turn in run.premise_as(RebootPremise).turns)
    return (run.premise_as(DrainPlan),) if run.header.procedure in _DRAINING else ()
