"""What a command that nobody attends tells once: what stays as it is would else come by mail every night."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

from pvefleet.cluster.run import PlanReport
from pvefleet.engine.procedure import Procedure
from pvefleet.views.present import present_aside


def tell_once(folder: Path, procedure: Procedure[Any], report: PlanReport) -> None:
    """Print the findings of a plan that are told once and were not there the last time. *folder* remembers them."""
    if not procedure.told_once:
        return
    path = folder / "-".join(filter(None, (report.cluster, procedure.name, procedure.repeated_as)))
    known: set[str] = set()
    with suppress(OSError):
        known.update(path.read_text("utf-8", "replace").splitlines())
    found = [one for one in report.findings if one.code in procedure.told_once]
    for one in found:
        if new := [line for line in one.evidence if line not in known]:
            present_aside(f"{one.message} ({one.code}, reported only once): {'; '.join(new)}")
    lines = {line for one in found for line in one.evidence}
    if lines != known:
        with suppress(OSError):
            folder.mkdir(parents=True, exist_ok=True)
            path.write_text("".join(f"{line}\n" for line in sorted(lines)), "utf-8")
