"""Estimates from a cluster's facts of where the CRM would place guests, and whether those moves would work."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from pvefleet.cluster.guest_inventory import Guest
from pvefleet.cluster.ha_view import HaView
from pvefleet.cluster.run import GuestMove
from pvefleet.cluster.status import GuestState
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.ha import RULE_MOVES_UNFIT_GUEST
from pvefleet.guests.fit import Fit, doubt_findings
from pvefleet.guests.guest_inventory import guest_inventory
from pvefleet.guests.guest_list import memory_mib
from pvefleet.guests.guest_needs import MIB
from pvefleet.guests.node_fit import can_migrate, can_recover
from pvefleet.ha.forecast import Fate, Outcome, forecast
from pvefleet.ha.guest_steps import release
from pvefleet.ha.node_choice import Load, Size, bonds
from pvefleet.ha.rule_request import sid_of

BASIC, STATIC = "basic", "static"
_COUNTS_ALL_SINCE = (9, 1, 7)
"""The first release whose CRM also counts non-HA guests when it compares nodes."""


@dataclass(frozen=True, slots=True)
class Estimate:
    """The predicted outcome of each HA resource, by resource ID.

    Attributes:
        by: the scheduler that the estimate simulated: ``basic`` or ``static``.
        wanted: the scheduler that the CRM is configured to use.
    """

    outcomes: Mapping[str, Outcome]
    by: str
    wanted: str


def estimate(
    facts: ClusterFacts, view: HaView, *, lost: frozenset[str] = frozenset(), drained: frozenset[str] = frozenset()
) -> Estimate:
    """Predict the outcome of every HA resource if the nodes in *lost* fail and the nodes in *drained* are drained.

    Args:
        facts: must contain HA, GUESTS and GUEST_CONFIGS, and also ROOM if the scheduler does more than count guests.
        view: the current HA model, or one with changed rules.
    """
    online = (view.available or frozenset()) - lost - drained
    in_maintenance = frozenset(node for node, state in view.node_states.items() if state == "maintenance")
    scheduler = view.files.options.scheduling if view.files else BASIC
    node_sizes = _machines(facts, online) if scheduler == STATIC else None
    guests = {sid_of(guest): guest for guest in guest_inventory(facts).guests}
    load = Load(online, node_sizes, {sid: size_of(guest) for sid, guest in guests.items()} if node_sizes else None)
    if _counts_all(facts, view):
        for sid, guest in guests.items():
            if guest.state is GuestState.RUNNING and sid not in view.services:
                load.put(sid, guest.node)
    outcomes = forecast(view, bonds(view), load, drained=(drained | in_maintenance) - lost)
    return Estimate(outcomes, STATIC if node_sizes else BASIC, scheduler)


def _machines(facts: ClusterFacts, online: frozenset[str]) -> Mapping[str, Size] | None:
    """Return the size of each of these nodes, or None if one is unknown. The CRM compares all nodes or none by size."""
    hardware = {node.name: node.room.machinery.value for node in facts.responding_nodes if node.room}
    sizes = {
        name: Size(node_hardware.cpus, node_hardware.memory)
        for name, node_hardware in hardware.items()
        if node_hardware and name in online
    }
    return sizes if sizes.keys() == online else None


def size_of(guest: Guest) -> Size:
    """Return the maximum CPUs and memory that the guest's configuration allows."""
    conf = guest.conf
    if conf is None:
        return Size(1, 512 * MIB)
    memory = (memory_mib(conf) or 0) * MIB
    if guest.type == "lxc":
        return Size(_number(conf.get("cpulimit")) or _number(conf.get("cores")), memory)
    cores = (_number(conf.get("sockets")) or 1) * (_number(conf.get("cores")) or 1)
    return Size(_number(conf.get("vcpus")) or cores, memory)


def _number(text: str | None) -> float:
    try:
        return float(text or 0)
    except ValueError:
        return 0.0


