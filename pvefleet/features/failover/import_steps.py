"""Steps that end the imports which a failed sender has left behind, and then verify the replicas again.

Both are cleanup steps: a plan shows them only if they have work to do, and every resumed run checks them again. They
need nothing from the premise that older releases did not record.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial

from pvefleet.engine.steps import ActionStep, OnResume, Revert, VerificationStep
from pvefleet.facts.guests.pending_imports import PendingImport, Role
from pvefleet.features.failover import takeover_checks
from pvefleet.features.failover.decision import Relocated
from pvefleet.features.guests.steps import pending_imports
from pvefleet.features.guests.steps.import_commands import end_imports_command
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import unanimous_owners
from pvefleet.model.replicas.target_only import pool_of
from pvefleet.model.replicas.volumes import replication_time_of
from pvefleet.model.verdict import MET, Verdict, unmet

_TIMEOUT = 30.0


def with_rollback_after_import(cluster: Cluster, guest: Relocated) -> Relocated:
    """Plan a rollback of the disks if an import is pending, because the import can still change their snapshots.

    A disk that may have changed files is left out: discarding them needs the operator's consent.
    """
    pool = pool_of(cluster, guest.target)
    if pool is None or guest.kept_from or not pending_imports.imports_into(cluster, guest.target, (guest.vmid,)):
        return guest
    return replace(
        guest, back=tuple(disk for disk in guest.disks if disk in guest.back or pool.has_changed(disk) is False)
    )


def end_imports_step(
    node: str, guests: Sequence[Relocated], *, id: str, staying: Sequence[int] = (), since: int = 0, source: str = ""
) -> ActionStep:
    """Return the step that ends the stale imports of *guests* on *node*, without triggering their error handlers.

    Args:
        staying: further guests of the failed node, such as those that HA recovers.
        since: the Unix time of the failure. A replication that began before it is stale, wherever the guest is now.
        source: a node that cannot complete its transfers although it is online.
    """
    vmids = (*(guest.vmid for guest in guests), *staying)
    arriving = tuple(guest for guest in guests if guest.target == node)
    return ActionStep(
        id=id,
        title=f"end the interrupted volume imports on {node}, which would later roll back the disks",
        allow_cached_facts=True,
        gate=(),
        act=(end_imports_command(node, vmids, [disk for guest in guests for disk in guest.disks]),),
        done=(partial(stale_imports_ended, node=node, vmids=vmids, arriving=arriving, since=since, source=source),),
        timeout=_TIMEOUT,
        hidden_if_done=True,
        on_resume=OnResume.REPEAT,
        revert=Revert.not_needed(),
    )


def stale_imports_ended(
    cluster: Cluster, *, node: str, vmids: Collection[int], arriving: Sequence[Relocated], since: int, source: str
) -> Verdict:
    """Check that *node* has no stale import of these guests, and no ``zfs`` process on the disks of *arriving* guests.

    A node that receives no guest must not hold up the recovery if it is unreadable or its pool hangs. The gates of
    later starts and migrations check that node again.
    """
    processes = pending_imports.import_processes(cluster, node)
    if processes is None:
        return unmet(pending_imports.describe_unread(node)) if arriving else MET
    disks = {disk for guest in arriving for disk in guest.disks}
    owners = unanimous_owners(cluster).or_else({})
    senders = {member.name for member in cluster.quorate_nodes} - {node, source}

    def is_stale(process: PendingImport) -> bool:
        began = replication_time_of(process.snapshot)
        return owners.get(process.vmid) not in senders or (began is not None and began <= since)

    left = [
        process
        for process in processes
        if (process.vmid in vmids if process.role is Role.IMPORT else process.volume in disks) and is_stale(process)
    ]
    return unmet(pending_imports.describe_imports(node, left)) if left else MET


def verify_replicas_step(
    guests: Sequence[Relocated], *, id: str, lost: str, since: int, key: str = ""
) -> VerificationStep:
    """Return the step that reads the snapshots again, and stops the run if a replica is not in its planned state."""
    check = partial(takeover_checks.replicas_match_plan, guests=tuple(guests), lost=lost, key=key, since=since)
    return VerificationStep(
        id=id,
        title="verify that the replicas are at their planned snapshots",
        gate=(check,),
        gate_timeout=_TIMEOUT,
        done=(check,),
        timeout=_TIMEOUT,
        hidden_if_done=True,
    )
