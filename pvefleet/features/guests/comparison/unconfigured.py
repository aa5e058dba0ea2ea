"""Keep the VMIDs in the status that have data but no configuration after a rebuild.

The status lists no volumes, so ``node.restore`` enters each such VMID in the record of owed starts.
"""

from __future__ import annotations

__lazy_modules__ = ["pvefleet.features.guests.comparison.staleness"]

from collections.abc import Iterator, Mapping

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.unexplained_data import DATA_WITHOUT_CONFIG
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.guests.owed_starts import OwedStart
from pvefleet.features.guests.comparison.staleness import is_recent
from pvefleet.features.guests.sources.guest_volumes import GUEST_VOLUMES
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests import owed

_GIVE_UP = pvefleet_step(
    "stop reporting it here", TaskCall("guest.start {subject} --discard"), condition="If the guest is no longer needed"
)


def owed_without_config(cluster: Cluster) -> Mapping[int, OwedStart]:
    """Return the recorded VMIDs that are known to have no configuration yet."""
    recorded = owed.recorded_starts(cluster).or_else({}).values()
    entries = [entry for entry in recorded if entry.event == owed.WITHOUT_CONFIG]
    if not entries or not cluster.guest_inventory.known:
        return {}
    return {entry.vmid: entry for entry in entries if entry.vmid not in cluster.guests_by_vmid}


def recorded_data_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each recorded VMID, unless the report lists the volumes itself."""
    if all(GUEST_VOLUMES in node.sections for node in cluster.nodes):
        return
    for vmid, entry in sorted(owed_without_config(cluster).items()):
        # An unfinished guest.restore reports the VMID too.
        if is_recent(cluster, entry.since) and vmid not in owed.held_guests(cluster).value:
            yield DATA_WITHOUT_CONFIG.finding(
                str(vmid),
                f"guest {vmid} has no configuration, although {entry.by} has found its volumes or backups",
                fix=(*DATA_WITHOUT_CONFIG.fix, _GIVE_UP),
                affected=(vmid,),
                node=(cluster.quorate_nodes or cluster.responding_nodes)[0].name,
            )
