"""What to do instead of a failover that can move no guest."""

from __future__ import annotations

from collections.abc import Collection

from pvefleet.core.advice import Fix, manual_step, pvefleet_step
from pvefleet.core.findings.held_guests import START_OWED
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.write_checks import fix_for_rejected_writes
from pvefleet.features.failover.decide import FailoverOptions
from pvefleet.features.failover.decision import Decision
from pvefleet.features.failover.from_backup import restore_advice
from pvefleet.features.guests.owed_findings import owed_guest_findings
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.unreachable import vmids_recovered_by_ha
from pvefleet.model.replicas.jobs import template_vmids
from pvefleet.model.replicas.unreplicated import is_down


def refusal_advice(cluster: Cluster, options: FailoverOptions, decision: Decision) -> Fix:
    """Return the way forward for the guests that stay. The status would only advise the same failover again."""
    advice = tuple(restore_advice(cluster, options, decision.without_replica)) or fix_for_rejected_writes(cluster)
    staying = [guest.vmid for guest in decision.staying]
    if not staying or any(step.command for step in advice):
        return advice
    recovered_by_ha = vmids_recovered_by_ha(cluster) or set()
    if recovering := [vmid for vmid in staying if vmid in recovered_by_ha]:
        # After that recovery, the node's unreplicated data may need protection.
        text = f"keep {options.lost} powered off while HA recovers {format_vmids(recovering)}"
        return *advice, pvefleet_step(text, TaskCall("cluster.status --watch 10"))
    repair = advice or (manual_step(f"repair {options.lost}, or correct what keeps {format_vmids(staying)} there"),)
    why = pvefleet_step("find out why the node has failed", TaskCall("node.why", options.lost))
    return *repair, why, *_other_guests(cluster, options.lost, recovered_by_ha)


def _other_guests(cluster: Cluster, lost: str, recovered_by_ha: Collection[int]) -> Fix:
    """Return the step for guests that need not wait for the repair of *lost*.

    The status begins with the first dead node. Only later nodes are named, so that two refusals never name each other.
    """
    names = [node.name for node in cluster.nodes]
    for name in (name for name in names[names.index(lost) + 1 :] if is_down(cluster, name)):
        if set(cluster.reported_on(name)) - {*recovered_by_ha, *template_vmids(cluster)}:
            return (pvefleet_step(f"meanwhile, fail over the guests of {name}", TaskCall("guest.failover", name)),)
    starts = (finding for finding in owed_guest_findings(cluster) if finding.code == START_OWED)
    return next((finding.advice[:1] for finding in starts if cluster.responding_node(finding.subject)), ())
