"""The steps that record and remove owed starts and failbacks. :mod:`.guests.backup.hold` records holds."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from functools import partial

from pvefleet.core.grouping import grouped
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.engine.commands import Command
from pvefleet.engine.steps import ActionStep, OnResume, Step
from pvefleet.facts.guests.owed_starts import RECORD
from pvefleet.features.guests.owed_program import LOCKS
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
from pvefleet.model.guests import owed
from pvefleet.model.ha.failback import has_failback
from pvefleet.model.verdict import MET, Check, Verdict, unmet

_COMMAND_TIMEOUT = 110.0
"""Less than the 120 s after which a cluster lock expires."""
_TIMEOUT = 20.0


def owe_starts_step(
    node: str, reasons: Mapping[int, str], *, id: str, by: str, event: str, title: str = ""
) -> ActionStep:
    """Return the step that records through the quorate *node* that guests should be running.

    *reasons* says for each VMID why the guest is not started now. See :class:`OwedStart` for *by* and *event*.
    """
    vmids = sorted(reasons)
    by_reason = grouped((reasons[vmid], vmid) for vmid in vmids)
    arguments = ("owe", by, event, json.dumps(by_reason))
    done = partial(_are_recorded, node=node, vmids=vmids, event=event)
    return _step(id, title or f"record that {format_vmids(vmids)} should be running", node, arguments, done)


def forget_starts_step(node: str, vmids: Sequence[int], *, id: str) -> ActionStep:
    """Return the step that removes guests from the record, through the quorate *node*."""
    title = f"remove {format_vmids(vmids)} from the guests that are waiting for a start"
    return _step(id, title, node, ("forget", *map(str, vmids)), partial(_are_forgotten, node=node, vmids=vmids))


@dataclass(frozen=True, slots=True)
class Move:
    """A guest that leaves its failed node for *target*, which is a name in the cluster.

    *volumes* are the IDs of the local volumes that stay behind; None if a replication job keeps track of them.
    """

    vmid: int
    target: str
    is_started: bool
    volumes: tuple[str, ...] | None = None


@dataclass(frozen=True, slots=True)
class NodeFailure:
    """What the command *by* records when it acts on the failure of a node.

    Attributes:
        node, at: the node's name in the cluster, and when it left the membership.
        event: identifies the command's run.
        owed: the guests that should be running, including those that stay behind.
    """

    node: str
    at: int
    by: str
    event: str
    owed: tuple[int, ...]
    moves: tuple[Move, ...] = ()


def record_failure_step(node: str, failure: NodeFailure, *, id: str = "record") -> ActionStep:
    """Return the step that records a *failure* through the quorate *node*, before any guest is moved."""
    vmids = sorted({*failure.owed, *(move.vmid for move in failure.moves)})
    title = f"record the intended state of {format_vmids(vmids)}"
    done = partial(_is_failure_recorded, node=node, failure=failure)
    # A start or a failback may settle the record before the run is resumed.
    return _step(id, title, node, ("failure", json.dumps(asdict(failure))), done, OnResume.TRUST_JOURNAL)


def forget_volumes_step(node: str, pve_name: str, vmid: int) -> ActionStep:
    """Return the step that removes the guest's salvaged volumes on *node* from the record."""
    done = partial(_are_volumes_forgotten, node=node, vmid=vmid)
    title = f"record that the old disks of guest {vmid} on {node} are saved"
    return _step(f"forget/{vmid}", title, node, ("salvaged", pve_name, str(vmid)), done)


def forget_failover_step(node: str, vmids: Sequence[int], *, id: str) -> ActionStep:
    """Return the step that removes the guests' failbacks and starts from the record, through the quorate *node*."""
    done = partial(_are_forgotten, node=node, vmids=vmids, with_failback=True)
    return _step(id, f"forget the failover of {format_vmids(vmids)}", node, ("remove", *map(str, vmids)), done)


