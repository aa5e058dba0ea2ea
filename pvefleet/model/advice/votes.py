"""The fix for a cluster that would lose quorum without some of its nodes."""

from __future__ import annotations

from pvefleet.core.advice import Fix, manual_step, pvefleet_step
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.advice.prerequisites import missing_nodes, power_on_caution
from pvefleet.model.membership import membership
from pvefleet.model.quorum.qdevice import qdevice_row


def missing_votes_fix(facts: ClusterFacts, *lost: str) -> Fix:
    """Return the fix for losing quorum without the nodes *lost*, or an empty string if setting up a QDevice helps."""
    members = membership(facts)
    if missing := [name for name in missing_nodes(facts) if name not in lost]:
        return power_on_caution(with_advice_facts(facts), missing) or (
            manual_step(f"Bring {listed(missing)} back to restore the missing votes"),
            pvefleet_step("Check the nodes", TaskCall("cluster.status")),
        )
    qdevice = qdevice_row(facts, members)
    if qdevice is not None and not facts.is_config_only and (qdevice.others or not qdevice.votes_cast):
        return (
            manual_step("Repair the QDevice, which does not vote on every node"),
            pvefleet_step("Show why", TaskCall("cluster.qdevice-status")),
        )
    votes = sum(peer.votes for peer in members.peers)
    remaining = sum(peer.votes for peer in members.peers if peer.name not in lost)
    if qdevice is None and len(members.peers) % 2 == 0 and 2 * remaining >= votes:
        return ()
    return (
        manual_step("Add more nodes, or give the nodes equal votes; a QDevice would not help"),
        pvefleet_step("Then check the votes", TaskCall("cluster.status")),
    )
