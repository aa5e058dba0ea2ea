"""A source that times out leaves a report or a runbook unchanged, or the result names the source and is not OK."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import cache, lru_cache, partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from fabfile import ns
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.views.json_output import document
from pvefleet.core.errors import ExitCode, PvefleetError
from pvefleet.core.finding import Finding, Severity
from pvefleet.facts.section import all_sections
from pvefleet.features.runbooks import grammar
from pvefleet.features.runbooks import list_show_print_command as runbook_command
from pvefleet.features.runbooks.runbook import ParameterKind
from pvefleet.transport.environment import Environment
from tests.support.drain_stage import make_ceph_world
from tests.support.fleets import WorldEnvironment, fleet_of
from tests.support.in_memory.node import NOW
from tests.support.timeouts import Timeout, Timeouts, names_an_unread_source, service_starts

OTHER_SOURCES = {"cluster.logs"}
"""Reports that do not read facts."""
PER_RUNBOOK = {"runbook.show", "runbook.print"}
OPTIONS: dict[str, dict[str, Any]] = {
    "ha.what-if": {"lost": "pve02"},
    "snapshot.config": {"guest": "130", "name": "before"},
}
PARAMETERS = {ParameterKind.NODE: "pve02", ParameterKind.GUEST: "120", ParameterKind.JOB: "120-0"}
"""Other parameters get the value of a rehearsal."""
REPORTS = sorted(name for name in ns.task_names if ns[name].reads and name not in OTHER_SOURCES | PER_RUNBOOK)
RUNBOOKS = sorted(path.stem for path in (Path(__file__).parents[2] / "runbooks").glob("*.md") if "." not in path.stem)
UNREAD = re.compile(r"did not respond|unresponsive|timed out|could not (be )?(read|list|determine)|is unknown")
"""A finding that appears only because of a timeout must state the timeout, and not a conclusion from it."""
on_both_clusters = pytest.mark.parametrize("dead_node", [False, True], ids=["healthy", "dead node"])


@dataclass(frozen=True)
class Result:
    exit_code: ExitCode
    content: Any
    findings: tuple[Finding, ...] = ()
    error: str = ""

    @property
    def summary(self) -> str:
        return f"exit {self.exit_code}: {self.error or [finding.code for finding in self.findings]}"


@pytest.fixture(autouse=True)
def fixed_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Environment, "clock", lambda _self: NOW)
    monkeypatch.setattr(Environment, "timestamp", lambda _self: "2026-11-21T03:21:04Z")


@pytest.fixture(autouse=True)
def parse_each_runbook_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(grammar, "parse_runbook", cache(grammar.parse_runbook))


def cluster(state: Path, *, dead_node: bool = False, slow_nodes: Sequence[str] = (), late: Iterable[str] = ()) -> Fleet:
    """Return a cluster with Ceph, HA, replication and a snapshot, in which pve02 may be dead."""
    world = make_ceph_world()
    world.guest(120, {"pve03": 60}, "memory: 128\nonboot: 1\n", node="pve02")
    world.vm(130, "pve01", "memory: 128\nparent: before\n\n[before]\nmemory: 64\nsnaptime: 1700000000\n")
    for name in slow_nodes:
        world[name].delays = dict.fromkeys(late, 999)
    if dead_node:
        world.kill("pve02")
    return replace(fleet_of(world), environment=WorldEnvironment({"PVEFLEET_STATE": str(state)}, False))


def reported(task: str, fleet: Fleet, **options: Any) -> Result:
    try:
        report = ns[task].body(SimpleNamespace(fleet=fleet, as_json=False), **options)
    except PvefleetError as error:
        return Result(error.exit_code, error.message, error=error.message)
    return Result(report.exit_code, "".join(document(report)), tuple(getattr(report, "findings", ())))


def comparable(result: Result, timeout: Timeout) -> Result:
    """A runbook rightly uses another node if a node's quorum is unknown. Only names, addresses and guests differ.

    Without /etc/pve, the test for outdated starts knows no guest of its node, and is therefore stricter.
    """
    if timeout.source not in ("quorum", "pmxcfs"):
        return result
    content = re.sub(r"\([\d|]*\)\[\.\]conf|known on \w+: [^)]*", "GUESTS", repr(result.content))
    return replace(
        result, content=re.sub(r"pve0\d|\.0\\*\.\d+", "N", content) if timeout.source == "quorum" else content
    )


def is_honest(result: Result, complete: Result) -> bool:
    if service_starts(result.findings) - service_starts(complete.findings):
        return False
    if (result.exit_code, result.content) == (complete.exit_code, complete.content):
        return True
    known = {finding.code for finding in complete.findings}
    # A fault that the complete report lists under its cause gets its own finding if the cause could not be read.
    listed = {line for finding in complete.findings for line in finding.evidence}
    new = (finding for finding in result.findings if finding.code not in known and finding.message not in listed)
    if any(not UNREAD.search(finding.message) for finding in new):
        return False
    reports_unknown = names_an_unread_source(result.findings) or re.search(r"\bRBK-|timed out", result.error)
    return bool(reports_unknown) and result.exit_code >= ExitCode.WARNING


@pytest.mark.sweep
@on_both_clusters
@pytest.mark.parametrize("task", REPORTS)
def test_query_timeout_leaves_a_report_unchanged_or_the_report_warns_of_what_could_not_be_read(
    task: str, dead_node: bool, tmp_path: Path, timeouts: Timeouts
) -> None:
    run = partial(reported, task, cluster(tmp_path, dead_node=dead_node), **OPTIONS.get(task, {}))
    complete = run()
    assert not complete.error

    results = {str(timeout): run() for timeout in timeouts.each()}

    assert {name: result.summary for name, result in results.items() if not is_honest(result, complete)} == {}


@pytest.mark.slow
@pytest.mark.parametrize("slow_nodes", [["pve02"], ["pve01", "pve02", "pve03"]], ids=["one node", "all nodes"])
@pytest.mark.parametrize("late", ["everything", "commands"])
def test_a_slow_node_with_a_normal_load_is_one_finding_without_advice_to_start_a_service(
    slow_nodes: list[str], late: str, tmp_path: Path
) -> None:
    sources = [source for section in all_sections().values() for source in section.sources]
    names = {source.name for source in sources if late == "everything" or not source.quick}
    names = names | {"pmxcfs"} if late == "everything" else names
    fleet = replace(cluster(tmp_path, slow_nodes=slow_nodes, late=names), is_for_report=True)

    wrong = []
    # runbook.list has the findings of cluster.check.
    for task in sorted(set(REPORTS) - {"runbook.list"}):
        findings = reported(task, fleet, **OPTIONS.get(task, {})).findings
        if starts := service_starts(findings):
            complete = reported(task, cluster(tmp_path), **OPTIONS.get(task, {}))
            wrong += [f"{task}: {command}" for command in starts - service_starts(complete.findings)]
        problems = [finding for finding in findings if finding.severity is not Severity.INFO]
        for name in slow_nodes:
            codes = [found.code for found in problems if found.subject == name and UNREAD.search(found.message)]
            wrong += [f"{task} on {name}: {codes}"] if len(codes) > 1 else []

    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("source", ["pmxcfs", "replication-cfg", "certificate-served", "ceph-status"])
def test_cluster_check_advises_a_diagnosis_if_a_service_times_out_on_every_node(source: str, tmp_path: Path) -> None:
    fleet = cluster(tmp_path, slow_nodes=["pve01", "pve02", "pve03"], late=[source])

    findings = reported("cluster.check", fleet).findings

    assert not service_starts(findings)
    assert any(command.startswith("uptime") for finding in findings for command in finding.commands)


@pytest.mark.parametrize("scenario", ["lost", "drain"])
@pytest.mark.parametrize("source", ["quorum", "guest-configs", "replication-storages"])
def test_what_if_reports_a_manual_move_as_unknown_and_not_blocked(source: str, scenario: str, tmp_path: Path) -> None:
    fleet = cluster(tmp_path, slow_nodes=["pve01", "pve02", "pve03"], late=[source])

    findings = reported("ha.what-if", fleet, **{scenario: "pve02"}).findings

    assert "HAV-W-0038" not in [finding.code for finding in findings]
    assert any(finding.code == "FOV-W-0026" and "120" in finding.message for finding in findings)


@pytest.mark.sweep
@on_both_clusters
def test_query_timeout_leaves_a_rendered_runbook_unchanged_or_runbook_show_reports_the_timeout(
    dead_node: bool, tmp_path: Path, timeouts: Timeouts, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Covers runbook.print and runbook.run too: all three fill a runbook in by the same function."""
    fleet, checked = cluster(tmp_path, dead_node=dead_node), runbook_command.run_checks
    poll = lru_cache(maxsize=2)(lambda _timeout, sections: checked(fleet, *sections))
    monkeypatch.setattr(runbook_command, "run_checks", lambda _fleet, *sections: poll(timeouts.current, sections))

    def settings_of(name: str) -> list[str]:
        context = runbook_command.load_runbook_context(fleet, name, (), "en")
        pairs = zip(context.runbook.parameters, context.resolve_parameters(rehearsing=True).settings, strict=True)
        values = {kind.name: PARAMETERS.get(kind.kind, setting.value) for kind, setting in pairs}
        return [f"{key}={value}" for key, value in values.items() if value]

    settings = {name: settings_of(name) for name in RUNBOOKS}

    def filled(name: str) -> Result:
        try:
            report = runbook_command.show_runbook(fleet, name, settings=settings[name], language="en")
        except PvefleetError as error:
            return Result(error.exit_code, error.message, error=error.message)
        # The orders for a rehearsal's lab never run on the operator's cluster.
        runbook = replace(report.runbook, steps=tuple(replace(step, lab=()) for step in report.runbook.steps))
        return Result(report.exit_code, (runbook, report.refusal, report.next_command))

    complete = {name: filled(name) for name in RUNBOOKS}
    assert [result.error for result in complete.values() if result.error] == []

    wrong = [
        f"{name}: {timeout}"
        for timeout in timeouts.each()
        for name in RUNBOOKS
        if not is_honest(*(comparable(result, timeout) for result in (filled(name), complete[name])))
    ]

    assert not wrong, "\n".join(wrong)
