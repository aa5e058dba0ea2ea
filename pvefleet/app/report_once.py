"""Report a persistent finding of an unattended command only once, so that cron does not mail it every night."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

from pvefleet.cluster.run import PlanReport
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.recurring import RecurringProcedure
from pvefleet.views.present import present_note


def report_once(directory: Path, procedure: Procedure[Any], report: PlanReport) -> None:
    """Print the evidence of the report-once findings that is new since the last run. *directory* stores that state."""
    if not isinstance(procedure, RecurringProcedure):
        return
    path = directory / "-".join(filter(None, (report.cluster, procedure.name, procedure.schedule_name)))
    known: set[str] = set()
    with suppress(OSError):
        known.update(path.read_text("utf-8", "replace").splitlines())
    findings = [finding for finding in report.findings if finding.code in procedure.report_once_codes]
    for finding in findings:
        if new := [line for line in finding.evidence if line not in known]:
            present_note(f"{finding.message} ({finding.code}, reported only once): {'; '.join(new)}")
    lines = {line for finding in findings for line in finding.evidence}
    if lines != known:
        with suppress(OSError):
            directory.mkdir(parents=True, exist_ok=True)
            path.write_text("".join(f"{line}\n" for line in sorted(lines)), "utf-8")
