"""A cache of the guest, snapshot and run names in earlier reports, for shell completion without contacting a node.

Each cluster has one file in the user's state directory. Errors in reading or writing the file are ignored.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import asdict, dataclass, field, fields, replace
from pathlib import Path
from typing import Any

from pvefleet.core.errors import PvefleetError
from pvefleet.core.node_runtime.durable_files import replace_file
from pvefleet.core.stored_names import kind_name
from pvefleet.transport.environment import Environment


@dataclass(frozen=True, slots=True)
class KnownNames:
    """The cached names of a cluster.

    Attributes:
        guests: the name of each guest, by VMID.
        groups: the guest selectors for tags and pools.
        snapshots: the snapshot names of each guest, by VMID.
        runs: the run IDs.
    """

    guests: dict[str, str] = field(default_factory=dict)
    groups: list[str] = field(default_factory=list)
    snapshots: dict[str, list[str]] = field(default_factory=dict)
    runs: list[str] = field(default_factory=list)


def load_known_names(environment: Environment, clusters: Iterable[str]) -> KnownNames:
    """Return the cached names of *clusters*, plus the IDs of the runs that have a local journal."""
    known = KnownNames()
    with suppress(OSError, PvefleetError):
        state = environment.state_directory()
        for cached in (_read(_cache_file(state, cluster)) for cluster in clusters):
            known = KnownNames(
                known.guests | cached.guests,
                known.groups + cached.groups,
                known.snapshots | cached.snapshots,
                known.runs + cached.runs,
            )
        known.runs.extend(run.name for run in (state / "runs").iterdir() if run.name not in known.runs)
    return known


def cache_report_names(environment: Environment, cluster: str, report: Any) -> None:
    """Add the names in *report* to the cluster's cache."""
    with suppress(OSError, PvefleetError):
        file = _cache_file(environment.state_directory(), cluster)
        before = _read(file)
        updated = updated_from_report(before, report)
        if updated != before:
            file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            replace_file(file, json.dumps(asdict(updated)).encode(), mode=None)


def updated_from_report(before: KnownNames, report: Any) -> KnownNames:
    """Return *before* updated from *report*. A list of only some guests does not remove the other guests."""
    match kind_name(type(report)):
        case "StatusReport" if report.guests:
            return replace(before, guests=_guest_names(report))
        case "GuestListReport" if len(report.guests) == report.guests_total > 0:
            tags = {f"@tag-{tag}" for guest in report.guests for tag in guest.tags or ()}
            pools = {f"@pool-{guest.pool}" for guest in report.guests if guest.pool}
            return replace(before, guests=_guest_names(report), groups=sorted(tags | pools))
        case "SnapshotListReport":
            others = {} if len(report.guests) == report.guests_total else before.snapshots
            listed = {str(guest.vmid): [snapshot.name for snapshot in guest.snapshots or ()] for guest in report.guests}
            return replace(before, snapshots=others | listed)
        case "RunListReport" if not report.all_unread:
            return replace(before, runs=[run.id for run in report.runs])
    return before


def _guest_names(report: Any) -> dict[str, str]:
    return {str(guest.vmid): guest.name or "" for guest in report.guests}


def _cache_file(state: Path, cluster: str) -> Path:
    return state / "names" / f"{cluster}.json"


def _read(file: Path) -> KnownNames:
    """Return the names in *file*, or no names if the file is missing or has an unexpected format."""
    empty = KnownNames()
    with suppress(OSError, ValueError, TypeError):
        cached = KnownNames(**json.loads(file.read_bytes()))
        if all(
            type(getattr(cached, attribute.name)) is type(getattr(empty, attribute.name))
            for attribute in fields(cached)
        ):
            return cached
    return empty
