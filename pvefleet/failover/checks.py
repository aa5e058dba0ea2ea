"""Decide what happens to each guest of a failed node: which node it moves to, or why it stays."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import StrEnum

from parsers.ha_resources_cfg import HaResource
from parsers.manager_status import ServiceStatus
from parsers.storage_cfg import Storage
from pvefleet.cluster.departure import died_at
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import conf_of_record, membership
from pvefleet.cluster.timers import configured, timers
from pvefleet.evidence.last_moment import LastMoment, last_moment
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.failover.decision import Decision, NotMoved, Risk
from pvefleet.failover.placement import Terms, place_all
from pvefleet.findings.failover import HA_DOES_NOTHING
from pvefleet.guests.gates import speaking
from pvefleet.guests.guest_inventory import Guest, GuestInventory, guest_inventory
from pvefleet.guests.guest_list import universe
from pvefleet.guests.guest_needs import Needs, needs
from pvefleet.guests.replication_jobs import copies_to, jobs_of_record, view_of_record
from pvefleet.guests.selector import EVERYBODY, parse, select
from pvefleet.guests.target_node import TargetNode, target_node

_LEFT = {
    "error": "the HA resource is in the error state, so HA does not recover it",
    "freeze": "the HA resource is frozen until its node is back online",
    "recovery": "HA has not found an eligible node for the guest yet (HA state: recovery)",
}
"""Why HA does not recover a guest, or not yet, by the resource's CRM state."""
_RECOVERED = "the guest is an HA resource, so HA recovers it automatically"
_UNKNOWN_NOTICE = 60.0


class Start(StrEnum):
    """Which of the guests that are moved are started."""

    ONBOOT = "onboot"
    """The guests that would have started with their node."""
    ALL = "all"
    NONE = "none"


@dataclass(frozen=True, slots=True)
class Wish:
    """The options of a failover.

    Attributes:
        lost: the failed node.
        to: the only node that may receive guests; empty for any node.
        most_lost: the seconds of writes that a guest may lose; None for no limit.
        died: the Unix time at which the node stopped, if it is known. None means when it left the membership, or later.
    """

    lost: str
    to: str = ""
    guests: str = EVERYBODY
    start: Start = Start.ONBOOT
    most_lost: float | None = None
    died: float | None = None


def decide(
    facts: ClusterFacts, wish: Wish, accepted: frozenset[str] = frozenset(), *, supposed: bool = False
) -> Decision:
    """Return where the failed node's guests go, and why others stay. *accepted* risks are ``CODE:SUBJECT``.

    *facts* must hold GUESTS, GUEST_CONFIGS, REPLICATION, HA, ZFS, ROOM and EVIDENCE. With *supposed*, the node is only
    assumed to fail right now, and EVIDENCE is not needed.
    """
    inventory = guest_inventory(facts)
    chosen = (
        None if wish.guests == EVERYBODY else frozenset(select(parse(wish.guests), universe(facts, inventory)).vmids)
    )
    storages = storages_of(facts)
    ha = ha_view(facts, membership(facts))
    untouchable = _untouchable(facts, inventory, wish.lost)
    movable: list[Needs] = []
    staying: list[NotMoved] = []
    released: dict[int, str] = {}
    ha_memory = 0
    for guest in inventory.guests:
        if guest.node != wish.lost or (chosen is not None and guest.vmid not in chosen):
            continue
        if guest.conf is None or storages is None:
            why = guest.problem or "the guest's configuration or storage.cfg could not be read"
            staying.append(NotMoved(guest.vmid, guest.type, guest.name or "", why))
            continue
        wanted = needs(guest.vmid, guest.type, guest.conf, storages)
        why, risk = under_ha(guest, ha)
        if risk and f"{risk.code}:{guest.vmid}" in accepted:
            why, risk = "", None
            released[guest.vmid] = sid(guest)
            wanted = replace(wanted, onboot=_wanted_by_ha((ha.resources or {})[sid(guest)]))
        recovered_by_ha = bool(why) and risk is None and ha.resources is not None
        if recovered_by_ha and _wanted_by_ha((ha.resources or {})[sid(guest)]):
            ha_memory += wanted.memory
        why = untouchable.get(guest.vmid, why)
        if why:
            staying.append(NotMoved(guest.vmid, guest.type, wanted.name, why, risks=(risk,) if risk else ()))
        else:
            movable.append(wanted)
    now = int(clock_of(facts))
    end = LastMoment(now, now, now) if supposed else _end(facts, ha, wish)
    all_start, none_starts = wish.start is Start.ALL, wish.start is Start.NONE
    terms = Terms(end, wish.most_lost, lambda needed: all_start or (needed.onboot and not none_starts), accepted)
    targets = places(facts, wish)
    for place in targets:
        # HA chooses the targets of its own guests and spreads them, so assume an even share for each node.
        place.memory -= ha_memory / len(targets)
    placed = place_all(movable, targets, terms)
    going = tuple(
        replace(guest, ha=released[guest.vmid]) if guest.vmid in released else guest for guest in placed.going
    )
    return Decision(going, tuple(sorted((*staying, *placed.staying), key=lambda guest: guest.vmid)), placed.doubts)


