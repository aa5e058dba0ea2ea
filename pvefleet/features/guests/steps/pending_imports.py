"""The gate and the findings for imports that endanger a guest's volumes.

If the sender of a replication or migration loses power, ``pvesm import`` keeps waiting on the target. When the dead
connection expires, about two hours later, the import rolls back or destroys whichever volume has that name by then.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from pvefleet.core.advice import Fix, native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guests import END_IMPORT_ORDER, IMPORT_PENDING
from pvefleet.core.findings.output import SAFETY_SOURCE_UNREAD
from pvefleet.facts.guests.pending_imports import PendingImport, Role
from pvefleet.features.guests.steps.import_commands import end_imports_lines
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import unanimous_owners
from pvefleet.model.membership import unresponsive_members
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.replicas.volumes import replication_time_of
from pvefleet.model.verdict import MET, Blocker, Verdict, blocked, unmet

if TYPE_CHECKING:
    from pvefleet.engine.steps import ActionStep

Place = tuple[str, int]
"""A node and a VMID."""


def import_processes(cluster: Cluster, node: str) -> tuple[PendingImport, ...] | None:
    """Return all import processes on *node*, or None if they are unknown."""
    seen = cluster.node(node).pending_imports
    return seen.or_none if seen else None


def imports_into(cluster: Cluster, node: str, vmids: Collection[int]) -> tuple[PendingImport, ...] | None:
    """Return the processes on *node* that import into volumes of these guests, or None if they are unknown."""
    processes = import_processes(cluster, node)
    if processes is None:
        return None
    return tuple(process for process in processes if process.vmid in vmids and _writes_to_storage(cluster, process))


def _writes_to_storage(cluster: Cluster, process: PendingImport) -> bool:
    """Tell an import from a backup tool's ``zfs recv`` into a dataset of the same name outside of any storage."""
    if process.role is Role.IMPORT:
        return True
    if cluster.storages.is_read:
        return any(
            storage.get("pool") == process.volume.rpartition("/")[0] for storage in cluster.storages.value.values()
        )
    # Without storage.cfg, go by the form in which Proxmox VE passes the dataset.
    return f" -- {process.volume}" in process.command


def no_import_pending(cluster: Cluster, *, places: Iterable[Place]) -> Verdict:
    """Check that no import into a guest's volumes is pending on its node in *places*."""
    for node, vmid in places:
        processes = imports_into(cluster, node, (vmid,))
        if processes is None:
            return unmet(describe_unread(node))
        if processes:
            advice = f"if its sender has failed, end it on {node}: {_end_command(processes)}"
            return unmet(f"{describe_imports(node, processes)}; {advice}")
    return MET


def with_import_gate(step: ActionStep, *places: Place) -> ActionStep:
    """Add the gate to a step that starts these guests, or that renames, rolls back or creates their volumes."""
    return step.with_gate(partial(no_import_pending, places=places))


def ha_start_places(cluster: Cluster, vmids: Iterable[int]) -> Iterator[Place]:
    """Yield where HA would start each guest: on its owner, or on any node if the owner has left the cluster."""
    owners, quorate = unanimous_owners(cluster).or_else({}), [node.name for node in cluster.quorate_nodes]
    members = {*quorate, *unresponsive_members(cluster)}
    for vmid in vmids:
        yield from ((node, vmid) for node in ([owners[vmid]] if owners.get(vmid) in members else quorate))


def no_import_where_ha_starts(cluster: Cluster, *, vmids: Iterable[int]) -> Verdict:
    """Check that no import is pending on a node on which HA would start one of these guests."""
    places = tuple(ha_start_places(cluster, vmids))
    if unreachable := next((node for node, _ in places if node in unresponsive_members(cluster)), None):
        advice = "restore SSH access, or check pgrep -a pvesm on its console and run ha-manager set SID --state started"
        return unmet(f"{describe_unread(unreachable)}; {advice}")
    return no_import_pending(cluster, places=places)


def no_stale_import(cluster: Cluster, *, places: Iterable[Place]) -> Verdict:
    """Check that each import in *places* has a live sender. A transfer can begin or end during a poll."""
    for node, vmid in places:
        verdict = no_import_pending(cluster, places=((node, vmid),))
        if verdict.met or _has_live_sender(cluster, node, vmid):
            continue
        processes = imports_into(cluster, node, (vmid,)) or ()
        if _is_abandoned_replication(cluster, vmid, processes):
            return blocked(verdict.why, _blocker(node, processes))
        return replace(verdict, transient=True)
    return MET


def _is_abandoned_replication(cluster: Cluster, vmid: int, processes: Sequence[PendingImport]) -> bool:
    """Return whether imports without a live sender are those of a replication, and the owner's jobs are known."""
    view = cluster.replication
    owner = view.owners.get(view.node_of(vmid))
    if owner is None or owner.running is None or owner.states is None:
        return False
    return any(replication_time_of(process.snapshot) is not None for process in processes)