@dataclass(frozen=True, slots=True)
class FailbackRecord:
    """The guests whose HA failback a change suspends, or whose suspension it ends."""

    vmids: tuple[int, ...] = ()
    is_off: bool = False

    @staticmethod
    def for_change(cluster: Cluster, vmids: Iterable[int], *, is_off: bool) -> FailbackRecord:
        """A failback is only suspended if it is turned off while a node is missing. *vmids* get the new setting."""
        if is_off and not all(cluster.is_quorate_member(node.name) for node in cluster.nodes):
            vmids = (vmid for vmid in vmids if cluster.replication.jobs_of(vmid) and has_failback(cluster.ha, vmid))
            return FailbackRecord(tuple(vmids) if owed.recorded_starts(cluster).is_read else (), is_off=True)
        return FailbackRecord(tuple(vmid for vmid in vmids if vmid in owed.suspended_failbacks(cluster)))

    def around(self, steps: Sequence[Step], node: str) -> tuple[Step, ...]:
        """Add the update of the record to the *steps* of the change, so that it covers all of the suspension."""
        if not self.vmids:
            return tuple(steps)
        state = "suspended until the rescue has ended" if self.is_off else "no longer suspended"
        title = f"record that the HA failback of {format_vmids(self.vmids)} is {state}"
        arguments = ("failback", "off" if self.is_off else "on", *map(str, self.vmids))
        step = _step("record", title, node, arguments, partial(self._is_recorded, node=node), OnResume.TRUST_JOURNAL)
        return (step, *steps) if self.is_off else (*steps, step)

    def _is_recorded(self, cluster: Cluster, *, node: str) -> Verdict:
        suspended = {vmid for vmid, entry in cluster.node(node).owed_starts.value.items() if entry.is_failback_off}
        pending = [vmid for vmid in self.vmids if (vmid in suspended) != self.is_off]
        return unmet(f"the HA failback of {format_vmids(pending)} is not recorded") if pending else MET


def _step(
    id: str, title: str, node: str, arguments: Sequence[str], done: Check, on_resume: OnResume = OnResume.REPORT
) -> ActionStep:
    program = python_program("pvefleet.features.guests.owed_program")
    argv = ("python3", "-I", "-S", "-c", program, "/etc/pve", *arguments)
    return ActionStep(
        id=id,
        title=title,
        gate=(partial(is_pmxcfs_writable, node=node),),
        act=(Command(node, argv, _COMMAND_TIMEOUT, note=f"update {RECORD}"),),
        done=(done,),
        timeout=_TIMEOUT,
        on_resume=on_resume,
        atomic=True,
        cfs_locks=LOCKS,
    )


def _are_recorded(cluster: Cluster, *, node: str, vmids: Sequence[int], event: str) -> Verdict:
    starts = cluster.node(node).owed_starts.value
    pending = [vmid for vmid in vmids if vmid not in starts or starts[vmid].event != event]
    return unmet(f"no start is recorded for {format_vmids(pending)}") if pending else MET


def _is_failure_recorded(cluster: Cluster, *, node: str, failure: NodeFailure) -> Verdict:
    entries = cluster.node(node).owed_starts.value
    recorded = {
        vmid for vmid, entry in entries.items() if (entry.failed_node, entry.failed_at) == (failure.node, failure.at)
    }
    if pending := sorted(set(failure.owed) - recorded):
        return unmet(f"the failure is not recorded for {format_vmids(pending)}")
    return _are_recorded(cluster, node=node, vmids=[move.vmid for move in failure.moves], event=failure.event)


def _are_volumes_forgotten(cluster: Cluster, *, node: str, vmid: int) -> Verdict:
    member = cluster.node(node)
    entry = member.owed_starts.value.get(vmid)
    is_recorded = entry is not None and bool(entry.volumes_on(member.pve_name))
    return unmet(f"the old disks of guest {vmid} are still recorded") if is_recorded else MET


def _are_forgotten(cluster: Cluster, *, node: str, vmids: Sequence[int], with_failback: bool = False) -> Verdict:
    starts = cluster.node(node).owed_starts.value
    entries = (starts[vmid] for vmid in vmids if vmid in starts)
    pending = [entry.vmid for entry in entries if entry.is_start or (with_failback and entry.home != entry.target)]
    what = "a failover" if with_failback else "a start"
    return unmet(f"{what} is still recorded for {format_vmids(pending)}") if pending else MET
