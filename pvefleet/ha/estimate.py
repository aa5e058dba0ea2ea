"""What the HA manager would do with the guests of this cluster, as far as its facts foretell that."""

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
"""From this release on the HA manager counts guests that are not under HA as well."""


@dataclass(frozen=True, slots=True)
class Estimate:
    """What becomes of the guests under HA, by their sids.

    Attributes:
        by: how nodes were compared: ``basic`` or ``static``.
        wanted: how the HA manager compares them.
    """

    outcomes: Mapping[str, Outcome]
    by: str
    wanted: str


def estimate(
    facts: ClusterFacts, view: HaView, *, lost: frozenset[str] = frozenset(), drained: frozenset[str] = frozenset()
) -> Estimate:
    """Return what becomes of every guest under HA once these nodes are lost, and those are to run nothing.

    Args:
        facts: with HA, GUESTS and GUEST_CONFIGS; with ROOM as well where nodes are compared by more than guests.
        view: HA as it is, or with other rules.
    """
    online = (view.available or frozenset()) - lost - drained
    in_maintenance = frozenset(node for node, state in view.node_states.items() if state == "maintenance")
    wanted = view.files.options.scheduling if view.files else BASIC
    machines = _machines(facts, online) if wanted == STATIC else None
    guests = {sid_of(guest): guest for guest in guest_inventory(facts).guests}
    load = Load(online, machines, {sid: size_of(guest) for sid, guest in guests.items()} if machines else None)
    if _counts_all(facts, view):
        for sid, guest in guests.items():
            if guest.state is GuestState.RUNNING and sid not in view.services:
                load.put(sid, guest.node)
    outcomes = forecast(view, bonds(view), load, drained=(drained | in_maintenance) - lost)
    return Estimate(outcomes, STATIC if machines else BASIC, wanted)


def _machines(facts: ClusterFacts, online: frozenset[str]) -> Mapping[str, Size] | None:
    """Return what every one of these nodes has; None where one was not seen, as the manager compares all or none."""
    seen = {node.name: node.room.machinery.value for node in facts.responding_nodes if node.room}
    found = {name: Size(one.cpus, one.memory) for name, one in seen.items() if one and name in online}
    return found if found.keys() == online else None


def size_of(guest: Guest) -> Size:
    """Return what a guest may take at most, by its configuration."""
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
    """Check that the guest reaches and runs on the node that HA chooses for it. HA itself does not check that."""
    if outcome.fate is Fate.RECOVERED:
        return can_recover(facts, guest, outcome.target, starts=outcome.runs)
    if outcome.fate is Fate.MOVES and outcome.target != guest.node:
        return can_migrate(facts, guest, outcome.target, by_ha=True, runs=outcome.runs)
    return Fit()


def obstructed(guest: Guest, outcome: Outcome, fit: Fit) -> Outcome:
    """Return what becomes of a guest whose move or recovery fails. Only a VM keeps running on its old node."""
    if outcome.fate is Fate.RECOVERED:
        return Outcome(Fate.STUCK, outcome.source, "", runs=False, why=fit.why)
    keeps_running = guest.type == "qemu" and outcome.runs
    why = fit.why if guest.type == "qemu" else f"{fit.why}; HA shuts the container down before each attempt"
    return replace(outcome, fate=Fate.STUCK, target=outcome.source, runs=keeps_running, why=why)


def moves(facts: ClusterFacts, before: HaView, after: HaView) -> tuple[GuestMove, ...]:
    """Return the guests that HA would move, or could not move, once its rules are others."""
    found = []
    for guest, planned, estimated in _changes(facts, before, after):
        fit = fit_of(facts, guest, planned)
        outcome = obstructed(guest, planned, fit) if fit.obstacles else planned
        found.append(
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
    return tuple(sorted(found, key=lambda one: one.guest))


def move_findings(facts: ClusterFacts, before: HaView, after: HaView) -> Iterator[Finding]:
    """Yield the moves after a change of rules or groups that would fail, or that could not be checked."""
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
    now, then = estimate(facts, before), estimate(facts, after)
    guests = {sid_of(guest): guest for guest in guest_inventory(facts).guests}
    for sid, outcome in then.outcomes.items():
        if sid in guests and outcome != now.outcomes.get(sid) and outcome.fate in (Fate.MOVES, Fate.STUCK):
            yield guests[sid], outcome, then


def _how(guest: Guest, estimated: Estimate) -> str:
    if guest.type == "lxc":
        return "HA shuts the container down and starts it on the target node"
    return (
        "" if estimated.by == estimated.wanted else f"the target may differ: HA uses the {estimated.wanted} scheduler"
    )
