"""Extract the reasons of the stuck and refused steps from a run report."""

from __future__ import annotations

from pvefleet.engine.reports.runs import RunReport


def failure_reasons(report: RunReport) -> str:
    return " ".join(step.why for step in report.steps if step.phase in ("stuck", "refused"))
