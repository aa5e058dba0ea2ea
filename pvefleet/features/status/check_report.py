"""The report of ``cluster.check``."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.core.report import ClusterReport


@dataclass(frozen=True, slots=True)
class Waiver:
    """A time-limited exception for a known finding.

    Attributes:
        code: the finding code.
        subject: the finding's subject; empty for every subject.
        owner: the person who is responsible for the exception.
        reason: why the finding is acceptable.
        expires: the last day on which the waiver is valid, in ISO 8601 format.
    """

    code: str
    subject: str
    owner: str
    reason: str
    expires: str


@dataclass(frozen=True, slots=True)
class Waived:
    """A finding with the waiver that covers it."""

    finding: Finding
    waiver: Waiver


@dataclass(frozen=True, slots=True)
class RecentEvent:
    """Something that has happened in the last 24 hours. *at* is in seconds since the epoch."""

    at: int
    text: str


@dataclass(frozen=True, slots=True)
class CheckReport(ClusterReport):
    """The findings of all checks.

    Attributes:
        only: the requested codes or code prefixes; empty for all.
        waived: findings that a waiver covers. They do not affect the exit code.
        idle_waivers: waivers that match no finding or have expired.
        expired_waivers: the idle waivers that have expired.
        events: the crashes, the recoveries by HA and the actions of the guard in the last 24 hours, oldest first.
    """

    only: tuple[str, ...]
    waived: tuple[Waived, ...]
    idle_waivers: tuple[Waiver, ...]
    expired_waivers: tuple[Waiver, ...] = ()
    events: tuple[RecentEvent, ...] = ()

    @property
    def scope(self) -> str:
        """The scope of the verdict: the requested codes, or the checks that are not waived."""
        return ", ".join(self.only) or ("checks that are not waived" if self.waived else "")


@dataclass(frozen=True, slots=True)
class TextReport:
    """Lines for another program, printed as they are. Without lines, only the exit code is reported."""

    lines: tuple[str, ...]
    exit_code: ExitCode
