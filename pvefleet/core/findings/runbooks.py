"""Findings about runbooks that cannot be rendered because a source could not be read."""

from __future__ import annotations

from pvefleet.core.advice import accept_step, manual_step, pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

RUNBOOK_SOURCE_UNREAD = Kind(
    "RBK-W-0001",
    "a source that the runbook uses could not be read",
    "Some steps or commands of the runbook depend on this source and may be missing or wrong. If you accept the "
    "finding, the runbook assumes that the target of every replication job has a replica.",
    manual_step("Try again"),
    accept_step("RBK-W-0001", condition="To continue without the source"),
    pvefleet_step("", TaskCall("cluster.check"), condition="To see why the source failed"),
    acceptable=True,
)

RUNBOOK_SAFETY_SOURCE_UNREAD = Kind(
    "RBK-E-0002",
    "a source that the runbook needs to protect guests could not be read",
    "Without this source, the runbook could omit a step that protects data, or move a guest that HA manages.",
    manual_step("Try again, or use a page that was printed earlier"),
    pvefleet_step("", TaskCall("cluster.check"), condition="To see why the source failed"),
)
