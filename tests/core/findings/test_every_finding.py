"""Every finding of a report appears with its cause, and not without it. The cases are in tests/core/findings/cases.

Findings that only changes raise (refusals of procedures, of corosync.conf edits, of evidence) have their own tables.
test_advice_is_accepted.py plans the commands that the findings advise.
"""

from __future__ import annotations

import pytest

from pvefleet.core.findings.catalogue import CATALOGUE
from tests.core.findings.cases.case import Case
from tests.core.findings.cases.table import CASES
from tests.support.fixes import fix_problem
from tests.support.scenarios.change_finding_codes import CODES_RAISED_BY_CHANGES

AREAS = frozenset(
    """
    NOD QUO QDV COR LNK CFG CLU PMX CLK VER NAM SVC RUN CRT ACM PRE HAV REP GST SNP DRN CEP RBT SIT ARC OUT STO BKP
    DSK KRN TSK NET
    BOT HLD DAT
    """.split()  # noqa: SIM905 - a table
)
"""The areas whose findings appear in reports."""
OTHER_CODES = frozenset({"FOV-W-0040", "FOV-I-0041", "FOV-I-0042", "FOV-W-0043", "FOV-W-0044", "FOV-I-0045"})
"""The findings that only reports contain, although the rest of their area belongs to changes."""


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.code)
def test_finding_is_reported_after_its_fault_is_injected_and_not_before(case: Case) -> None:
    world = case.build()
    before = case.report(world)
    case.fault(world)
    after = [finding for finding in case.report(world) if finding.code == case.code]

    assert case.code not in {finding.code for finding in before}
    assert after
    for finding in after:
        assert finding.subject
        assert finding.message
        assert fix_problem(finding) == ""


def test_every_finding_code_that_reports_can_contain_has_exactly_one_test_case() -> None:
    reported = {kind for kind in CATALOGUE if kind.partition("-")[0] in AREAS or kind in OTHER_CODES}
    cases = [case.code for case in CASES]

    assert sorted(reported - set(cases) - CODES_RAISED_BY_CHANGES) == []
    assert sorted(set(cases) - reported) == []
    assert len(cases) == len(set(cases))
