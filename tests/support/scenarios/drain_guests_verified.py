"""Setup and helpers that tests/maintenance/test_guests_verified.py shares with other tests."""

from __future__ import annotations

from pvefleet.cluster.run import RunReport


def failures(report: RunReport) -> str:
    return " ".join(step.why for step in report.steps if step.phase in ("stuck", "refused"))
