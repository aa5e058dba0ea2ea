"""Names of guests, snapshots and runs that reports leave behind: a shell completes them without asking a node.

There is a file for each cluster in the user's state folder. Where it cannot be read or written, it is done without.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import asdict, dataclass, field, fields, replace
from pathlib import Path
from typing import Any

from pvefleet.core.errors import PvefleetError
from pvefleet.core.stored_names import kind_name
from pvefleet.fleet.environment import Environment


@dataclass(frozen=True, slots=True)
class KnownNames:
    """What is known of a cluster by name.

    Attributes:
        guests: the name of each guest, by its number.
        groups: selectors of guests by tag and by pool.
        snapshots: those of each guest, by its number.
        runs: the runs of changes.
    """

    guests: dict[str, str] = field(default_factory=dict)
    groups: list[str] = field(default_factory=list)
    snapshots: dict[str, list[str]] = field(default_factory=dict)
    runs: list[str] = field(default_factory=list)


def known_names(environment: Environment, clusters: Iterable[str]) -> KnownNames:
    """Return what reports have left of these clusters, and the runs of which this machine has a copy."""
    known = KnownNames()
    with suppress(OSError, PvefleetError):
        state = environment.state_folder()
        for one in (_read(_file(state, cluster)) for cluster in clusters):
            known = KnownNames(
                known.guests | one.guests,
                known.groups + one.groups,
                known.snapshots | one.snapshots,
                known.runs + one.runs,
            )
        known.runs.extend(run.name for run in (state / "runs").iterdir() if run.name not in known.runs)
    return known


def remember(environment: Environment, cluster: str, report: Any) -> None:
    """Keep the names that are in a report."""
    with suppress(OSError, PvefleetError):
        file = _file(environment.state_folder(), cluster)
        before = _read(file)
        now = learnt(before, report)
        if now != before:
            _write(file, json.dumps(asdict(now)))


def learnt(before: KnownNames, report: Any) -> KnownNames:
    """Return what is known after *report*. A list of some guests alone says nothing of what there is besides."""
    match kind_name(type(report)):
        case "StatusReport" if report.guests:
            return replace(before, guests=_guests(report))
        case "GuestListReport" if len(report.guests) == report.guests_total > 0:
            tags = {f"@tag-{tag}" for one in report.guests for tag in one.tags or ()}
            pools = {f"@pool-{one.pool}" for one in report.guests if one.pool}
            return replace(before, guests=_guests(report), groups=sorted(tags | pools))
        case "SnapshotListReport":
            others = {} if len(report.guests) == report.guests_total else before.snapshots
            listed = {str(one.vmid): [snapshot.name for snapshot in one.snapshots or ()] for one in report.guests}
            return replace(before, snapshots=others | listed)
        case "RunListReport" if not report.all_unread:
            return replace(before, runs=[one.id for one in report.runs])
    return before


def _guests(report: Any) -> dict[str, str]:
    return {str(one.vmid): one.name or "" for one in report.guests}


def _file(state: Path, cluster: str) -> Path:
    return state / "names" / f"{cluster}.json"


def _read(file: Path) -> KnownNames:
    """Return what is in a file; nothing where there is none, or somebody else has written it."""
    nothing = KnownNames()
    with suppress(OSError, ValueError, TypeError):
        kept = KnownNames(**json.loads(file.read_bytes()))
        if all(type(getattr(kept, one.name)) is type(getattr(nothing, one.name)) for one in fields(kept)):
            return kept
    return nothing


def _write(file: Path, text: str) -> None:
    """Replace a file at once: whoever reads it meanwhile has the old one or the new one."""
    file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    new = file.with_name(f"{file.name}.{os.getpid()}")
    try:
        new.write_text(text, encoding="utf-8")
        new.replace(file)
    finally:
        new.unlink(missing_ok=True)
