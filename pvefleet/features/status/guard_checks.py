"""What the reports say about unattended failures: the guard, the data that was kept or lost, and the last day."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from pvefleet.core.advice import Fix, native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.agent import GUARD_HAS_ACTED, GUARD_MISSING
from pvefleet.core.findings.rescue import DATA_WAS_KEPT, DATA_WAS_OVERWRITTEN
from pvefleet.core.formatting import listed, size, span, utc_time
from pvefleet.core.grouping import grouped
from pvefleet.facts.advice_needs import has_crashed_recently
from pvefleet.facts.agent.boot_records import TASK_HISTORY
from pvefleet.facts.agent.guard import GUARD, GuardAction, GuardEntry
from pvefleet.facts.demand import if_polled
from pvefleet.facts.pve.ha import HA_RECOVERIES
from pvefleet.facts.storage.disk_ages import DISK_AGES
from pvefleet.features.guests.rescue import ha_guests
from pvefleet.features.guests.volume_users import volume_is_unreferenced
from pvefleet.features.status.check_report import RecentEvent
from pvefleet.features.status.health_check import HealthCheck
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.advice.deletion import Deletion
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.outages import ha_recoveries, overwritten_recoveries, vmid_of
from pvefleet.model.replicas.jobs import effective_target
from pvefleet.model.verdict import MET, evaluate, unmet

_DAY, _ALERT_SECONDS = 86400, 3600
_SALVAGED = re.compile(r"/salvage-([0-9]+)-(vm|subvol)-([0-9]+)-[\w.-]+$")
_ACTIONS: dict[str, str] = {
    GuardAction.HELD: "held the disks of guest {vmid}",
    GuardAction.FAILED: "could not protect {guest}: {text}",
    GuardAction.RELEASED: "released the disks of guest {vmid}: {text}",
    GuardAction.UNCHANGED: "released the disks of guest {vmid}: {text}",
    GuardAction.KEPT: "kept the unreplicated data of guest {vmid} in {text}",
    GuardAction.BLOCKED: "blocks the replication of guest {vmid}: {text}",
    GuardAction.IMPORT_ENDED: "ended an import of guest {vmid}, because {text}",
    GuardAction.FAILBACK_OFF: "turned off the HA failback of guest {vmid}",
    GuardAction.FAILBACK_ON: "turned the HA failback of guest {vmid} on again",
}


def kept_data_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a note for each set of salvaged disks. The status lists only those that the guard has kept."""
    is_check = cluster.was_polled(lambda node: node.disk_ages)
    for node in with_advice_facts(cluster).responding_nodes:
        with if_polled():
            disks, guard = node.disk_ages.or_else({}), node.guard.or_none
        kept = guard.kept_disks if guard else {}
        names = (name for name in disks if name in kept or is_check)
        matches = ((name, match) for name in names if (match := _SALVAGED.search(name)))
        for (vmid, time), volumes in grouped(((match[3], int(match[1])), name) for name, match in matches).items():
            machine, since = node.machine.or_none, max(kept.get(volumes[0], 0), time)
            age = f", {span(machine.clock - since)} old" if machine and since > _DAY else ""
            yield DATA_WAS_KEPT.finding(
                f"{node.name}/{vmid}",
                f"{node.name} keeps unreplicated data of guest {vmid}{age}",
                [f"{name}: {size(disks[name].used)}" for name in volumes],
                fix=_read_and_delete(with_advice_facts(cluster), node.name, int(vmid), volumes),
            )


