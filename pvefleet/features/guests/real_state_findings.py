"""Findings about VMs whose process exists but that do not work, and about guests that should be running."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from parsers.ha_resources_cfg import HaResource
from pvefleet.core.advice import Fix, manual_step, pvefleet_step, remark
from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guests import (
    HA_GUEST_NOT_RUNNING,
    ONBOOT_START_FAILED,
    QEMU_UNRESPONSIVE,
    QMP_SOCKET_IN_USE,
    VM_CRASHED,
    VM_LEFT_FROZEN,
    VM_PAUSED_BY_IO_ERROR,
)
from pvefleet.core.formatting import listed, selector_for
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.guests.machine_states import (
    BUSY,
    FROZEN,
    IO_ERROR,
    UNRESPONSIVE,
    FailedStart,
    MachineState,
    MachineStates,
)
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
from pvefleet.model.guests.owed import held_guests
from pvefleet.model.ha.state import is_wanted_by_ha
from pvefleet.model.node import ClusterNode
from pvefleet.model.runs.last_shutdown import is_start_pending

_CRASHED = frozenset({"internal-error", "guest-panicked", "watchdog"})
_CHANGING_TASKS = frozenset({"qmstart", "qmigrate", "qmsnapshot", "qmdelsnapshot", "qmrollback", "qmsuspend", "qmstop"})
"""Tasks during which QEMU may not answer for a while."""
_IO_STATUS = {"nospace": "no space left", "failed": "I/O failed"}
_PROCESS_STATES = {"T": "is stopped by a signal", "t": "is stopped by a debugger", "D": "is blocked in I/O"}
_RESTART = (*VM_CRASHED.fix, pvefleet_step("Then start the VM", TaskCall("guest.start {subject}")))
_START_MISSED: Fix = (pvefleet_step("Start the guests", TaskCall("guest.start {subject}")),)
_CORRECT_AND_START = (
    manual_step("Correct the setting or device that the error names"),
    pvefleet_step("Then start the guest", TaskCall("guest.start {subject}")),
)
_START_AFTER_JOIN = (
    remark("Guests whose disks were lost in a reinstallation need guest.restore"),
    pvefleet_step("Start the guests that have their disks", TaskCall("guest.start {subject}")),
)


def real_state_findings(cluster: Cluster, only: Collection[tuple[str, int]] | None = None) -> Iterator[Finding]:
    """Yield the findings about all guests, or *only* about these, each given as its node and its VMID."""
    for node in cluster.responding_nodes:
        states, processes = node.guest_states.or_none, node.guest_processes.or_none
        if states is None:
            continue
        # The PID in a stale PID file may belong to another process by now.
        vms = {
            vmid: vm
            for vmid, vm in sorted(states.vms.items())
            if (only is None or (node.name, vmid) in only)
            and (vmid in processes.vms if processes else vm.status != UNRESPONSIVE)
        }
        yield from _io_error_findings(node.name, vms)
        yield from _halted_findings(node.name, vms)
        yield from _unanswered_findings(node.name, vms)
        for start in _failed_onboot_starts(node, states):
            if only is None or (node.name, start.vmid) in only:
                yield _failed_start_finding(with_advice_facts(cluster), node.name, start)


def _failed_start_finding(cluster: Cluster, node: str, start: FailedStart) -> Finding:
    # A healthy cluster.status does not pay for this import.
    from pvefleet.features.guests.boot_mounts import manual_mounts
    from pvefleet.features.guests.placement.fit import joined_obstacle
    from pvefleet.features.guests.placement.prerequisites import dropped_volume, returned_need, start_obstacles

    kind, noun = (ObjectKind.VM, "VM") if start.type == "qemu" else (ObjectKind.CONTAINER, "CT")
    error = start.reason or start.errors[-1]
    message = f"onboot {noun} {start.vmid} on {node} failed to start: {error}"
    evidence = [*(line for line in start.errors if not line.endswith(error)), f"task {start.upid}"]
    fix, guest = ONBOOT_START_FAILED.fix, cluster.guests_by_vmid.get(start.vmid)
    cause = joined_obstacle(start_obstacles(cluster, guest)) if guest else None
    if cause:
        evidence.insert(0, cause.as_cause_of(error))
        fix = tuple(
            dict.fromkeys((*cause.fix, pvefleet_step("Then start the guest", TaskCall("guest.start", start.vmid))))
        )
    elif guest and (need := returned_need(cluster, guest, error)):
        outlook = "the start fails again if it is late at the next boot"
        if mounts := listed(sorted(manual_mounts(cluster, guest))):
            outlook = f"the next boot will bring the fault back, because {mounts} is not in /etc/fstab"
        evidence.insert(0, f"the cause has ended: {need} is available now, but {outlook}")
        return ONBOOT_START_FAILED.finding(str(start.vmid), message, evidence)
    elif guest and (volume := dropped_volume(guest, error)):
        evidence.insert(0, f"the cause has ended: the configuration no longer uses {volume}")
        return ONBOOT_START_FAILED.finding(str(start.vmid), message, evidence)
    failed_at = _failed_start_times(cluster, node, start.vmid)
    # Only its debug log shows why a container does not start.
    needs_debug_log = kind is ObjectKind.CONTAINER and not start.reason
    failure = Failure(
        kind,
        str(start.vmid),
        (node,),
        errors=(error, *start.errors),
        first_failed_at=min(failed_at, default=start.started_at),
        reason="" if cause else start.reason,
        is_lasting=cause is None and (len(failed_at) > 1 or needs_debug_log),
        last_failed_at=max(failed_at, default=start.started_at),
        has_cause=cause is not None,
    )
    if failure.reason and not failure.is_lasting:
        fix = _CORRECT_AND_START
    return replace(ONBOOT_START_FAILED.finding(str(start.vmid), message, evidence, fix=fix), failure=failure)


def _failed_start_times(cluster: Cluster, node: str, vmid: int) -> list[float]:
    """Return when each start of the guest has failed since its last successful start."""
    recent, times = cluster.node(node).recent_guest_tasks.or_none, list[float]()
    for task in recent.tasks if recent else ():
        if task.vmid == vmid and task.ended_at and task.type in ("qmstart", "vzstart"):
            times = [*times, task.ended_at] if task.errors else []
    return times


def missed_onboot_findings(cluster: Cluster, explained: Collection[int] = ()) -> Iterator[Finding]:
    """Yield a finding for the onboot guests of each node that nothing has tried to start since the boot or a join.

    The guests in *explained* have a finding that must be fixed first. So have lost quorum and a cluster shutdown.
    """
    for node in cluster.responding_nodes:
        states, resources = node.guest_states.or_none, ha_resources(node)
        if not (states and states.missed_guests and node.guest_processes.is_read) or resources is None:
            continue
        if is_start_pending(cluster) or not is_pmxcfs_writable(cluster, node=node.name).met:
            continue
        exempt = {*explained, *held_guests(cluster).value, *cluster.running_vmids}
        exempt.update(resource.vmid for resource in resources)
        exempt.update(start.vmid for start in states.failed_starts)
        if vmids := [vmid for vmid in states.missed_guests if vmid not in exempt]:
            why, fix = "pve-guests.service has failed or is disabled", _START_MISSED
            if states.joined_after_boot:
                why, fix = f"{node.name} joined the cluster after it had booted", _START_AFTER_JOIN
            noun, verb = ("guest", "was") if len(vmids) == 1 else ("guests", "were")
            message = f"onboot {noun} {listed(vmids)} on {node.name} {verb} not started: {why}"
            yield ONBOOT_START_FAILED.finding(selector_for(vmids), message, fix=fix, affected=vmids)


def ha_resources(node: ClusterNode) -> Sequence[HaResource] | None:
    """Return the HA resources according to a node, from HA or else GUEST_CONFIGS; None if they are unknown."""
    ha_files = node.ha_files.or_none
    return ha_files.resources.or_none if ha_files else node.ha_resources.or_none


def stopped_ha_guest_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each guest that HA reports as started, although no node is running it.

    Lost quorum, a missing CRM master, an unresponsive LRM and disarmed HA have findings of their own.
    """
    ha = cluster.ha
    if not (ha.quorate and ha.has_active_master and ha.manager) or ha.manager.disarm:
        return
    read = cluster.answers(lambda node: node.guest_processes)
    working = {lrm.name for lrm in ha.lrms if lrm.quorate and lrm.is_fresh and lrm.name in read}
    for sid, resource in ha.resources.or_else({}).items():
        service, owner = ha.services.get(sid), ha.owner(resource.vmid)
        if not (service and owner) or owner[0] != service.node or service.node not in working:
            continue
        is_started = is_wanted_by_ha(resource) and service.state == "started" and service.running
        if is_started and resource.vmid not in cluster.running_vmids:
            message = f"HA reports {sid} as started, but the guest is not running on {service.node}"
            yield HA_GUEST_NOT_RUNNING.finding(sid, message, node=service.node)


