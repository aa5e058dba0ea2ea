"""The run that holds a node's lease, if any, and the latest state in its journal."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from parsers.errors import ParseError
from pvefleet.core.fingerprint import UNKNOWN_FINGERPRINT, ClusterFingerprint, read_fingerprint
from pvefleet.core.node_runtime.revert_timer import FIRED
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

FOLDER = "/var/lib/pvefleet"
"""The directory in which a node keeps its lease and the run journals."""
VOID_LEASE = "/run/pvefleet-void-lease"
"""A copy of a lease that was given up but could not be deleted."""
HAS_LEASE = f"{{ [ -s {FOLDER}/lease ] && ! {{ [ -e {VOID_LEASE} ] && cmp -s {FOLDER}/lease {VOID_LEASE}; }}; }}"
"""A shell condition: a run holds the node's lease."""
RESCUED_BY = "its guests were rescued by run "
"""Part of the journal format: the start of the reason with which a rescue marks a run whose guests it has taken."""


@dataclass(frozen=True, slots=True)
class FiredTimer:
    """The record of a run's revert timer that has fired on one node.

    Attributes:
        step: the ID of the step that would have cancelled the timer.
        outcome: what the timer has done, as a key of the table in ``model/runs/fired_timers.py``.
        epoch: the epoch of the lease when the timer fired; 0 if the lease was free.
    """

    step: str
    outcome: str
    epoch: int


def read_fired_timer(text: str) -> FiredTimer | None:
    """Parse the line that ``record_fired`` writes. Return None if it is empty or was truncated."""
    step, outcome, epoch = [*text.split(), "", "", ""][:3]
    return FiredTimer(step, outcome, _epoch(epoch)) if outcome else None


def _epoch(text: str) -> int:
    return int(text) if text.isdecimal() else 0


@dataclass(frozen=True, slots=True)
class HeldRun:
    """A run as seen on one node whose lease it holds. Fields from the run's header are empty if that is missing.

    Attributes:
        run: the run ID.
        owner: the lease holder, as ``user@host``.
        cluster: the cluster in which the lease was taken.
        procedure: the name of the command that the operator ran.
        started: the start time, as UTC ISO 8601 text.
        nodes: the nodes on which the run holds a lease until it ends.
        state: the latest state of the run in its journal, such as ``paused``; ``taken`` while a process drives it.
        at: when that state was recorded, as UTC ISO 8601 text.
        idle_seconds: seconds since anything about the run was written on this node.
        has_running_command: whether one of the run's commands is running on the node now.
        has_failed_again: the last attempt has ended at a step that has failed more than once.
        failed_steps: the IDs of the last steps that have failed after acting.
        epoch: the epoch of the lease, which each resume, undo or abort increases.
        fired_timer: the run's revert timer, if it has fired on the node.
        rescued_by: the run that has rescued this run's guests from a dead node since its last attempt; empty if none.
    """

    run: str
    owner: str
    idle_seconds: float
    has_running_command: bool = False
    cluster: ClusterFingerprint = UNKNOWN_FINGERPRINT
    procedure: str = ""
    started: str = ""
    nodes: tuple[str, ...] = ()
    state: str = ""
    at: str = ""
    has_failed_again: bool = False
    failed_steps: tuple[str, ...] = ()
    epoch: int = 0
    fired_timer: FiredTimer | None = None
    rescued_by: str = ""


def rescuing_run(reason: str) -> str:
    """Return the ID in the *reason* of a run's state that begins with :data:`RESCUED_BY`, or else an empty string."""
    return reason.removeprefix(RESCUED_BY) if reason.startswith(RESCUED_BY) else ""


_NAME = "held-run"
_READ_LEASE = shell_script(__package__, "held_run.sh", BASE=FOLDER, FIRED=FIRED)

# Usually there is no lease, and then no process is started.
SOURCES = (Source(_NAME, f"! {HAS_LEASE} || ({_READ_LEASE})", 3, quick=True, inline=True),)


def _parse(text: str) -> HeldRun | None:
    if not text.strip():
        return None
    found = dict(line.partition(" ")[::2] for line in text.splitlines())
    if "lease" not in found or not found.get("quiet", "").lstrip("-").isdecimal():
        raise ParseError(_NAME, "expected the lease of a run", excerpt=text[:80])
    run, epoch, owner, cluster = [*found["lease"].split("\t"), "", "", ""][:4]
    header, last_entry = _object(found.get("header", "")), _object(found.get("said", ""))
    return HeldRun(
        run=run,
        owner=owner,
        idle_seconds=float(found["quiet"]),
        has_running_command="acts" in found,
        cluster=read_fingerprint(cluster),
        procedure=str(header.get("procedure", "")),
        started=str(header.get("started", "")),
        nodes=tuple(map(str, header.get("nodes", ()))),
        state=str(last_entry.get("phase", "")),
        at=str(last_entry.get("at", "")),
        has_failed_again="again" in found,
        failed_steps=tuple(found.get("failed", "").split()),
        epoch=_epoch(epoch),
        fired_timer=read_fired_timer(found.get("fired", "")),
        rescued_by=rescuing_run(str(last_entry.get("why", ""))),
    )


def _object(text: str) -> dict[str, Any]:
    """Parse a JSON object. Return an empty one if a full disk or a power failure has truncated the line."""
    with suppress(ValueError, RecursionError):
        found = json.loads(text)
        if isinstance(found, dict):
            return found
    return {}


RUNS = section_of(SOURCES[0], f"{FOLDER}/lease", _parse, name="runs", notes_only=True)
"""The run that holds the node's lease; None if the lease is free."""