def _blocker(node: str, processes: Sequence[PendingImport]) -> Blocker:
    return Blocker(find_fix=lambda _cluster: end_import_fix(node, processes))


def stale_import_findings(cluster: Cluster, places: Iterable[Place]) -> Iterator[Finding]:
    """Yield the findings that refuse a plan whose gate :func:`no_stale_import` would fail."""
    return blocking_import_findings(cluster, (place for place in places if not _has_live_sender(cluster, *place)))


def _has_live_sender(cluster: Cluster, node: str, vmid: int) -> bool:
    """Return whether the guest's imports on *node* all belong to a replication or migration that its owner is running.

    Proxmox VE's own lock keeps a migration from overtaking such a transfer.
    """
    imports = [process for process in imports_into(cluster, node, (vmid,)) or () if process.role is Role.IMPORT]
    if not imports:
        return False
    view = cluster.replication
    owner = view.owners.get(view.node_of(vmid))
    if owner is None or owner.name == node:
        return False
    state = (owner.states or {}).get((vmid, node)) if (vmid, node) in (owner.running or ()) else None
    is_migrating = vmid in view.configs and view.configs[vmid].get("lock") == "migrate"
    return all(
        is_migrating if began is None else state is not None and began >= (state.last_try or 0)
        for began in (replication_time_of(process.snapshot) for process in imports)
    )


def blocking_import_findings(cluster: Cluster, places: Iterable[Place]) -> Iterator[Finding]:
    """Yield the findings that refuse a plan whose gate :func:`no_import_pending` would fail on a responding node."""
    unique = dict.fromkeys(places)
    for node, vmid in unique:
        if processes := imports_into(cluster, node, (vmid,)):
            yield _finding(node, processes, f"guest {vmid}")
    yield from unread_import_findings(cluster, {node for node, _ in unique})


def unread_import_findings(cluster: Cluster, nodes: Collection[str]) -> Iterator[Finding]:
    """Yield the finding that refuses a plan if one of these nodes has responded, but its imports are unknown."""
    responding = (node.name for node in cluster.responding_nodes if node.name in nodes)
    if unread := [name for name in responding if import_processes(cluster, name) is None]:
        yield SAFETY_SOURCE_UNREAD.finding("pending_imports", describe_unread(", ".join(unread)))


def endangered_guest_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each guest with an import on the node that owns or runs the guest, as after HA recovery.

    Replication and migration within a cluster only import on other nodes.
    """
    for node in cluster.responding_nodes:
        imports = node.pending_imports
        if imports is None:
            continue
        yield from unread_source_findings(node, (imports,))
        guests = node.guest_processes.or_none
        for vmid in sorted({process.vmid for process in imports.or_else(())}):
            processes = imports_into(cluster, node.name, (vmid,))
            is_running = guests is not None and vmid in guests.with_process
            if (
                processes
                and (is_running or vmid in node.own_vmids.or_else(()))
                and not _adds_new_volumes(processes, is_running)
            ):
                yield _finding(node.name, processes, f"{'running ' if is_running else ''}guest {vmid}")


def _adds_new_volumes(processes: Sequence[PendingImport], is_running: bool) -> bool:
    """Return whether the imports read a local file, or belong to a migration from another cluster.

    Such a migration creates the configuration first, imports through a Unix socket, and only then starts the guest.
    """
    dangerous = ("-", "tcp://", "unix://") if is_running else ("-", "tcp://")
    streams = [process.stream for process in processes if process.role is Role.IMPORT]
    return bool(streams) and not any(stream.startswith(dangerous) for stream in streams)


def describe_imports(node: str, processes: Sequence[PendingImport]) -> str:
    """Return a clause that names the volumes of *processes*."""
    imports = [process for process in processes if process.role is Role.IMPORT] or processes
    return f"an import into {', '.join(sorted({process.volume for process in imports}))} is pending on {node}"


def describe_unread(node: str) -> str:
    """Return the clause for a node whose imports are unknown."""
    return f"the pending volume imports on {node} could not be read"


def end_import_fix(node: str, processes: Sequence[PendingImport]) -> Fix:
    """Return the fix of a finding about *processes*."""
    return END_IMPORT_ORDER, native_step(f"Run on {node}", _end_command(processes), node=node)


def _end_command(processes: Sequence[PendingImport]) -> str:
    datasets = (process.volume for process in processes if process.role is Role.RECEIVE)
    return "; ".join(end_imports_lines((process.vmid for process in processes), datasets))


def _finding(node: str, processes: Sequence[PendingImport], guest: str) -> Finding:
    return IMPORT_PENDING.finding(
        str(processes[0].vmid),
        f"{describe_imports(node, processes)}, and can roll back or destroy the data of {guest} at any time",
        [f"PID {process.pid}: {process.command}" for process in processes],
        fix=end_import_fix(node, processes),
    )
