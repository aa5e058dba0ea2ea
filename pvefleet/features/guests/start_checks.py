"""What the comparison of the configuration with the existing data means for the start of a guest after an outage."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.findings.guests import GUEST_RUNS_OUTSIDE_CLUSTER, RUNS_ON_SEVERAL_NODES, RUNS_WITHOUT_CONF
from pvefleet.core.findings.node_restore import GUEST_OPTIONS_MISSING
from pvefleet.core.findings.unexplained_data import UNEXPLAINED_DISKS
from pvefleet.features.guests.comparison.compare import compare_with_config
from pvefleet.features.guests.comparison.findings import discrepancy_findings, doubt_findings
from pvefleet.features.guests.comparison.staleness import awaits_verification
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.guests.owed import held_guests

CODES: frozenset[str] = frozenset(
    {UNEXPLAINED_DISKS, GUEST_RUNS_OUTSIDE_CLUSTER, RUNS_ON_SEVERAL_NODES, RUNS_WITHOUT_CONF, GUEST_OPTIONS_MISSING}
)
"""The codes of :func:`data_findings`. The subject of each is a VMID."""


def data_findings(cluster: Cluster, vmids: Collection[int]) -> Iterator[Finding]:
    """Yield the unexplained disks, second instances and missing options of those guests that are not running yet."""
    guests = cluster.guests_by_vmid
    if stopped := {vmid for vmid in vmids if vmid in guests and guests[vmid].state is not GuestState.RUNNING}:
        yield from discrepancy_findings(cluster, compare_with_config(cluster), stopped)
    for vmid in sorted(stopped):
        if names := missing_options(cluster, vmid):
            yield missing_options_finding(vmid, names)


def missing_options(cluster: Cluster, vmid: int) -> tuple[str, ...]:
    """Return the options that a download has withheld from a held guest, and that have not been set again."""
    if not awaits_verification(cluster, vmid):
        return ()
    guest, names = cluster.guests_by_vmid.get(vmid), held_guests(cluster).value[vmid].missing_options
    return tuple(name for name in names if guest is None or guest.conf is None or guest.conf.get(name) is None)


def missing_options_finding(vmid: int, names: Sequence[str]) -> Finding:
    """Return the finding for a guest whose restored configuration lacks the options *names*."""
    message = f"the restored configuration of guest {vmid} lacks {', '.join(names)}"
    return GUEST_OPTIONS_MISSING.finding(str(vmid), message, affected=(vmid,))


def blocking_doubt_findings(cluster: Cluster, vmids: Collection[int]) -> Iterator[Finding]:
    """Yield what could not be compared, as risks to accept, if a guest's configuration comes from a backup."""
    if any(awaits_verification(cluster, vmid) for vmid in vmids):
        yield from doubt_findings(compare_with_config(cluster).doubts)


def doubt_notes(cluster: Cluster, reported: Collection[str] = ()) -> tuple[str, ...]:
    """Return a line for a plan that says what could not be compared, except for the *reported* nodes.

    This does not block a start, because a storage may come up only with the guest that provides it.
    """
    doubts = (doubt for doubt in compare_with_config(cluster).doubts if not doubt.cluster)
    subjects = sorted({doubt.subject for doubt in doubts}.difference(reported))
    return (f"not searched for newer data of the guests: {', '.join(subjects)}",) if subjects else ()
