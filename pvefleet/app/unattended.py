"""Report a persistent finding of an unattended command only once, so that cron does not mail it every night."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

from pvefleet.cluster.run import PlanReport
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.recurring import RecurringProcedure
from pvefleet.views.present import present_aside


def tell_once(folder: Path, procedure: Procedure[Any], report: PlanReport) -> None:
    """Print the evidence of the report-once findings that is new since the last run. *folder* stores that state."""
    if not isinstance(procedure, RecurringProcedure):
        return
    path = folder / "-".join(filter(None, (report.cluster, procedure.name, procedure.repeated_as)))
    known: set[str] = set()
    with suppress(OSError):
        known.update(path.read_text("utf-8", "replace").splitlines())
    findings = [finding for finding in report.findings if finding.code in procedure.told_once]
    for finding in findings:
        if new := [line for line in finding.evidence if line not in known]:
            present_aside(f"{finding.message} ({finding.code}, reported only once): {'; '.join(new)}")
    lines = {line for finding in findings for line in finding.evidence}
    if lines != known:
        with suppress(OSError):
            folder.mkdir(parents=True, exist_ok=True)
            path.write_text("".join(f"{line}\n" for line in sorted(lines)), "utf-8")
