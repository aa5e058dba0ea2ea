"""cluster.renew-certs in memory: one node after another, proven by what is served; a new authority signs for all."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.certificates.renew_certificates import RenewCertificates
from pvefleet.cluster.run import RunReport, RunState
from pvefleet.engine import planning, runs
from tests.support.certificate_stage import CertificateStage, staged
from tests.support.certificates import AUTHORITY, CUSTOM, NODE, shown
from tests.support.kill_points import KillPoints
from tests.support.stage import Killed, Process
from tests.support.takeover import take_up

RUN = "20261121-032104-0001"
ALL = RenewCertificates()
NODES = ("pve01", "pve02", "pve03")


def planned(process: Process, procedure: RenewCertificates) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), ())


def start(process: Process, procedure: RenewCertificates = ALL) -> RunReport:
    return runs.start(planned(process, procedure), process.site(), RUN)


def marks(stage: CertificateStage) -> dict[str, str]:
    return {name: stage.mark(name, NODE) for name in NODES}


def test_every_node_gets_one_and_serves_it(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    before, authority = marks(stage), stage.mark("pve01", AUTHORITY)

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert all(marks(stage)[name] != before[name] for name in NODES)
    assert stage.served == marks(stage)
    assert stage.mark("pve01", AUTHORITY) == authority


def test_a_pveproxy_that_goes_on_with_the_old_one_stops_the_rest(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", deaf=("pve02",))
    before = marks(stage)

    report = start(stage.process("one"))

    assert report.state is RunState.STUCK
    assert [(one.phase, "still serves a different certificate" in one.why) for one in report.steps][1] == (
        "stuck",
        True,
    )
    assert marks(stage)["pve03"] == before["pve03"]


def test_a_custom_certificate_stays_and_is_served(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    stage.file("pve02", CUSTOM).write_text("FE")
    stage.reload("pve02")
    stage.mirror()

    assert start(stage.process("one"), RenewCertificates(("pve02",))).state is RunState.DONE
    assert (stage.mark("pve02", CUSTOM), stage.served["pve02"]) == ("FE", "FE")


def test_a_new_authority_signs_for_everybody(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    old = stage.mark("pve01", AUTHORITY)

    report = start(stage.process("one"), RenewCertificates(authority=True))

    assert report.state is RunState.DONE, report.steps
    new = stage.mark("pve01", AUTHORITY)
    assert new != old
    assert {stage.file(name, NODE).read_text().split()[1] for name in NODES} == {new}


@pytest.mark.parametrize(
    ("spoil", "why"),
    [
        (
            {"certificates": (0, shown(NODE) + shown(AUTHORITY, ends="Nov 30 00:00:00 2026 GMT"), "")},
            "cannot sign certificates",
        ),
        ({"pmxcfs": (0, "lr-xr-xr-x\n", "")}, "read-only"),
        ({"certificates": (1, "", "unable to load certificate")}, "could not be read"),
    ],
)
def test_it_is_refused_where_it_could_not_end_well(tmp_path: Path, spoil: dict[str, object], why: str) -> None:
    stage = staged(tmp_path / "stage")
    stage.world["pve01"].overrides |= spoil  # type: ignore[arg-type]

    refusals = planned(stage.process("one"), ALL).report.refusals

    assert [why in one for one in refusals] == [True]


@pytest.mark.sweep
@pytest.mark.parametrize("authority", [False, True])
def test_killed_at_any_moment_and_resumed_it_ends_as_if_undisturbed(tmp_path: Path, authority: bool) -> None:
    procedure = RenewCertificates(authority=authority)
    points = KillPoints(staged(tmp_path / "calm"))
    start(points.process, procedure)

    for moment in points.each(5):
        stage = staged(tmp_path / f"killed-{moment}")
        before = marks(stage)
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=moment), procedure)
        report = take_up(stage.process("two"), RenewCertificates)
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            assert all(marks(stage)[name] != before[name] for name in NODES), moment
            assert stage.served == marks(stage), moment
