"""What the runs of pvefleet mean for alerts: a live run silences the findings it expects, and a stopped run is one."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pvefleet.core.finding import Finding
from pvefleet.core.findings.runs import RUN_IN_PROGRESS, RUN_UNFINISHED
from pvefleet.core.formatting import span
from pvefleet.engine.journal import TAKEN
from pvefleet.facts.runs.held_run import HeldRun
from pvefleet.features.agent.alerts.announcement import MAX_SILENCE, Announced, Announcement
from pvefleet.features.agent.alerts.causes import Located
from pvefleet.model.cluster import Cluster

_CLOCK_TOLERANCE = 5.0


@dataclass(frozen=True, slots=True)
class AnnouncementCopy:
    """One node's copy of a run's announcement, written *age* seconds ago by that node's clock."""

    run: str
    age: float
    announcement: Announcement


def expected_now(cluster: Cluster, copies: Sequence[AnnouncementCopy]) -> Iterator[Announced]:
    """Yield the expectations that are in effect."""
    for copy in _newest(copies).values():
        alive = _is_alive(cluster, copy)
        for announced in copy.announcement.expected:
            if copy.age < announced.seconds and (alive or announced.outlive_run):
                yield announced


def is_expected(located: Located, expected: Sequence[Announced]) -> bool:
    """Check that one of the expectations covers the finding."""
    finding = located.finding
    return any(
        finding.code in announced.codes
        and (announced.subject in ("", finding.subject) or located.is_about((announced.subject,)))
        for announced in expected
    )


def with_run_liveness(
    cluster: Cluster, findings: Sequence[Finding], copies: Sequence[AnnouncementCopy]
) -> Iterator[Finding]:
    """Yield *findings*, corrected by the announcements, which show much sooner than a journal whether a run lives."""
    newest = _newest(copies)
    for finding in findings:
        copy = newest.get(finding.subject) if finding.code in (RUN_IN_PROGRESS, RUN_UNFINISHED) else None
        if copy is None:
            yield finding
        elif _is_alive(cluster, copy):
            continue
        elif finding.code == RUN_UNFINISHED or not (held := _leases(cluster, copy.run)):
            yield finding
        elif min(lease.idle_seconds for lease in held) > MAX_SILENCE:
            description = f"{held[0].procedure or 'a run'} by {held[0].owner}"
            message = f"{description} has stopped: its process has been unresponsive for {span(copy.age)}"
            yield RUN_UNFINISHED.finding(copy.run, message, finding.evidence)


def _newest(copies: Sequence[AnnouncementCopy]) -> dict[str, AnnouncementCopy]:
    """Return the newest copy for each run. A copy from the future is ignored: that node's clock was set back."""
    valid = (copy for copy in copies if copy.age > -_CLOCK_TOLERANCE)
    ordered = sorted(valid, key=lambda copy: (copy.announcement.epoch, copy.announcement.number, -copy.age))
    return {copy.run: copy for copy in ordered}


def _is_alive(cluster: Cluster, copy: AnnouncementCopy) -> bool:
    held = _leases(cluster, copy.run)
    if not held or max(held, key=lambda lease: lease.at).state != TAKEN:
        return False
    return copy.age <= MAX_SILENCE or any(lease.has_running_command for lease in held)


def _leases(cluster: Cluster, run: str) -> list[HeldRun]:
    return [lease for lease in cluster.leases.values() if lease.run == run]
