"""The guests that a crash has stopped, if their node was back before any command could record its failure."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.findings.held_guests import DOWN_SINCE_CRASH
from pvefleet.core.formatting import selector_for
from pvefleet.facts.advice_needs import has_crashed_recently
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests import owed
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.runs.last_shutdown import pending_start_findings


def crashed_guest_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each node. A guest with onboot, HA or an entry in the record has other findings."""
    cluster = with_advice_facts(cluster)
    crashed = [node.name for node in cluster.quorate_nodes if has_crashed_recently(node)]
    if not (crashed and cluster.was_polled(lambda node: node.black_box)) or any(pending_start_findings(cluster)):
        return
    if not all(node.responded and node.task_history.is_read for node in cluster.nodes):
        # A guest may have run on another node since, and have been stopped there on purpose.
        return
    from pvefleet.features.guest_power.was_running import choose_guests

    choice, has_entry = choose_guests(cluster, "", crashed), owed.owed_guests(cluster).or_else({}).keys()
    for node in crashed:
        chosen = (set(choice.vmids) | _sampled_as_running(cluster, node)) - has_entry
        guests = (guest for guest in cluster.guests if guest.node == node and guest.vmid in chosen)
        vmids = [guest.vmid for guest in guests if guest.starts_at_boot.is_no and guest.ha_managed.is_no]
        if vmids := [vmid for vmid in vmids if not owed.was_handled_since_boot(cluster, vmid, cluster.machines[node])]:
            message = (
                f"{format_vmids(vmids)} on {node} {'has' if len(vmids) == 1 else 'have'} been down since its crash"
            )
            yield DOWN_SINCE_CRASH.finding(node, message, affected=vmids, vmids=selector_for(vmids))


def _sampled_as_running(cluster: Cluster, name: str) -> set[int]:
    """Return the stopped guests that were running at the crash."""
    if not cluster.was_polled(lambda node: node.running_before_boot):
        return set()
    sampled = cluster.node(name).running_before_boot.or_else(frozenset())
    return {guest.vmid for guest in cluster.guests if guest.vmid in sampled and guest.state is GuestState.STOPPED}
