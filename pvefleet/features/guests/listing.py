"""Apply a selector to the guest inventory, and build the report of ``guest.list``."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from parsers.guest_conf import GuestConf
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.observation import polled
from pvefleet.features.guests.findings import (
    guest_findings,
    has_unparsable_output,
    outside_guest_findings,
    reading_findings,
    uncertain_match_findings,
)
from pvefleet.features.guests.real_state import displayed_state
from pvefleet.features.guests.real_state_findings import real_state_findings
from pvefleet.features.guests.report import GuestListReport, ListedGuest
from pvefleet.features.guests.selector import (
    ALL_GUESTS,
    Candidate,
    Selection,
    Selector,
    SelectorError,
    SelectorScope,
    parse,
    select,
)
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestInventory, GuestState, memory_mib, whole_number
from pvefleet.model.membership import Membership
from pvefleet.model.nodes.black_box import last_seen_findings
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.nodes.outside_hosts import STANDING_DESCRIPTIONS

_SEPARATORS = re.compile(r"[;,\s]+")
"""The default memory of a VM or container in Proxmox VE."""
_RUNNING = {GuestState.RUNNING: True, GuestState.STOPPED: False}


@dataclass(frozen=True, slots=True)
class MatchedGuests:
    """The guests that a selector matches, with the findings about them.

    Attributes:
        inventory: all guests of the cluster, or of one node outside the cluster if only that node was named.
        outside: guests of nodes outside the cluster that also match. No change applies to them.
        unparsable: some output could not be parsed.
    """

    inventory: GuestInventory
    guests: tuple[Guest, ...]
    outside: tuple[Guest, ...]
    findings: tuple[Finding, ...]
    unparsable: bool


def match_guests(
    cluster: Cluster, selector: Selector, on: Sequence[str] = (), *, for_listing: bool = False
) -> MatchedGuests:
    """Return the matching guests of the cluster, or of a node outside the cluster if *on* names only that node.

    Args:
        on: the nodes that the selection is limited to; empty for the whole cluster.
        for_listing: the result is for a listing that also shows guests outside the cluster, so it is no error if only
            such guests match.
    """
    members = cluster.membership
    inventory = cluster.guest_inventory
    outside_node = next((candidate for candidate in inventory.outside_hosts if tuple(on) == (candidate.name,)), None)
    inventory = outside_node.inventory if outside_node else inventory
    owners = Membership((), ()) if outside_node else members
    outside_guests = matching_outside_guests(cluster, selector, inventory, on)
    guests: tuple[Guest, ...] = ()
    selection = Selection((), ())
    # If no node returned a guest list, the selector is not at fault. The findings explain the empty result.
    if inventory.known or inventory.guests:
        try:
            selection = select(selector, selector_scope(cluster, inventory))
        except SelectorError as error:
            if not outside_guests:
                if not (inventory.known or outside_node):
                    raise unread_guest_list(cluster) from None
                raise
            if not for_listing:
                raise _only_outside(error, outside_guests[0]) from None
        wanted = frozenset(selection.vmids)
        guests = tuple(guest for guest in inventory.guests if guest.vmid in wanted)
        here = tuple(guest for guest in guests if not on or guest.node in on)
        if guests and not here and selector.text != ALL_GUESTS and not (for_listing and outside_guests):
            raise UsageError(f"none of the guests selected by {selector.text!r} is on {', '.join(on)}")
        guests = here
    findings = (
        *reading_findings(cluster, members),
        *guest_findings(cluster, owners, inventory, guests),
        *uncertain_match_findings(cluster, selection),
        *outside_guest_findings(outside_guests, for_listing=for_listing),
    )
    unclear = has_unparsable_output(cluster) or any(guest.problem for guest in guests)
    return MatchedGuests(inventory, guests, outside_guests, findings, unclear)


def unread_guest_list(cluster: Cluster, error: type[Refused] = Refused) -> Refused:
    """Return the *error* for a selector that matches nothing because no node has returned the list of guests."""
    sources = (
        (node, seen) for node in cluster.responding_nodes for seen in polled(node.config_files, node.known_guests)
    )
    causes = (f"{seen.source} on {node.name}: {seen.problem.message}" for node, seen in sources if seen.problem)
    message = f"the guest list could not be read: {next(causes, 'no cluster member has returned it')}"
    if cluster.is_config_only:
        return error(message, hint="the guests are in /etc/pve/nodes; copy /etc/pve with cp -r")
    return error(message, hint=pvefleet_step("find the cause", TaskCall("cluster.status")))


def _only_outside(error: SelectorError, guest: Guest) -> SelectorError:
    how = STANDING_DESCRIPTIONS[guest.outside] if guest.outside else ""
    hint = f"to select the guests on {guest.node}, pass -H {guest.node}"
    return SelectorError(f"{error.message} in the cluster; {guest.node} has a matching guest, but {how}", hint=hint)


def matching_outside_guests(
    cluster: Cluster, selector: Selector, inventory: GuestInventory, on: Sequence[str]
) -> tuple[Guest, ...]:
    """Return the matching guests of nodes outside the cluster, grouped by node."""
    found: list[Guest] = []
    for machine in inventory.outside_hosts:
        if machine.own_guests and (not on or machine.name in on):
            own = replace(machine.inventory, guests=machine.own_guests)
            try:
                fits = frozenset(select(selector, selector_scope(cluster, own)).vmids)
            except SelectorError:
                continue
            found += [guest for guest in machine.own_guests if guest.vmid in fits]
    return tuple(found)


def selector_scope(cluster: Cluster, inventory: GuestInventory) -> SelectorScope:
    """Return what a selector can refer to: the guests, and all node and pool names."""
    nodes = list(cluster.names.inventory_names.items())
    nodes += [(peer.name, peer.name) for peer in cluster.membership.peers]
    nodes += [(guest.node, guest.node) for guest in inventory.guests]
    nodes += [(node.name, node.name) for node in cluster.nodes]
    return SelectorScope(tuple(map(_candidate, inventory.guests)), nodes, inventory.pools)


def selected_vmids(cluster: Cluster, selector: str) -> tuple[int, ...]:
    """Return the cluster's guests that *selector* selects, in ascending order."""
    return select(parse(selector), selector_scope(cluster, cluster.guest_inventory)).vmids


