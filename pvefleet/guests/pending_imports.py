"""The gate and the findings for imports that endanger a guest's volumes.

If the sender of a replication or migration loses power, ``pvesm import`` keeps waiting on the target. When the dead
connection expires, about two hours later, the import rolls back or destroys whichever volume has that name by then.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from pvefleet.cluster.node_health import unread_source_findings
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.pending_imports import PendingImport, Role
from pvefleet.findings.guests import END_IMPORT_ADVICE, IMPORT_PENDING
from pvefleet.findings.output import SAFETY_SOURCE_UNREAD
from pvefleet.guests.import_commands import end_imports_lines


def import_processes(facts: ClusterFacts, node: str) -> tuple[PendingImport, ...] | None:
    """Return all import processes on *node*, or None if they are unknown. *facts* must hold GUESTS."""
    seen = next((member.pending_imports for member in facts.responding_nodes if member.name == node), None)
    return seen.value if seen else None


def imports_into(facts: ClusterFacts, node: str, vmids: Collection[int]) -> tuple[PendingImport, ...] | None:
    """Return the processes on *node* that import into volumes of these guests, or None if they are unknown."""
    processes = import_processes(facts, node)
    if processes is None:
        return None
    return tuple(process for process in processes if process.vmid in vmids and _writes_to_storage(facts, process))


def _writes_to_storage(facts: ClusterFacts, process: PendingImport) -> bool:
    """Tell an import from a backup tool's ``zfs recv`` into a dataset of the same name outside of any storage."""
    if process.role is Role.IMPORT:
        return True
    for node in facts.responding_nodes:
        if node.replication and (storages := node.replication.storages.value) is not None:
            return any(storage.get("pool") == process.volume.rpartition("/")[0] for storage in storages)
    # Without storage.cfg, go by the form in which Proxmox VE passes the dataset.
    return f" -- {process.volume}" in process.command


def no_import_pending(facts: ClusterFacts, *, places: Iterable[tuple[str, int]]) -> Verdict:
    """Check that no import into a guest's volumes is pending on a node. *places* are pairs of node and VMID."""
    for node, vmid in places:
        processes = imports_into(facts, node, (vmid,))
        if processes is None:
            return unmet(describe_unread(node))
        if processes:
            advice = f"if its sender has failed, end it on {node}: {_end_command(processes)}"
            return unmet(f"{describe_imports(node, processes)}; {advice}")
    return MET


def blocking_import_findings(facts: ClusterFacts, places: Iterable[tuple[str, int]]) -> Iterator[Finding]:
    """Yield the findings that refuse a plan whose gate :func:`no_import_pending` would fail on a responding node."""
    unique = dict.fromkeys(places)
    for node, vmid in unique:
        if processes := imports_into(facts, node, (vmid,)):
            yield _finding(node, processes, f"guest {vmid}")
    yield from unread_import_findings(facts, {node for node, _ in unique})


def unread_import_findings(facts: ClusterFacts, nodes: Collection[str]) -> Iterator[Finding]:
    """Yield the finding that refuses a plan if one of these nodes has responded, but its imports are unknown."""
    responding = (node.name for node in facts.responding_nodes if node.name in nodes)
    if unread := [name for name in responding if import_processes(facts, name) is None]:
        yield SAFETY_SOURCE_UNREAD.finding("pending_imports", describe_unread(", ".join(unread)))


def endangered_guest_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for each guest with an import on the node that owns or runs the guest, as after HA recovery.

    Replication and migration within a cluster only import on other nodes.
    """
    for node in facts.responding_nodes:
        if node.pending_imports is None:
            continue
        yield from unread_source_findings(node, (node.pending_imports,))
        guests = node.guest_processes.value if node.guest_processes else None
        for vmid in sorted({process.vmid for process in node.pending_imports.value or ()}):
            processes = imports_into(facts, node.name, (vmid,))
            is_running = guests is not None and vmid in guests.vms | guests.containers
            if processes and (is_running or _owns(node, vmid)) and not _adds_new_volumes(processes, is_running):
                yield _finding(node.name, processes, f"{'running ' if is_running else ''}guest {vmid}")


def _owns(node: NodeFacts, vmid: int) -> bool:
    owned = node.guests_owned.value
    return owned is not None and any((guest.vmid, guest.node) == (vmid, node.pve_name) for guest in owned.guests)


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


def end_import_fix(node: str, processes: Sequence[PendingImport]) -> str:
    """Return the fix of a finding about *processes*."""
    return f"{END_IMPORT_ADVICE} Run on {node}: `{_end_command(processes)}`"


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
