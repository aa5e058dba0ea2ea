"""What to do instead of a failover that can move no guest."""

from __future__ import annotations

from pvefleet.core.advice import Fix, manual_step, pvefleet_step
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.write_checks import fix_for_rejected_writes
from pvefleet.features.failover.decide import FailoverOptions
from pvefleet.features.failover.decision import Decision
from pvefleet.features.failover.from_backup import restore_advice
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.unreachable import vmids_recovered_by_ha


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
    return *repair, pvefleet_step("find out why the node has failed", TaskCall("node.why", options.lost))
