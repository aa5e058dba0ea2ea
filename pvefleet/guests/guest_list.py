"""The report of ``guest.list``, and how a selector finds its guests, as pure functions of the facts."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from parsers.guest_conf import GuestConf
from pvefleet.cluster.black_box import remembered
from pvefleet.cluster.membership import Membership, membership
from pvefleet.cluster.outside import HOW
from pvefleet.cluster.report_fields import common
from pvefleet.cluster.status import GuestState
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests.guest_findings import guest_findings, left_out, not_understood, of_machines, reading_findings
from pvefleet.guests.guest_inventory import Guest, GuestInventory, guest_inventory
from pvefleet.guests.report import GuestListReport, ListedGuest
from pvefleet.guests.selector import EVERYBODY, Candidate, Selection, Selector, SelectorError, Universe, select

_SEPARATORS = re.compile(r"[;,\s]+")
_DEFAULT_MEMORY_MIB = 512
"""What Proxmox VE gives a guest, machine or container, whose configuration says nothing."""
_RUNNING = {GuestState.RUNNING: True, GuestState.STOPPED: False}


@dataclass(frozen=True, slots=True)
class Chosen:
    """The guests that a command line means.

    Attributes:
        inventory: every guest there is; of one machine outside the cluster where the command line names that alone.
        outside: guests of machines outside the cluster that the selector fits as well: no change is about them.
        unclear: was output not understood?
    """

    inventory: GuestInventory
    guests: tuple[Guest, ...]
    outside: tuple[Guest, ...]
    findings: tuple[Finding, ...]
    unclear: bool


def choose(facts: ClusterFacts, selector: Selector, on: Sequence[str] = (), *, lists: bool = False) -> Chosen:
    """Return the guests that *selector* means: the cluster's, or those of the one machine outside it that *on* names.

    Args:
        facts: with GUEST_CONFIGS; with GUESTS too where the selector goes by state or the report shows it.
        on: nodes that the command line narrows it to; none for the whole cluster.
        lists: are guests of machines outside the cluster shown as well, so that a selector may fit them alone?
    """
    members = membership(facts)
    inventory = guest_inventory(facts)
    machine = next((one for one in inventory.machines if tuple(on) == (one.name,)), None)
    inventory = machine.own if machine else inventory
    owners = Membership((), ()) if machine else members
    beyond = outside(facts, selector, inventory, on)
    guests: tuple[Guest, ...] = ()
    unsure = Selection((), ())
    # Where no node could say which guests there are, no selector is wrong: the findings say why nothing is shown.
    if inventory.known or inventory.guests:
        try:
            unsure = select(selector, universe(facts, inventory))
        except SelectorError as error:
            if not beyond:
                raise
            if not lists:
                raise _only_outside(error, beyond[0]) from None
        wanted = frozenset(unsure.vmids)
        guests = tuple(guest for guest in inventory.guests if guest.vmid in wanted)
        here = tuple(guest for guest in guests if not on or guest.node in on)
        if guests and not here and selector.text != EVERYBODY and not (lists and beyond):
            raise UsageError(f"none of the guests selected by {selector.text!r} is on {', '.join(on)}")
        guests = here
    findings = (
        *reading_findings(facts, members),
        *guest_findings(facts, owners, inventory, guests),
        *left_out(facts, unsure),
        *of_machines(beyond, lists=lists),
    )
    unclear = not_understood(facts) or any(guest.problem for guest in guests)
    return Chosen(inventory, guests, beyond, findings, unclear)


def _only_outside(error: SelectorError, guest: Guest) -> SelectorError:
    how = HOW[guest.outside] if guest.outside else ""
    hint = f"to select the guests on {guest.node}, pass -H {guest.node}"
    return SelectorError(f"{error.message} in the cluster; {guest.node} has a matching guest, but {how}", hint=hint)


def outside(facts: ClusterFacts, selector: Selector, inventory: GuestInventory, on: Sequence[str]) -> tuple[Guest, ...]:
    """Return the guests of machines outside the cluster that a selector fits, machine by machine."""
    found: list[Guest] = []
    for machine in inventory.machines:
        if machine.apart and (not on or machine.name in on):
            own = replace(machine.own, guests=machine.apart)
            try:
                fits = frozenset(select(selector, universe(facts, own)).vmids)
            except SelectorError:
                continue
            found += [guest for guest in machine.apart if guest.vmid in fits]
    return tuple(found)


def universe(facts: ClusterFacts, inventory: GuestInventory) -> Universe:
    """Return what selectors may select from: the guests, and every name of a node or pool."""
    nodes = [(node.pve_name, node.name) for node in facts.nodes]
    nodes += [(peer.name, peer.name) for peer in membership(facts).peers]
    nodes += [(guest.node, guest.node) for guest in inventory.guests]
    nodes += [(node.name, node.name) for node in facts.nodes]
    return Universe(tuple(map(_candidate, inventory.guests)), nodes, inventory.pools)


def guest_list(facts: ClusterFacts, selector: Selector, on: Sequence[str] = ()) -> GuestListReport:
    """Return the report of ``guest.list``; takes and raises what :func:`choose` does."""
    chosen = choose(facts, selector, on, lists=True)
    return GuestListReport(
        **common(facts, (*chosen.findings, *remembered(facts)), unclear=chosen.unclear),
        selector=selector.text,
        guests_total=len(chosen.inventory.guests),
        guests=tuple(_row(guest) for guest in chosen.guests),
        outside=tuple(_row(guest) for guest in chosen.outside),
    )


def tags_of(conf: GuestConf) -> tuple[str, ...]:
    """Return a guest's tags."""
    tags = conf.get("tags")
    return tuple(tag for tag in _SEPARATORS.split(tags) if tag) if tags else ()


def _candidate(guest: Guest) -> Candidate:
    return Candidate(
        vmid=guest.vmid,
        name=guest.name,
        node=guest.node,
        running=_RUNNING.get(guest.state),
        tags=None if guest.conf is None else frozenset(tags_of(guest.conf)),
        pool=guest.pool,
    )


def _row(guest: Guest) -> ListedGuest:
    conf = guest.conf
    return ListedGuest(
        vmid=guest.vmid,
        type=guest.type,
        name=guest.name,
        node=guest.node,
        state=guest.state,
        detail=guest.detail,
        config_from=guest.config_from if conf else "",
        memory_mib=memory_mib(conf) if conf else None,
        cores=_cores(guest.type, conf) if conf else None,
        tags=tags_of(conf) if conf else None,
        pool=guest.pool,
        lock=guest.lock,
        template=conf.get("template") == "1" if conf else None,
        ha_managed=guest.ha_managed,
        snapshots=len(conf.snapshots) if conf else None,
        outside=guest.outside,
    )


def memory_mib(conf: GuestConf) -> int | None:
    """Return the memory in MiB; ``memory`` is a number, or ``current=NUMBER`` and more since Proxmox VE 8.1."""
    text = conf.get("memory")
    if text is None:
        return _DEFAULT_MEMORY_MIB
    parts = dict(part.partition("=")[::2] for part in text.split(","))
    return _whole(parts.get("current", text))


def _cores(kind: str, conf: GuestConf) -> int | None:
    """Return a machine's sockets times cores, or the cores a container may use at most (None: all)."""
    cores = conf.get("cores")
    if kind == "lxc":
        return _whole(cores) if cores is not None else None
    sockets, each = _whole(conf.get("sockets") or "1"), _whole(cores or "1")
    return None if sockets is None or each is None else sockets * each


def _whole(text: str) -> int | None:
    return int(text) if text.isascii() and text.isdigit() and len(text) < 12 else None