def _io_error_findings(node: str, vms: Mapping[int, MachineState]) -> Iterator[Finding]:
    """Yield one finding for all VMs that the same storages have paused."""
    groups: dict[str, dict[int, MachineState]] = defaultdict(dict)
    for vmid, vm in vms.items():
        if vm.status == IO_ERROR:
            groups[_storages(vm.volumes.get(disk, "") for disk in vm.failed_disks)][vmid] = vm
    for storages, paused in groups.items():
        message = f"{_vms_are(paused, node)} paused by an I/O error on {storages or 'an unknown storage'}"
        evidence = [
            f"VM {vmid}, {disk} ({vm.volumes.get(disk, 'volume unknown')}): {_IO_STATUS.get(status, status)}"
            for vmid, vm in paused.items()
            for disk, status in vm.failed_disks.items()
        ]
        guests = selector_for(paused)
        yield VM_PAUSED_BY_IO_ERROR.finding(guests, message, evidence, affected=paused, node=node, guests=guests)


def _halted_findings(node: str, vms: Mapping[int, MachineState]) -> Iterator[Finding]:
    for vmid, vm in vms.items():
        if vm.status == FROZEN:
            storages = _storages(vm.volumes.values())
            where = f" (disks on {storages})" if storages else ""
            message = f"the file systems of VM {vmid} on {node} were left frozen{where}"
            evidence = ["no backup, snapshot or replication job is working on the VM"]
            yield VM_LEFT_FROZEN.finding(str(vmid), message, evidence, node=node)
        elif vm.status in _CRASHED:
            yield VM_CRASHED.finding(
                str(vmid), f"VM {vmid} on {node} has crashed: {vm.status}", fix=_RESTART, node=node
            )