def _read_and_delete(cluster: Cluster, node: str, vmid: int, datasets: Sequence[str]) -> Fix:
    if "-subvol-" in datasets[0]:
        read = native_step(
            f"Read the files under the mount point on {node}", f"zfs list {' '.join(datasets)}", node=node
        )
    else:
        devices = " ".join(f"/dev/zvol/{name}" for name in datasets)
        read = native_step(f"To read them, mount a partition read-only on {node}", f"lsblk -f {devices}", node=node)
    command = "; ".join(f"zfs destroy -r {name}" for name in datasets)
    proofs = [evaluate(partial(volume_is_unreferenced, node=node, volume=name), cluster) for name in datasets]
    proofs.append(MET if vmid in cluster.running_vmids else unmet("the guest is not known to run on other disks"))
    proof = next((verdict for verdict in proofs if not verdict.met), MET)
    delete = Deletion(node, command, "zfs list | grep salvage-", proof).step(f"delete them on {node}")
    return read, replace(delete, condition="When their data is no longer needed") if proof.met else delete


def _overwritten_findings(cluster: Cluster) -> Iterator[Finding]:
    for recovery in overwritten_recoveries(cluster):
        vmid, node, time = vmid_of(recovery), cluster.names.in_inventory(recovery.source), utc_time(recovery.at)
        message = f"replication has overwritten what guest {vmid} wrote on {node} after its last replication"
        evidence = [f"HA recovered the guest on {recovery.target} at {time}"]
        yield DATA_WAS_OVERWRITTEN.finding(f"{vmid}/{time[:10]}", message, evidence, node=node)


def _missing_guard_findings(cluster: Cluster) -> Iterator[Finding]:
    view, guards = cluster.replication, cluster.answers(lambda node: node.guard)
    jobs = [job for job in view.jobs if job.guest in ha_guests(cluster)]
    involved = {name for job in jobs for name in (view.node_of(job.guest), effective_target(view, job))}
    if nodes := [name for name, guard in guards.items() if name in involved and not guard.is_on]:
        vmids = sorted({job.guest for job in jobs})
        message = f"no guard keeps the unreplicated data of HA guests after a failure of {listed(nodes)}"
        yield GUARD_MISSING.finding("guard", message, [f"replicated HA guests: {listed(vmids)}"], nodes=nodes)


def _guard_entries(cluster: Cluster, seconds: float) -> Iterator[tuple[str, GuardEntry, str]]:
    """Yield each recent entry of the guards' journals, with its node and its description."""
    for node, guard in cluster.answers(lambda node: node.guard).items():
        machine = cluster.machines.get(node)
        for entry in (entry for entry in guard.journal if machine and machine.clock - entry.at < seconds):
            guest = f"guest {entry.vmid}" if entry.vmid else "the guests"
            text = _ACTIONS.get(entry.action, f"{entry.action} {{guest}}").format(
                vmid=entry.vmid, guest=guest, text=entry.text
            )
            yield node, entry, f"the guard on {node} {text}"


def guard_action_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the alert for each action of the last hour."""
    for node, entry, text in _guard_entries(cluster, _ALERT_SECONDS):
        yield GUARD_HAS_ACTED.finding(f"{node}/{entry.vmid}/{entry.action}/{entry.at}", text)


def recent_events(cluster: Cluster) -> tuple[RecentEvent, ...]:
    """Return the crashes, the recoveries and the guards' actions of the last 24 hours, oldest first."""
    events = [RecentEvent(entry.at, text) for _, entry, text in _guard_entries(cluster, _DAY)]
    for node in filter(has_crashed_recently, cluster.responding_nodes):
        booted = node.machine.value.clock - node.machine.value.uptime
        # A node without an earlier task may just have been installed.
        if any(task.upid.starttime < booted for task in node.task_history.map(lambda found: found.tasks).or_else(())):
            events.append(RecentEvent(round(booted), f"{node.name} booted without having shut down"))
    now = max((machine.clock for machine in cluster.machines.values()), default=0.0)
    for found in (found for found in ha_recoveries(cluster) if now - found.at < _DAY):
        events.append(RecentEvent(round(found.at), f"HA recovered {found.sid} from {found.source} on {found.target}"))
    return tuple(sorted(events, key=lambda event: event.at))


CHECKS = (
    HealthCheck(_overwritten_findings, reads=(HA_RECOVERIES, DISK_AGES, GUARD, TASK_HISTORY), area="FOV"),
    HealthCheck(_missing_guard_findings),
)
