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

from pvefleet.access.shell.report import ExecReport
from pvefleet.app.help.emergency_and_explain import EmergencyReport
from pvefleet.app.registry import VIEWS
from pvefleet.cluster.run import PlanReport, RunNoteReport, RunState, ShownRun
from pvefleet.core.errors import ExitCode
from pvefleet.diagnosis.logs.report import LogsReport
from pvefleet.findings.catalogue import CATALOGUE
from pvefleet.status.reports import links_report, nodes_report, status_report
from tests.support.presented import present
from tests.support.world import World

DOCS = Path(__file__).resolve().parents[2] / "docs"


def generate() -> ModuleType:
    spec = importlib.util.spec_from_file_location("docs_generate", DOCS / "generate.py")
    assert spec
    assert spec.loader
    module = importlib.util.module_from_spec(spec)
    sys.modules[spec.name] = module
    spec.loader.exec_module(module)
    return module


@pytest.mark.slow
def test_every_generated_file_is_up_to_date() -> None:
    # The program is called fab inside pytest, and pvefleet in a separate process.
    command = [sys.executable, "-m", "docs.generate", "--check"]
    done = subprocess.run(command, cwd=DOCS.parent, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines() == [], "run: .venv/bin/inv docs"


def test_codes_are_unique_and_well_formed() -> None:
    codes = list(CATALOGUE)
    assert len(set(codes)) == len(codes)
    for code in codes:
        area, letter, number = code.split("-")
        assert (len(area), letter in "EWI", len(number)) == (3, True, 4)
    numbers = [code.replace("-E-", "-").replace("-W-", "-").replace("-I-", "-") for code in codes]
    assert len(set(numbers)) == len(numbers), "a code that changes its severity would look like another one"


def test_every_report_has_a_schema_and_every_document_the_same_outer_keys() -> None:
    reports = generate().REPORTS
    # These reports have no JSON form.
    text = {"NagiosReport", "OverviewReport", "TaskHelpReport", "TaskListReport", "TextReport"}
    assert {report.__name__ for report in reports.values()} == set(VIEWS) - text
    for command in reports:
        schema = json.loads((DOCS / "schemas" / f"{command}.json").read_text())
        if schema["type"] == "object":
            outer = {"kind", "version", "cluster", "taken_at", "findings", "exit_code"}
            assert outer <= set(schema["required"]) <= set(schema["properties"]), command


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
def test_what_a_report_does_not_say_is_said_for_it(command: str, report: object) -> None:
    out = io.StringIO()
    present(report, as_json=True, out=out, cluster="lab", taken_at="then")

    said = json.loads(out.getvalue())
    assert (said["cluster"], said["taken_at"], said["findings"]) == ("lab", "then", [])
    schema = json.loads((DOCS / "schemas" / f"{command}.json").read_text())
    jsonschema.Draft202012Validator(schema).validate(said)


@pytest.mark.parametrize(
    ("command", "build"),
    [("cluster.status", status_report), ("cluster.nodes", nodes_report), ("cluster.links", links_report)],
)
@pytest.mark.parametrize("dead", [(), ("pve02",), ("pve01", "pve02", "pve03")])
def test_documents_fit_their_schema(command: str, build: object, dead: tuple[str, ...]) -> None:
    world = World(3)
    world["pve01"].vms = {100: "running"}
    for name in dead:
        world.kill(name)
    out = io.StringIO()
    present(build(world.facts()), as_json=True, out=out)  # type: ignore[operator]

    schema = json.loads((DOCS / "schemas" / f"{command}.json").read_text())
    jsonschema.Draft202012Validator(schema).validate(json.loads(out.getvalue()))
