"""Tests that waivers accept the usual spellings of a guest, and that an unused waiver is reported with the reason."""

from __future__ import annotations

import io

import pytest

from pvefleet.core.subject import same_subject
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.pve.ha import HA
from pvefleet.features.status.check import check_report
from pvefleet.features.status.check_report import CheckReport, Waiver
from tests.support.in_memory.world import make_storage_world
from tests.support.report_output import present

BOUND = "HAV-W-0034"


def check(vmids: list[int], *subjects: str, code: str = BOUND, expires: str = "2027-06-30") -> CheckReport:
    """Check a cluster whose HA guests have unreplicated local disks, with one waiver for each subject."""
    world = make_storage_world(3)
    for vmid in vmids:
        world.vm(vmid, "pve01", f"scsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n", status="running")
        world.add(f"vm:{vmid}", "pve01")
    facts = world.facts(HA, GUESTS, GUEST_CONFIGS, REPLICATION)
    return check_report(facts, waivers=[Waiver(code, subject, "ops", "a reason", expires) for subject in subjects])


def printed(report: CheckReport) -> str:
    out = io.StringIO()
    present(report, out=out, width=80)
    return " ".join(out.getvalue().split())


@pytest.mark.parametrize("subject", ["100", "vm:100", "ct:100"])
@pytest.mark.parametrize("typed", ["100", "vm:100", "ct:100", "VM 100"])
def test_a_waiver_treats_all_spellings_of_a_guest_as_the_same_subject(typed: str, subject: str) -> None:
    assert same_subject(typed, subject)


@pytest.mark.parametrize(("typed", "subject"), [("vm:100", "1000"), ("vm:100", "100-0"), ("vm:pve01", "pve01")])
def test_a_waiver_subject_does_not_match_a_similar_vmid_job_or_node(typed: str, subject: str) -> None:
    assert not same_subject(typed, subject)


@pytest.mark.parametrize("subjects", [("lab",), ("",), ("vm:100", "101")])
def test_a_finding_about_several_guests_is_waived_as_a_whole_or_guest_by_guest(subjects: tuple[str, ...]) -> None:
    report = check([100, 101], *subjects)

    assert [waived.finding.code for waived in report.waived] == [BOUND]
    assert BOUND not in {finding.code for finding in report.findings}
    assert report.idle_waivers == ()


def test_a_waiver_for_one_guest_does_not_hide_another_guest_and_the_subjects_are_listed() -> None:
    report = check([100, 101], "vm:100")

    assert BOUND in {finding.code for finding in report.findings}
    assert f"Current subjects of {BOUND}: lab (or one waiver for each of 100, 101)." in printed(report)


def test_a_waiver_without_a_finding_of_its_code_is_reported_as_unneeded() -> None:
    assert "(owner ops) matches no finding. Remove the waiver." in printed(check([100], "", code="LNK-W-0003"))


def test_an_expired_waiver_is_reported_as_expired() -> None:
    report = check([100], "vm:100", expires="2026-11-20")

    assert BOUND in {finding.code for finding in report.findings}
    assert "(owner ops, subject vm:100) expired on 2026-11-20." in printed(report)
