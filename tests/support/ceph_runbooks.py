"""Follow a runbook on a lab with real Ceph, optionally declining steps, and verify marker objects in the pool."""

from __future__ import annotations

import re
import uuid
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from lab.client import Lab
from lab.scenes import shell
from lab.spec import CEPH_POOL
from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.runs import resume_run
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.engine.state_machine import Phase
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.runbooks.filling import fill_runbook, templates_for
from pvefleet.features.runbooks.lab_command import RehearsalLab
from pvefleet.features.runbooks.library_command import in_language, named
from pvefleet.features.runbooks.list_show_print_command import RunbookContext, load_runbook_context
from pvefleet.features.runbooks.print_view import paper_markdown
from pvefleet.features.runbooks.report import PaperReport
from pvefleet.features.runbooks.run_command import start_run
from pvefleet.features.runbooks.values import cluster_values
from pvefleet.features.status.check_command import run_checks
from tests.support.paper_runbook import follow_printed_runbook

_MAX_STEP_SECONDS = 150.0
_MARKERS = 4


def write_marker_objects(lab: Lab) -> dict[str, str]:
    """Write objects with new content into several placement groups, and return the content of each."""
    markers = {f"marker-{number}": uuid.uuid4().hex for number in range(_MARKERS)}
    lines = (f"echo {text} | rados -p {CEPH_POOL} put {name} -" for name, text in markers.items())
    shell(lab, lab.names[0], " && ".join(lines))
    return markers


def assert_marker_objects(lab: Lab, markers: Mapping[str, str]) -> None:
    found = shell(lab, lab.names[0], " && ".join(f"rados -p {CEPH_POOL} get {name} -" for name in markers))
    assert found.split() == list(markers.values())


@dataclass(frozen=True)
class Page:
    """A printed runbook, the parameters that a rehearsal chooses, and the lines that inject its fault."""

    report: PaperReport
    settings: tuple[str, ...]
    fault: tuple[str, ...]


def print_pages(rehearsal_lab: RehearsalLab, names: Iterable[str]) -> dict[str, Page]:
    """Print the runbooks *names* from a single poll of a healthy lab, because each poll runs a dozen Ceph clients."""
    with rehearsal_lab.fleet() as fleet:
        facts, check = run_checks(fleet, ZFS)
        values = cluster_values(facts, fleet.entries) | {"on_paper": True}
    assert [finding for finding in check.findings if finding.code.startswith("CEP")] == []
    pages = {}
    for name in names:
        runbook = in_language(named(rehearsal_lab.environment, name), "en").read()
        context = RunbookContext(runbook, {}, facts, (), templates_for(runbook, values, str))
        resolved = context.resolve_parameters(rehearsing=True)
        # The runbook must find the other parameters by itself.
        settings = tuple(f"{setting.name}={setting.value}" for setting in resolved.settings if setting.name == "device")
        report = PaperReport("lab", facts.taken_at, (), (context.filled(resolved),), ())
        pages[name] = Page(report, settings, tuple(resolved.templates.lines(runbook.lab, "native")))
    return pages


def run_by_tool(
    rehearsal_lab: RehearsalLab, name: str, settings: Sequence[str], declined: Collection[int]
) -> list[int]:
    """Run the runbook, answer no in the steps *declined*, and return the steps that were done."""
    options = ChangeOptions(yes=True)
    with rehearsal_lab.fleet() as fleet:
        context = load_runbook_context(fleet, name, settings, "en")
        assert context.report(context.resolve_parameters()).findings, f"not offered for {context.findings}"
        context = replace(context, runbook=context.runbook.with_max_timeout(_MAX_STEP_SECONDS))
        steps = {step.id: step for step in fill_runbook(context.runbook, context.resolve_parameters()).steps}
        report = start_run(fleet, rehearsal_lab.commands, context, options)
        assert isinstance(report, RunReport), report
        while paused := next((step for step in report.steps if step.awaits), None):
            answer = f"{paused.id} no" if int(paused.id) in declined else paused.awaits
            if answer == f"{paused.id} done":
                rehearsal_lab.simulate_manual_step(steps[paused.id])
            report = resume_run(fleet, report.id, replace(options, confirm=answer), rehearsal_lab.commands)
            assert isinstance(report, RunReport), report
    assert report.state is RunState.DONE, [(step.title, step.phase, step.why) for step in report.steps]
    return [int(step.id) for step in report.steps if step.phase == Phase.DONE]


def run_by_paper(lab: Lab, report: PaperReport, declined: Collection[int]) -> list[int]:
    """Follow the printed page without the steps *declined*, and return the steps that were done."""
    page = paper_markdown(report)
    for number in declined:
        page, count = re.subn(rf"(?ms)^## {number}\. (?:(?!^## ).)*\*\*Decide:(?:(?!^## ).)*", "", page)
        assert count == 1
    return [
        int(number)
        for number in follow_printed_runbook(lab, page, {step.id: step.lab for step in report.copies[0].steps})
    ]
