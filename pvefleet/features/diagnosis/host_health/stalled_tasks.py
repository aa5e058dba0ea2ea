"""Proxmox VE tasks that have stopped making progress."""

from __future__ import annotations

__lazy_modules__ = ["pvefleet.features.diagnosis.host_health.guests_at_risk"]

from collections.abc import Iterator

from pvefleet.core.advice import pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.kernel import TASK_STALLED
from pvefleet.core.formatting import span
from pvefleet.core.task_call import TaskCall
from pvefleet.features.diagnosis.host_health.guests_at_risk import guest_label
from pvefleet.features.diagnosis.host_health.hung_mounts import has_blocked_storage
from pvefleet.features.diagnosis.sources.silent_tasks import SILENT_TASKS, SilentTask
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

_IDLE_SECONDS, _BLOCKED_SECONDS = 1800, 300
_REBOOT_TASKS = ("qmreboot", "vzreboot")
"""A reboot holds the guest's lock file, and a stop cannot overrule it."""
_MAX_PROCESSES = 3
_WAITS_FOR_ANOTHER_BACKUP = "trying to get global lock"
_FIX_BLOCKED = (
    remark("A process that is blocked in the kernel cannot be stopped; it resumes when its storage responds"),
    pvefleet_step("Find the storage", TaskCall("cluster.check")),
)


def stalled_task_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each task that is silent and idle. A backup that waits for another backup is not stalled.

    While a storage of the node hangs, every idle task that was sampled is reported.
    """
    for node in cluster.responding_nodes:
        for task in node[SILENT_TASKS].or_else(()):
            limit = _BLOCKED_SECONDS if task.blocked or task.upid.type in _REBOOT_TASKS else _IDLE_SECONDS
            is_stalled = not task.is_working and (task.silent_seconds >= limit or has_blocked_storage(node))
            if is_stalled and _WAITS_FOR_ANOTHER_BACKUP not in task.last_line:
                yield _finding(cluster, node, task)


def _finding(cluster: Cluster, node: ClusterNode, task: SilentTask) -> Finding:
    vmids = [] if task.vmid is None else [task.vmid]
    guest = "".join(f" for {guest_label(cluster, vmid)}" for vmid in vmids)
    message = f"task {task.upid.type}{guest} on {node.name} has shown no progress for {span(task.silent_seconds)}"
    evidence = [task.upid.text, f"last log line: {task.last_line}" if task.last_line else "its log is empty"]
    for process in task.blocked[:_MAX_PROCESSES]:
        where = f" in {process.function}" if process.function not in ("", "0") else ""
        evidence.append(f"process {process.name} (PID {process.pid}) is blocked in the kernel{where}")
    evidence += [f"a storage of {node.name} does not respond"] if has_blocked_storage(node) else []
    path = f"/nodes/{task.upid.node}/tasks/{task.upid.text}"
    fix = _FIX_BLOCKED if task.blocked else ()
    return TASK_STALLED.finding(node.name, message, evidence, fix=fix, affected=vmids, path=path)
