"""Findings about pvefleet runs that have not finished."""

from __future__ import annotations

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

RUN_UNFINISHED = Kind(
    "RUN-W-0001",
    "unfinished run",
    "A pvefleet run stopped midway, was paused, or lost its process. Until the run is closed, no other change can "
    "start, and its temporary settings stay in effect. Taking the run over locks out any process that still works on "
    "it.",
    pvefleet_step("Resume the run", TaskCall("run.resume {subject}")),
    pvefleet_step("show how to abort or undo the run", TaskCall("run.show {subject}"), condition="Alternatively"),
)

RUN_IN_PROGRESS = Kind(
    "RUN-I-0002",
    "run in progress",
    "An operator is changing the cluster with pvefleet. Other changes must wait until this run has finished.",
    pvefleet_step("Show the progress of the run", TaskCall("run.show {subject}")),
)

STALE_LEASE = Kind(
    "RUN-W-0003",
    "stale run lease",
    "A node still holds the lease (the lock) of a pvefleet run, because the node was offline when the run finished or "
    "came from another cluster. No change can start on the node until the lease is released.",
    pvefleet_step("Release the lease (this changes nothing else)", TaskCall("run.clean --run {subject}")),
)

RUNBOOK_UNFINISHED = Kind(
    "RUN-W-0004",
    "unfinished runbook",
    "A runbook stopped midway, was paused, or has made no progress for an hour beyond its step's timeout. The "
    "settings of its completed steps stay in effect. The agent raises this alert for up to a week.",
    pvefleet_step("Show where the run stopped, and how to resume or abort it", TaskCall("run.show {subject}")),
)
