"""Tests for ``fab emergency``, which lists commands, and ``fab explain``, which shows the finding catalogue."""

from __future__ import annotations

import io

import pytest

from pvefleet.cli.help.emergency_and_explain import EmergencyReport, explain_code
from pvefleet.core.errors import UsageError
from pvefleet.core.findings.quorum import QDEVICE_NOT_CONNECTED, QDEVICE_NOT_RUNNING, QDEVICE_WITHOUT_VOTE
from tests.support.command_line_parser import parse_command_line
from tests.support.report_output import present


def explain_output(code: str) -> str:
    out = io.StringIO()
    present(explain_code(code), as_json=False, out=out, width=80)
    return out.getvalue()


def test_emergency_commands_fit_80_columns_and_are_accepted_by_the_parser() -> None:
    out = io.StringIO()
    present(EmergencyReport(), as_json=False, out=out, width=80)

    assert max(map(len, out.getvalue().splitlines())) <= 80
    for entry in EmergencyReport().commands:
        parse_command_line(entry.command.split()[1:])


def test_explain_shows_the_name_severity_and_fix_of_a_finding_code() -> None:
    lines = explain_output("qdv-w-0002").splitlines()

    assert lines[0] == f"QDV-W-0002  {QDEVICE_NOT_RUNNING.name}"
    assert lines[1] == "warning, can be accepted with --accept QDV-W-0002:SUBJECT=REASON"
    assert lines[-2].startswith("fix: ")
    assert [lines[-1].strip()] == [step.command for step in QDEVICE_NOT_RUNNING.generic_fix]


def test_explain_with_a_code_prefix_lists_all_matching_findings() -> None:
    kinds = [QDEVICE_NOT_CONNECTED, QDEVICE_NOT_RUNNING, QDEVICE_WITHOUT_VOTE]

    assert explain_output("QDV").splitlines() == ["CODE        FINDING", *(f"{kind}  {kind.name}" for kind in kinds)]


@pytest.mark.parametrize(("code", "hint"), [("NOD-W-9", "did you mean NOD-W-0009?"), ("", "fab explain QUO")])
def test_explain_with_an_unknown_or_empty_code_raises_a_usage_error_with_a_hint(code: str, hint: str) -> None:
    with pytest.raises(UsageError) as caught:
        explain_code(code)
    assert caught.value.hint.endswith(hint)
