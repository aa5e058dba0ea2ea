"""The steps that record and remove owed starts and failbacks. :mod:`.guests.backup.hold` records holds."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from functools import partial

from pvefleet.core.node_runtime.programs import python_program
from pvefleet.engine.commands import Command
from pvefleet.engine.steps import ActionStep, OnResume
from pvefleet.facts.guests.owed_starts import RECORD
from pvefleet.features.guests.owed_program import LOCKS
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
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
    by_reason: dict[str, list[int]] = {}
    for vmid in vmids:
        by_reason.setdefault(reasons[vmid], []).append(vmid)
    arguments = ("owe", by, event, json.dumps(by_reason))
    done = partial(_are_recorded, node=node, vmids=vmids, event=event)
    return _step(id, title or f"record that {format_vmids(vmids)} should be running", node, arguments, done)


def forget_starts_step(node: str, vmids: Sequence[int], *, id: str) -> ActionStep:
    """Return the step that removes guests from the record, through the quorate *node*."""
    title = f"remove {format_vmids(vmids)} from the guests that are waiting for a start"
    return _step(id, title, node, ("forget", *map(str, vmids)), partial(_are_forgotten, node=node, vmids=vmids))


def record_failover_step(node: str, *, home: str, moved: Sequence[int], owed: Sequence[int], event: str) -> ActionStep:
    """Return the step that records through the quorate *node* that guests have left *home*.

    *home* is the cluster's name of the failed node, and *owed* are the guests that should be running.
    """
    arguments = ("failover", home, event, json.dumps(sorted(moved)), json.dumps(sorted(owed)))
    done = partial(_are_recorded, node=node, vmids=moved, event=event)
    # A start or a failback may settle the record before the run is resumed.
    return _step("record", "record the failover", node, arguments, done, OnResume.TRUST_JOURNAL)


def record_restore_step(
    node: str, vmid: int, *, home: str, volumes: Sequence[str], keep_start: bool, event: str
) -> ActionStep:
    """Return the step that records through the quorate *node* that a restored guest has left *volumes* on *home*.

    With *keep_start*, a start that is recorded for the guest remains owed.
    """
    arguments = ("restore", home, event, str(vmid), json.dumps(keep_start), *volumes)
    done = partial(_is_restore_recorded, node=node, vmid=vmid, home=home, event="" if keep_start else event)
    title = f"record that guest {vmid} came from {home}"
    return _step(f"record/{vmid}", title, node, arguments, done, OnResume.TRUST_JOURNAL)


def forget_failover_step(node: str, vmids: Sequence[int], *, id: str) -> ActionStep:
    """Return the step that removes the guests' failbacks and starts from the record, through the quorate *node*."""
    done = partial(_are_forgotten, node=node, vmids=vmids, with_failback=True)
    return _step(id, f"forget the failover of {format_vmids(vmids)}", node, ("remove", *map(str, vmids)), done)


def _step(
    id: str, title: str, node: str, arguments: Sequence[str], done: Check, on_resume: OnResume = OnResume.REPORT
) -> ActionStep:
    argv = (
        "python3",
        "-I",
        "-S",
        "-c",
        python_program("pvefleet.features.guests.owed_program"),
        "/etc/pve",
        *arguments,
    )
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


def _is_restore_recorded(cluster: Cluster, *, node: str, vmid: int, home: str, event: str) -> Verdict:
    starts = cluster.node(node).owed_starts.value
    entry = starts.get(vmid)
    is_recorded = entry is not None and entry.is_restored and entry.home == home and event in ("", entry.event)
    return MET if is_recorded else unmet(f"the former node of guest {vmid} is not recorded")


def _are_forgotten(cluster: Cluster, *, node: str, vmids: Sequence[int], with_failback: bool = False) -> Verdict:
    starts = cluster.node(node).owed_starts.value
    pending = [vmid for vmid in vmids if vmid in starts and (with_failback or starts[vmid].is_start)]
    what = "a failover" if with_failback else "a start"
    return unmet(f"{what} is still recorded for {format_vmids(pending)}") if pending else MET
