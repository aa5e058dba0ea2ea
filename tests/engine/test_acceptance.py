"""Tests which findings block a change, and how ``--accept`` lifts them."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding, Severity
from pvefleet.engine.acceptance import Accept, assess_risks, require_valid_accepts

RISK = Finding("RST-W-0001", Severity.WARNING, "pve02", "armed", acceptable=True)
OTHER = Finding("RST-W-0001", Severity.WARNING, "pve03", "armed", acceptable=True)
FATAL = Finding("EVD-E-0001", Severity.CRITICAL, "pve02", "alive")
PLAIN_WARNING = Finding("VER-W-0001", Severity.WARNING, "lab", "versions differ")


def test_critical_findings_and_acceptable_risks_block_but_plain_warnings_do_not() -> None:
    assessment = assess_risks([RISK, FATAL, PLAIN_WARNING], [])

    assert assessment.blocking == (RISK, FATAL)


def test_accepting_a_risk_for_one_subject_leaves_other_subjects_blocking() -> None:
    assessment = assess_risks([RISK, OTHER], [Accept("RST-W-0001", "pve02", "why not")])

    assert [(risk.subject, risk.reason) for risk in assessment.accepted] == [("pve02", "why not")]
    assert assessment.blocking == (OTHER,)


def test_an_accept_without_a_subject_covers_all_subjects_of_its_code() -> None:
    assert assess_risks([RISK, OTHER], [Accept("RST-W-0001", "", "why not")]).blocking == ()


def test_loss_of_unreplicated_data_must_be_accepted_for_each_guest() -> None:
    """Consent for one guest is not consent for all guests."""
    findings = [Finding("FOV-W-0020", Severity.WARNING, vmid, "has writes", acceptable=True) for vmid in ("100", "101")]

    without_subject = assess_risks(findings, [Accept("FOV-W-0020", "", "nobody needs them")])
    assert (without_subject.accepted, without_subject.blocking) == ((), tuple(findings))

    assert assess_risks(findings, [Accept("FOV-W-0020", "100", "nobody needs them")]).blocking == (findings[1],)


def test_an_unacceptable_finding_still_blocks_when_the_operator_accepts_it() -> None:
    accept = Accept("EVD-E-0001", "", "I am sure")
    assessment = assess_risks([FATAL], [accept])

    assert assessment.forbidden == (accept,)
    assert assessment.blocking == (FATAL,)


def test_an_accept_that_matches_no_risk_is_reported_as_unmatched() -> None:
    accepts = [Accept("RST-W-0001", "pve09", "why not"), Accept("VER-W-0001", "lab", "old")]

    assert assess_risks([RISK, PLAIN_WARNING], accepts).unmatched == tuple(accepts)


def test_an_accept_can_name_a_guest_with_its_type_prefix() -> None:
    guest = Finding("FOV-W-0020", Severity.WARNING, "100", "has unreplicated data", acceptable=True)

    assert assess_risks([guest], [Accept("FOV-W-0020", "vm:100", "not needed")]).blocking == ()


def test_accept_with_a_wrong_subject_lists_the_subjects_of_its_code() -> None:
    with pytest.raises(UsageError) as caught:
        require_valid_accepts(assess_risks([RISK, OTHER], [Accept("RST-W-0001", "pve09", "planned")]))

    assert caught.value.hint == "the subjects of RST-W-0001 are: pve02, pve03"


def test_a_code_marked_as_always_blocking_blocks_even_as_a_plain_warning() -> None:
    assert assess_risks([PLAIN_WARNING], [], always={"VER-W-0001"}).blocking == (PLAIN_WARNING,)
