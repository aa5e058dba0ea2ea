"""``fab emergency`` and ``fab explain``: what to type, and the catalogue of findings in a terminal."""

from __future__ import annotations

import io

import pytest

from pvefleet.app.help.emergency_and_explain import EmergencyReport, explain_code
from pvefleet.core.errors import UsageError
from pvefleet.findings.quorum import QDEVICE_NOT_CONNECTED, QDEVICE_NOT_RUNNING, QDEVICE_WITHOUT_VOTE
from tests.support.parsed import parse
from tests.support.presented import present


def text(code: str) -> str:
    out = io.StringIO()
    present(explain_code(code), as_json=False, out=out, width=80)
    return out.getvalue()


def test_the_tool_takes_what_it_shows_for_an_emergency() -> None:
    out = io.StringIO()
    present(EmergencyReport(), as_json=False, out=out, width=80)

    assert max(map(len, out.getvalue().splitlines())) <= 80
    for one in EmergencyReport().commands:
        parse(one.command.split()[1:])


def test_one_is_explained_with_what_to_do() -> None:
    lines = text("qdv-w-0002").splitlines()

    assert lines[0] == f"QDV-W-0002  {QDEVICE_NOT_RUNNING.name}"
    assert lines[1] == "warning, can be accepted with --accept QDV-W-0002:SUBJECT='REASON'"
    assert lines[-2].startswith("fix: ")
    assert [lines[-1].strip()] == [step.command for step in QDEVICE_NOT_RUNNING.generic_fix]


def test_the_beginning_of_a_code_lists_all_of_them() -> None:
    kinds = [QDEVICE_NOT_CONNECTED, QDEVICE_NOT_RUNNING, QDEVICE_WITHOUT_VOTE]

    assert text("QDV").splitlines() == ["CODE        FINDING", *(f"{kind}  {kind.name}" for kind in kinds)]


@pytest.mark.parametrize(("code", "hint"), [("NOD-W-9", "did you mean NOD-W-0009?"), ("", "fab explain QUO")])
def test_one_that_there_is_not_is_answered_with_the_nearest(code: str, hint: str) -> None:
    with pytest.raises(UsageError) as caught:
        explain_code(code)
    assert caught.value.hint.endswith(hint)