def last_possible_write(facts: ClusterFacts, wish: Wish) -> int:
    """Return the latest time at which the failed node's guests may have written, by that node's clock."""
    return _end(facts, ha_view(facts, membership(facts)), wish).latest


def _end(facts: ClusterFacts, ha: HaView, wish: Wish) -> LastMoment:
    missed = died_at(facts, wish.lost) or 0
    # The seconds that the other nodes may have needed to notice the failure. Busy nodes take twice as long.
    record = conf_of_record(facts)
    notice = 2 * timers(configured(record.conf)).cut_shows if record else _UNKNOWN_NOTICE
    return last_moment(ha, wish.lost, missed=missed, now=clock_of(facts), died=wish.died, notice=notice)


def places(facts: ClusterFacts, wish: Wish) -> tuple[TargetNode, ...]:
    """Return the remaining quorate nodes in hosts.toml order, including those that ``--to`` rules out."""
    found = tuple(target_node(facts, node.name) for node in speaking(facts) if node.name != wish.lost)
    view = view_of_record(facts)
    jobs = [(copies_to(view, job), job) for job in view.jobs] if view else []
    for place in found:
        place.asked = wish.to in ("", place.name)
        place.left = frozenset(job.guest for target, job in jobs if target == place.name and job.disabled)
        place.replicas = frozenset(job.guest for target, job in jobs if target == place.name)
    return found


def clock_of(facts: ClusterFacts) -> float:
    """Return the Unix time of a quorate node, or 0 if none was read."""
    return next((node.replication.clock for node in speaking(facts) if node.replication), 0.0)


def storages_of(facts: ClusterFacts) -> Mapping[str, Storage] | None:
    """Return the cluster's storages by name, or None if no node of the main partition reported them."""
    main = membership(facts).main
    for node in facts.responding_nodes:
        found = node.replication.storages.value if node.replication else None
        if found is not None and main and node.name in main.viewers:
            return {storage.id: storage for storage in found}
    return None


def _untouchable(facts: ClusterFacts, inventory: GuestInventory, lost: str) -> Mapping[int, str]:
    """Return, by VMID, why a guest must not be moved under any circumstances."""
    found = {vmid: f"the guest is already running on {name}" for vmid, name in inventory.ghosts if name != lost}
    found |= {vmid: f"the guest is running on {' and '.join(names)}" for vmid, names in inventory.twice}
    found |= {dispute.vmid: "the nodes disagree on which node owns the guest" for dispute in inventory.owners}
    for job in jobs_of_record(facts) or ():
        if job.remove_job:
            how = f"pvesr update {job.id} --delete remove_job"
            found[job.guest] = (
                f"replication job {job.id} is marked for removal, which would delete the replica; cancel the removal: "
                f"{how}"
            )
    return found


def sid(guest: Guest) -> str:
    """Return the guest's HA service ID, such as ``vm:100``."""
    return f"{'vm' if guest.type == 'qemu' else 'ct'}:{guest.vmid}"


def under_ha(guest: Guest, ha: HaView) -> tuple[str, Risk | None]:
    """Return why a guest is left to HA and, if HA will not recover it, the risk to accept to move it anyway."""
    if ha.resources is None:
        return "the HA configuration could not be read, so the guest may be an HA resource", None
    resource = ha.resources.get(sid(guest))
    disarm = ha.manager.disarm if ha.manager else None
    if resource is None or resource.state == "ignored" or (disarm is not None and disarm.mode == "ignore"):
        return "", None
    if ha.managed and disarm is None:
        why = _given_up(resource, ha.services.get(sid(guest)))
        return (why, Risk(HA_DOES_NOTHING, why)) if why else (_RECOVERED, None)
    why = f"the guest is an HA resource, but {'HA is disarmed' if disarm else 'no CRM is active'}"
    return why, Risk(HA_DOES_NOTHING, why)


def _given_up(resource: HaResource, service: ServiceStatus | None) -> str:
    """Return why an active CRM does not recover a guest, or an empty string if it does."""
    if resource.state == "disabled":
        return "the HA resource is disabled, so HA does not recover it"
    return _LEFT[service.state] if service and service.state in _LEFT else ""


def _wanted_by_ha(resource: HaResource) -> bool:
    """Return whether HA would run the guest. HA starts its guests regardless of ``onboot``."""
    return resource.state in (None, "started", "enabled")