def _unanswered_findings(node: str, vms: Mapping[int, MachineState]) -> Iterator[Finding]:
    wedged = {
        vmid: vm for vmid, vm in vms.items() if vm.status == UNRESPONSIVE and _CHANGING_TASKS.isdisjoint(vm.tasks)
    }
    if wedged:
        evidence = [
            f"the QEMU process of VM {vmid} {_PROCESS_STATES[vm.process_state]}"
            for vmid, vm in wedged.items()
            if vm.process_state in _PROCESS_STATES
        ]
        if storages := _storages(volume for vm in wedged.values() for volume in vm.volumes.values()):
            evidence.append(f"disks on {storages}")
        message = f"{_vms_are(wedged, node)} unresponsive: QEMU did not answer on the QMP socket"
        yield QEMU_UNRESPONSIVE.finding(node, message, evidence, affected=wedged, node=node)
    if busy := [vmid for vmid, vm in vms.items() if vm.status == BUSY]:
        message = f"{_vms_are(busy, node)} not checked: another client is using the QMP socket"
        yield QMP_SOCKET_IN_USE.finding(node, message, affected=busy, guests=selector_for(busy))


def _failed_onboot_starts(node: ClusterNode, states: MachineStates) -> list[FailedStart]:
    """Return the failed starts that nothing is going to retry: neither a waiting startall nor HA."""
    processes = node.guest_processes.or_none
    resources = ha_resources(node)
    if processes is None or resources is None or states.startall_waiting:
        return []
    managed = {resource.vmid for resource in resources if resource.state != "ignored"}
    return [
        start
        for start in states.failed_starts
        if start.onboot and start.vmid not in managed and start.vmid not in processes.running
    ]


def _storages(volumes: Iterable[str]) -> str:
    """Return the storages of *volumes* as text. A disk that is given as a path has no storage, and is named itself."""
    names = sorted({name if name.startswith("/") else f"storage {name.partition(':')[0]}" for name in volumes if name})
    return " and ".join(names)


def _vms_are(vmids: Collection[int], node: str) -> str:
    return f"VM {listed(list(vmids))} on {node} is" if len(vmids) == 1 else f"VMs {listed(list(vmids))} on {node} are"
