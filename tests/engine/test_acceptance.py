"""Risks taken by name: what stands in the way, and what an accept does to that."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding, Severity
from pvefleet.engine.acceptance import Accept, assess_risks, require_valid_accepts

RISK = Finding("RST-W-0001", Severity.WARNING, "pve02", "armed", acceptable=True)
OTHER = Finding("RST-W-0001", Severity.WARNING, "pve03", "armed", acceptable=True)
FATAL = Finding("EVD-E-0001", Severity.CRITICAL, "pve02", "alive")
REMARK = Finding("VER-W-0001", Severity.WARNING, "lab", "versions differ")


def test_critical_findings_and_risks_stand_in_the_way_and_remarks_do_not() -> None:
    weighed = assess_risks([RISK, FATAL, REMARK], [])

    assert weighed.blocking == (RISK, FATAL)


def test_a_risk_is_taken_for_its_subject_alone() -> None:
    weighed = assess_risks([RISK, OTHER], [Accept("RST-W-0001", "pve02", "why not")])

    assert [(one.subject, one.reason) for one in weighed.accepted] == [("pve02", "why not")]
    assert weighed.blocking == (OTHER,)


def test_without_a_subject_every_subject_is_meant() -> None:
    assert assess_risks([RISK, OTHER], [Accept("RST-W-0001", "", "why not")]).blocking == ()


def test_writes_are_given_up_one_by_one() -> None:
    """Whoever agrees for one guest has not agreed for all."""
    lost = [Finding("FOV-W-0020", Severity.WARNING, one, "has writes", acceptable=True) for one in ("100", "101")]

    everybody = assess_risks(lost, [Accept("FOV-W-0020", "", "nobody needs them")])
    assert (everybody.accepted, everybody.blocking) == ((), tuple(lost))

    assert assess_risks(lost, [Accept("FOV-W-0020", "100", "nobody needs them")]).blocking == (lost[1],)


def test_what_can_never_be_accepted_stays() -> None:
    accept = Accept("EVD-E-0001", "", "I am sure")
    weighed = assess_risks([FATAL], [accept])

    assert weighed.forbidden == (accept,)
    assert weighed.blocking == (FATAL,)


def test_an_accept_of_something_that_is_not_there_is_an_error() -> None:
    accepts = [Accept("RST-W-0001", "pve09", "why not"), Accept("VER-W-0001", "lab", "old")]

    assert assess_risks([RISK, REMARK], accepts).unmatched == tuple(accepts)


def test_guest_can_be_named_with_its_type() -> None:
    guest = Finding("FOV-W-0020", Severity.WARNING, "100", "has unreplicated data", acceptable=True)

    assert assess_risks([guest], [Accept("FOV-W-0020", "vm:100", "not needed")]).blocking == ()


def test_accept_with_a_wrong_subject_lists_the_subjects_of_its_code() -> None:
    with pytest.raises(UsageError) as caught:
        require_valid_accepts(assess_risks([RISK, OTHER], [Accept("RST-W-0001", "pve09", "planned")]))

    assert caught.value.hint == "the subjects of RST-W-0001 are: pve02, pve03"


def test_a_code_can_stand_in_the_way_whatever_its_severity() -> None:
    assert assess_risks([REMARK], [], always={"VER-W-0001"}).blocking == (REMARK,)
