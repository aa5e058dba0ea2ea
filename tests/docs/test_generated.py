"""The generated files under docs/ are up to date, and JSON output matches its schema."""

from __future__ import annotations

import importlib.util
import io
import json
import subprocess
import sys
from pathlib import Path
from types import ModuleType

import jsonschema
import pytest

from pvefleet.cli.help.emergency_and_explain import EmergencyReport
from pvefleet.cli.registry import VIEWS
from pvefleet.core.errors import ExitCode
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.engine.reports.runs import PlanReport, RunNoteReport, RunState, ShownRun
from pvefleet.features.access.shell.report import ExecReport
from pvefleet.features.diagnosis.logs.report import LogsReport
from pvefleet.features.status.reports import links_report, nodes_report, status_report
from tests.support.in_memory.world import World
from tests.support.report_output import present

DOCS = Path(__file__).resolve().parents[2] / "docs"


def load_docs_generator() -> ModuleType:
    spec = importlib.util.spec_from_file_location("docs_generate", DOCS / "generate.py")
    assert spec
    assert spec.loader
    module = importlib.util.module_from_spec(spec)
    sys.modules[spec.name] = module
    spec.loader.exec_module(module)
    return module


@pytest.mark.slow
def test_every_generated_documentation_file_is_up_to_date() -> None:
    # The program is called fab inside pytest, and pvefleet in a separate process.
    command = [sys.executable, "-m", "docs.generate", "--check"]
    result = subprocess.run(command, cwd=DOCS.parent, capture_output=True, text=True, check=False)

    assert result.returncode == 0, result.stderr
    assert result.stdout.splitlines() == [], "run: .venv/bin/inv docs"


def test_finding_codes_are_unique_and_well_formed() -> None:
    codes = list(CATALOGUE)
    assert len(set(codes)) == len(codes)
    for code in codes:
        area, letter, number = code.split("-")
        assert (len(area), letter in "EWI", len(number)) == (3, True, 4)
    numbers = [code.replace("-E-", "-").replace("-W-", "-").replace("-I-", "-") for code in codes]
    assert len(set(numbers)) == len(numbers), "codes must differ in more than the severity letter"


def test_every_json_report_has_a_schema_that_requires_the_common_top_level_keys() -> None:
    reports = load_docs_generator().REPORTS
    # These reports have no JSON form.
    text_only = {"NagiosReport", "OverviewReport", "TaskHelpReport", "TaskListReport", "TextReport"}
    assert {report.__name__ for report in reports.values()} == set(VIEWS) - text_only
    for command in reports:
        schema = json.loads((DOCS / "schemas" / f"{command}.json").read_text())
        if schema["type"] == "object":
            common_keys = {"kind", "version", "cluster", "taken_at", "findings", "exit_code"}
            assert common_keys <= set(schema["required"]) <= set(schema["properties"]), command


@pytest.mark.parametrize(
    ("command", "report"),
    [
        ("cluster.exec", ExecReport("true", (), ExitCode.OK)),
        ("cluster.logs", LogsReport(("corosync",), "-1h", (), (), ExitCode.OK, cluster="lab", taken_at="then")),
        ("emergency", EmergencyReport()),
        ("run.pause", RunNoteReport("r", "it stops", (), ())),
        ("run.show", ShownRun("r", "lab", "p", RunState.DONE, "me", "then", ())),
        ("plan", PlanReport("lab", "p", (), (), (), (), "")),
    ],
)
def test_json_output_fills_in_cluster_time_and_findings_when_the_report_lacks_them(
    command: str, report: object
) -> None:
    out = io.StringIO()
    present(report, as_json=True, out=out, cluster="lab", taken_at="then")

    document = json.loads(out.getvalue())
    assert (document["cluster"], document["taken_at"], document["findings"]) == ("lab", "then", [])
    schema = json.loads((DOCS / "schemas" / f"{command}.json").read_text())
    jsonschema.Draft202012Validator(schema).validate(document)


@pytest.mark.parametrize(
    ("command", "build"),
    [("cluster.status", status_report), ("cluster.nodes", nodes_report), ("cluster.links", links_report)],
)
@pytest.mark.parametrize("dead", [(), ("pve02",), ("pve01", "pve02", "pve03")])
def test_status_nodes_and_links_json_match_their_schemas_with_any_number_of_dead_nodes(
    command: str, build: object, dead: tuple[str, ...]
) -> None:
    world = World(3)
    world.vm(100, "pve01", status="running")
    for name in dead:
        world.kill(name)
    out = io.StringIO()
    present(build(world.facts()), as_json=True, out=out)  # type: ignore[operator]

    schema = json.loads((DOCS / "schemas" / f"{command}.json").read_text())
    jsonschema.Draft202012Validator(schema).validate(json.loads(out.getvalue()))
