"""``cluster.changes``. It reads the sections of the status too, which show the healthy nodes to compare with."""

from __future__ import annotations

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.views.present import present_note
from pvefleet.core.errors import UsageError
from pvefleet.core.typed_time import parse_age, parse_time
from pvefleet.features.diagnosis.changes.report import SECTIONS, ChangesReport, changes_report
from pvefleet.features.status.problems import status_problems
from pvefleet.features.status.sections import STATUS_SECTIONS


def cluster_changes(fleet: Fleet, *, since: str = "") -> ChangesReport:
    """Return the report of ``cluster.changes``. In a replay, an age counts from the time of the recording."""
    if since:
        _parse_since(since, fleet.environment.clock())  # Reject a mistake before the nodes are read.
    cluster = fleet.facts(*STATUS_SECTIONS, *SECTIONS)
    start = None
    if since:
        start, reading = _parse_since(since, cluster.polled_at)
        if reading:
            present_note(reading)
    problems = status_problems(cluster, rpo_seconds=fleet.policy.rpo_seconds)
    return changes_report(cluster, [target.name for target in fleet.targets], since=start, problems=problems)


def _parse_since(text: str, now: float) -> tuple[float, str]:
    """Return the time that *text* means. Unless *text* is an age, also return a sentence on how it was read."""
    if (age := parse_age(text)) is not None:
        return max(0.0, now - age), ""
    try:
        typed = parse_time("--since", text, now=now, default_zone=None)
    except UsageError as error:
        raise UsageError(error.message, hint=f"{error.hint}; or an age: --since 2d") from None
    if typed.seconds > now:
        raise UsageError(f"--since {text} is in the future", hint="pass an earlier time, or an age: --since 2d")
    return max(0, typed.seconds), typed.reading
