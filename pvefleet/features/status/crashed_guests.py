"""The guests that a crash has stopped, if their node was back before any command could record its failure."""

from __future__ import annotations

__lazy_modules__ = ["pvefleet.features.guests.steps.gates"]

from collections.abc import Collection, Iterator, Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.findings.held_guests import DOWN_SINCE_CRASH, MAYBE_DOWN_SINCE_CRASH
from pvefleet.core.formatting import selector_for
from pvefleet.facts.advice_needs import has_crashed_recently
from pvefleet.facts.observation import describe_unread
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests import owed
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.node import ClusterNode
from pvefleet.model.runs.last_shutdown import pending_start_findings


def crashed_guest_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the findings of each node. A guest with onboot, HA or an entry in the record has other findings."""
    cluster = with_advice_facts(cluster)
    crashed = [node for node in cluster.quorate_nodes if has_crashed_recently(node)]
    if not (crashed and cluster.was_polled(lambda node: node.black_box)) or any(pending_start_findings(cluster)):
        return
    if not cluster.was_polled(lambda node: node.task_history):
        return
    were_running, with_record = _by_black_boxes(cluster, crashed)
    for node in crashed:
        samples = node.running_before_boot.or_else({})
        stopped = _stopped_since_boot(cluster, node)
        recorded = {guest.vmid for guest in stopped if guest.vmid in were_running and guest.starts_at_boot.is_no}
        guests = [guest for guest in stopped if guest.vmid in recorded or samples.get(guest.vmid)]
        doubts = []
        if node.running_before_boot.was_polled and not samples and node.name not in with_record and not guests:
            guests = [guest for guest in stopped if not owed.was_never_started(cluster, guest.vmid, node.name)]
            doubts.append(_why_no_samples(node))
        # A guest that has run elsewhere since the crash has come back by a migration, which changes its configuration.
        booted = cluster.machines[node.name].clock - cluster.machines[node.name].uptime
        stayed = [guest for guest in guests if 0 < guest.config_changed_at < booted]
        if not all(other.responded for other in cluster.nodes):
            # The status reports the missing node, on which the other guests may have been stopped on purpose.
            guests = stayed
        hosts = [node] if guests == stayed else cluster.nodes
        doubts += [describe_unread(host.task_history, host.name) for host in hosts if not host.task_history.is_read]
        if guests:
            yield _finding(node.name, [guest.vmid for guest in guests], doubts)


def _by_black_boxes(cluster: Cluster, nodes: Sequence[ClusterNode]) -> tuple[Collection[int], Collection[str]]:
    """Return the stopped guests of *nodes* that were running before the boot, and the nodes that have such a record."""
    if not any(any(cluster.black_box_summaries(node)) for node in cluster.nodes):
        return (), ()
    # This imports the engine, which takes a tenth of a status.
    from pvefleet.features.guest_power.was_running import choose_guests

    choice = choose_guests(cluster, "", [node.name for node in nodes])
    return choice.vmids, choice.ages


def _stopped_since_boot(cluster: Cluster, node: ClusterNode) -> list[Guest]:
    """Return the node's stopped guests that nothing starts, and that the operator has not handled since the crash."""
    has_entry = owed.owed_guests(cluster).or_else({})
    return [
        guest
        for guest in cluster.guests
        if guest.node == node.name
        and guest.state is GuestState.STOPPED
        and not guest.is_template
        and guest.vmid not in has_entry
        and guest.ha_managed.is_no
        and not guest.starts_at_boot.is_yes
        and not owed.was_handled_since_boot(cluster, guest.vmid, cluster.machines[node.name])
    ]


def _why_no_samples(node: ClusterNode) -> str:
    if node.running_before_boot.is_read:
        return f"the guest statistics on {node.name} have no sample from before the boot"
    return describe_unread(node.running_before_boot, node.name)


def _finding(node: str, vmids: Sequence[int], doubts: Sequence[str]) -> Finding:
    guests, selector = f"{format_vmids(vmids)} on {node}", selector_for(vmids)
    if doubts:
        message = f"it is unknown whether {guests} should be running after the node's crash"
        return MAYBE_DOWN_SINCE_CRASH.finding(node, message, doubts, affected=vmids, vmids=selector)
    message = f"{guests} {'has' if len(vmids) == 1 else 'have'} been down since its crash"
    return DOWN_SINCE_CRASH.finding(node, message, affected=vmids, vmids=selector)