def guest_list(cluster: Cluster, selector: Selector, on: Sequence[str] = ()) -> GuestListReport:
    """Return the report of ``guest.list``. Arguments and errors are as for :func:`match_guests`."""
    chosen = match_guests(cluster, selector, on, for_listing=True)
    listed = {(guest.node, guest.vmid) for guest in (*chosen.guests, *chosen.outside)}
    unread = (
        finding
        for node in cluster.responding_nodes
        for finding in unread_source_findings(node, polled(node.guest_states))
    )
    findings = (*chosen.findings, *real_state_findings(cluster, only=listed), *unread, *last_seen_findings(cluster))
    return GuestListReport(
        **common_fields(cluster, dict.fromkeys(findings), unparsable=chosen.unparsable),
        selector=selector.text,
        guests_total=len(chosen.inventory.guests),
        guests=tuple(_row(cluster, guest) for guest in chosen.guests),
        outside=tuple(_row(cluster, guest) for guest in chosen.outside),
    )


def tags_of(conf: GuestConf) -> tuple[str, ...]:
    """Return a guest's tags."""
    tags = conf.get("tags")
    return tuple(tag for tag in _SEPARATORS.split(tags) if tag) if tags else ()


def _candidate(guest: Guest) -> Candidate:
    return Candidate(
        vmid=guest.vmid,
        name=guest.name.or_none,
        node=guest.node,
        running=_RUNNING.get(guest.state),
        tags=None if guest.conf is None else frozenset(tags_of(guest.conf)),
        pool=guest.pool.or_none,
    )


def _row(cluster: Cluster, guest: Guest) -> ListedGuest:
    conf = guest.conf
    state, detail = displayed_state(cluster, guest.node, guest.vmid, guest.state)
    return ListedGuest(
        vmid=guest.vmid,
        type=guest.type,
        name=guest.name.or_none,
        node=guest.node,
        state=state,
        detail=detail,
        config_from=guest.config_from if conf else "",
        memory_mib=(memory_mib(conf) or None) if conf else None,
        cores=_cores(guest.type, conf) if conf else None,
        tags=tags_of(conf) if conf else None,
        pool=guest.pool.or_none,
        lock=guest.lock.or_none,
        template=conf.get("template") == "1" if conf else None,
        ha_managed=guest.ha_managed.value,
        snapshots=len(conf.snapshots) if conf else None,
        outside=guest.outside,
    )


def _cores(kind: str, conf: GuestConf) -> int | None:
    """Return sockets times cores for a VM, or the core limit of a container (None if it is unlimited)."""
    if kind == "lxc":
        return whole_number(conf.get("cores") or "") or None
    return whole_number(conf.get("sockets") or "1") * whole_number(conf.get("cores") or "1") or None
