"""Which guests a failover starts, and what is known or assumed about their state before the failure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum

from pvefleet.core.formatting import selector_for, span
from pvefleet.core.grouping import grouped
from pvefleet.core.task_call import TaskCall
from pvefleet.features.failover.decision import Relocated
from pvefleet.features.guests.backup.other_site import site_held_for
from pvefleet.features.guests.backup.restore_tests import is_test_guest
from pvefleet.features.guests.needs import Needs
from pvefleet.features.guests.steps.downtime import impact_line
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests import owed
from pvefleet.model.guests.guest import TYPE_LABELS, GuestState
from pvefleet.model.guests.identity import REPLACING_HOLDER
from pvefleet.model.guests.sampled_states import sampled_states
from pvefleet.model.ha.state import is_wanted_by_ha
from pvefleet.model.nodes.black_box import STALE_SECONDS, last_seen_at, last_seen_guests
from pvefleet.model.quorum.departure import left_membership_at
from pvefleet.model.replicas.jobs import cluster_time


class StartPolicy(StrEnum):
    """Which of the guests that are moved are started."""

    ONBOOT = "onboot"
    """The guests that would have started with their node."""
    WAS_RUNNING = "was-running"
    """The guests that are known to have been running. ``onboot`` decides for a guest whose state is unknown."""
    UNLESS_STOPPED = "unless-stopped"
    """The same, but a guest whose state is unknown is assumed to have been running."""
    ALL = "all"
    NONE = "none"


DEFAULT_START = StartPolicy.UNLESS_STOPPED
_NOTICE_SECONDS = 5
"""About how long the other nodes take to notice a failure."""


@cached_per_facts
def known_states(cluster: Cluster, lost: str) -> Mapping[int, bool]:
    """Return whether each guest was running on the node *lost*, for the guests whose state is known.

    The black box decides, unless the statistics of Proxmox VE, which are newer, show that the guest was running.
    """
    left_at = left_membership_at(cluster, lost)
    sampled = {} if left_at is None else sampled_states(cluster, lost, left_at)
    return sampled | _recorded_states(cluster, lost) | {vmid: True for vmid, runs in sampled.items() if runs}


def _recorded_states(cluster: Cluster, lost: str) -> dict[int, bool]:
    """Return the states that the black box has.

    If the node outlived its record for long, a guest that was stopped then may have been started since.
    """
    guests = last_seen_guests(cluster, lost).values()
    if guests and _has_outlived_record(cluster, lost):
        return {guest.vmid: True for guest in guests if guest.was_running}
    return {guest.vmid: guest.was_running for guest in guests if guest.was_running or guest.state == "stopped"}


def _has_outlived_record(cluster: Cluster, lost: str) -> bool:
    """Compare the record with the node's last LRM status. The node's own clock dates both."""
    recorded = last_seen_at(cluster, lost) or 0.0
    statuses = (lrm.status for lrm in cluster.ha.lrms if lrm.name == lost and lrm.status)
    return any((status.timestamp or 0) - recorded > STALE_SECONDS for status in statuses)


@cached_per_facts
def forecast_states(cluster: Cluster, node: str) -> Mapping[int, bool]:
    """Return what :func:`known_states` would return if *node* failed now."""
    responding = cluster.responding_node(node)
    if responding is None:
        return known_states(cluster, node)
    if responding.agent is None:
        clocks = [machine.clock for machine in cluster.machines.values()]
        return sampled_states(cluster, node, max(clocks) + _NOTICE_SECONDS) if clocks else {}
    guests = (guest for guest in cluster.guests if guest.node == node)
    return {guest.vmid: guest.state is not GuestState.STOPPED for guest in guests}


def is_wanted_running(policy: StartPolicy, guest: Needs, was_running: bool | None, *, may_be_held: bool) -> bool:
    """Return whether *policy* selects a guest that is no HA resource. *was_running* is None if that is unknown."""
    if policy not in (StartPolicy.WAS_RUNNING, StartPolicy.UNLESS_STOPPED):
        return guest.onboot
    if policy is StartPolicy.WAS_RUNNING:
        return guest.onboot if was_running is None else was_running
    if may_be_held or guest.lock == "suspended":
        # A hold turns onboot off, and a hibernated VM was not running.
        return guest.onboot and was_running is not False
    return was_running is not False


def start_notes(
    cluster: Cluster, policy: StartPolicy, lost: str, guests: Sequence[Relocated], *, selector: str
) -> Iterator[str]:
    """Yield the lines of a plan that say what the starts rest on, and why and until when other guests stay stopped."""
    states = known_states(cluster, lost)
    if policy in (StartPolicy.WAS_RUNNING, StartPolicy.UNLESS_STOPPED):
        yield from _source_notes(cluster, policy, lost, [guest for guest in guests if not guest.ha])
    if policy is StartPolicy.UNLESS_STOPPED:
        assumed = [guest for guest in guests if guest.start and not guest.ha and guest.vmid not in states]
        yield from _assumption_notes(assumed, selector, is_only_guest=len(guests) == 1)
    unstarted = (guest for guest in guests if not guest.start)
    by_reason = grouped(
        (_why_not_started(cluster, policy, guest, states.get(guest.vmid)), guest) for guest in unstarted
    )
    for reason, stopped in by_reason.items():
        yield from impact_line(f"moved but not started ({reason})", stopped)
    if later := [guest.vmid for stopped in by_reason.values() for guest in stopped if not guest.needs_rollback]:
        command = TaskCall("guest.start", selector_for(sorted(later)))
        yield f"to start {'it' if len(later) == 1 else 'them'} afterwards: {command}"


def all_labels(guests: Mapping[int, str]) -> str:
    """Name every one of the *guests*, which has their types by VMID."""
    return ", ".join(f"{TYPE_LABELS[kind]} {vmid}" for vmid, kind in sorted(guests.items()))


def _source_notes(cluster: Cluster, policy: StartPolicy, lost: str, guests: Sequence[Relocated]) -> Iterator[str]:
    """Yield where the last states of the *guests* come from."""
    states, recorded = known_states(cluster, lost), last_seen_at(cluster, lost)
    sampled = states.keys() - _recorded_states(cluster, lost).keys()
    by_statistics = [guest for guest in guests if guest.vmid in sampled]
    if recorded is not None:
        yield f"guests start by a black box record that is {span(max(0.0, cluster_time(cluster) - recorded))} old"
    yield from impact_line("last state known from Proxmox VE's statistics", by_statistics)
    if recorded is None and policy is StartPolicy.WAS_RUNNING:
        if by_statistics:
            unknown = (guest for guest in guests if guest.vmid not in states)
            yield from impact_line("last state unknown; using onboot instead", unknown)
        else:
            yield f"no black box record of {lost} was read; using onboot instead"


def _assumption_notes(assumed: Sequence[Relocated], selector: str, *, is_only_guest: bool) -> Iterator[str]:
    """Yield the guests that are assumed to have been running, and how to prevent their start."""
    if not assumed:
        return
    labels = all_labels({guest.vmid: guest.type for guest in assumed})
    yield f"assumed to have been running (no black box record): {labels}"
    if is_only_guest:
        yield f"if it was stopped on purpose, use --start {StartPolicy.NONE}"
    else:
        example = shlex.quote(f"{selector},-{min(guest.vmid for guest in assumed)}")
        yield f"exclude any that was stopped on purpose, as in --guests {example}"


def _why_not_started(cluster: Cluster, policy: StartPolicy, guest: Relocated, was_running: bool | None) -> str:
    if guest.needs_rollback:
        return "interrupted rollback"
    if guest.lacks_to_start:
        return "missing a device, file or key"
    if site_held_for(cluster, guest.vmid) or guest.vmid in owed.held_guests(cluster).or_else(()):
        return "held"
    if policy is StartPolicy.NONE:
        return "--start none"
    if guest.ha:
        return "stopped in HA"
    if was_running is False and policy is not StartPolicy.ONBOOT:
        return "stopped before the failure"
    return "onboot is not set"


@cached_per_facts
def intended_states(cluster: Cluster, node: str) -> Mapping[int, bool]:
    """Return whether each guest of the failed *node* should run, if that is known."""
    states = dict(known_states(cluster, node))
    failure = (cluster.names.in_cluster(node), left_membership_at(cluster, node))
    for vmid in cluster.reported_on(node):
        if (entry := owed.recorded_entry(cluster, vmid)) is None:
            continue
        if not entry.is_start and (entry.failed_node, entry.failed_at) == failure:
            states[vmid] = False
        elif states.get(vmid) is False and not entry.is_started and vmid in owed.owed_starts(cluster).value:
            # The guest was seen stopped only because it was still waiting for its start.
            del states[vmid]
    return states


@cached_per_facts
def guests_to_owe(cluster: Cluster, node: str, moving: frozenset[int]) -> tuple[int, ...] | None:
    """Return the guests of the failed *node* that are owed a start. HA starts its own, unless they are *moving*.

    Return None if the record is unreadable, so that a rescue does not wait for it.
    """
    if not owed.recorded_starts(cluster).is_read:
        return None
    states, holds = intended_states(cluster, node), owed.held_guests(cluster).or_else({})
    resources = {resource.vmid: resource for resource in cluster.ha.resources.or_else({}).values()}
    found = []
    for guest in (guest for guest in cluster.guests if guest.node == node):
        hold, resource = holds.get(guest.vmid), resources.get(guest.vmid)
        if guest.is_template or is_test_guest(guest) or (hold and (hold.site or hold.by != REPLACING_HOLDER)):
            continue
        if resource and resource.state != "ignored":
            should_run = guest.vmid in moving and is_wanted_by_ha(resource)
        else:
            should_run = states.get(guest.vmid, guest.known_lock != "suspended")
        if should_run:
            found.append(guest.vmid)
    return tuple(found)