def _counts_all(facts: ClusterFacts, view: HaView) -> bool:
    manager = view.manager.master_node if view.manager else None
    return any(release(node) >= _COUNTS_ALL_SINCE for node in facts.responding_nodes if node.name == manager)


def fit_of(facts: ClusterFacts, guest: Guest, outcome: Outcome) -> Fit:
    """Check that the guest can move to and run on the node that HA chooses. HA itself does not check that."""
    if outcome.fate is Fate.RECOVERED:
        return can_recover(facts, guest, outcome.target, starts=outcome.runs)
    if outcome.fate is Fate.MOVES and outcome.target != guest.node:
        return can_migrate(facts, guest, outcome.target, by_ha=True, runs=outcome.runs)
    return Fit()


def obstructed(guest: Guest, outcome: Outcome, fit: Fit) -> Outcome:
    """Return the outcome for a guest whose move or recovery fails. Only a VM keeps running on its old node."""
    if outcome.fate is Fate.RECOVERED:
        return Outcome(Fate.STUCK, outcome.source, "", runs=False, why=fit.why)
    keeps_running = guest.type == "qemu" and outcome.runs
    reason = fit.why if guest.type == "qemu" else f"{fit.why}; HA shuts the container down before each attempt"
    return replace(outcome, fate=Fate.STUCK, target=outcome.source, runs=keeps_running, why=reason)


def moves(facts: ClusterFacts, before: HaView, after: HaView) -> tuple[GuestMove, ...]:
    """Return the guests that HA would move, or fail to move, if its rules changed from *before* to *after*."""
    guest_moves = []
    for guest, planned, estimated in _changes(facts, before, after):
        fit = fit_of(facts, guest, planned)
        outcome = obstructed(guest, planned, fit) if fit.obstacles else planned
        guest_moves.append(
            GuestMove(
                guest=guest.vmid,
                name=guest.name or "",
                source=outcome.source,
                target=outcome.target if outcome.fate is Fate.MOVES else "",
                copy_age=None,
                lost=0,
                starts=outcome.runs,
                why=outcome.why or fit.why or _how(guest, estimated),
                rejected=(),
            )
        )
    return tuple(sorted(guest_moves, key=lambda move: move.guest))


def move_findings(facts: ClusterFacts, before: HaView, after: HaView) -> Iterator[Finding]:
    """Yield findings for the moves after a change of rules or groups that would fail or could not be checked."""
    doubts = {}
    for guest, outcome, _ in _changes(facts, before, after):
        fit = fit_of(facts, guest, outcome)
        if fit.obstacles:
            message = f"HA would try to move {sid_of(guest)} to {outcome.target}, which fails: {fit.why}"
            yield RULE_MOVES_UNFIT_GUEST.finding(sid_of(guest), message, [other.why for other in fit.obstacles[1:]])
        else:
            doubts[guest.vmid] = fit.doubts
    yield from doubt_findings(doubts)


def _changes(facts: ClusterFacts, before: HaView, after: HaView) -> Iterator[tuple[Guest, Outcome, Estimate]]:
    """Yield the guests that HA would move, or find no node for, because of the change."""
    if not before.managed or before.available is None or (before.manager and before.manager.disarm):
        return
    current, changed = estimate(facts, before), estimate(facts, after)
    guests = {sid_of(guest): guest for guest in guest_inventory(facts).guests}
    for sid, outcome in changed.outcomes.items():
        if sid in guests and outcome != current.outcomes.get(sid) and outcome.fate in (Fate.MOVES, Fate.STUCK):
            yield guests[sid], outcome, changed


def _how(guest: Guest, estimated: Estimate) -> str:
    if guest.type == "lxc":
        return "HA shuts the container down and starts it on the target node"
    return (
        "" if estimated.by == estimated.wanted else f"the target may differ: HA uses the {estimated.wanted} scheduler"
    )
