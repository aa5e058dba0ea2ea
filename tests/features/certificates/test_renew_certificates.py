"""Tests for cluster.renew-certs on an in-memory cluster.

Nodes are renewed one at a time and verified by the certificate that they serve. A new CA signs for all nodes.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.certificates.checks import proxy_serves_certificate
from pvefleet.features.certificates.renew_certificates import RenewCertificates
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from pvefleet.model.verdict import evaluate
from tests.support.certificate_stage import make_certificate_stage
from tests.support.certificates import CA_CERTIFICATE, CUSTOM_CERTIFICATE, NODE_CERTIFICATE, openssl_output
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.programs.certificates import reload_proxy
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.certificates import file_of
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
ALL = RenewCertificates()
NODES = ("pve01", "pve02", "pve03")


def planned(process: Process, procedure: RenewCertificates) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def start(process: Process, procedure: RenewCertificates = ALL) -> RunReport:
    return runs.start(planned(process, procedure), process.run_context(), RUN)


def fingerprints(stage: Stage) -> dict[str, str]:
    return {name: stage.world.fingerprint_of(name, NODE_CERTIFICATE) for name in NODES}


@pytest.mark.slow
def test_renew_certs_gives_every_node_a_new_served_certificate_and_keeps_the_ca(tmp_path: Path) -> None:
    stage = make_certificate_stage(tmp_path / "stage")
    before, authority = fingerprints(stage), stage.world.fingerprint_of("pve01", CA_CERTIFICATE)

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert all(fingerprints(stage)[name] != before[name] for name in NODES)
    assert {name: stage.world[name].served_certificate for name in NODES} == fingerprints(stage)
    assert stage.world.fingerprint_of("pve01", CA_CERTIFICATE) == authority


@pytest.mark.slow
def test_renew_certs_stops_at_a_node_whose_pveproxy_still_serves_the_old_certificate(tmp_path: Path) -> None:
    stage = make_certificate_stage(tmp_path / "stage", ignores_reload=("pve02",))
    before = fingerprints(stage)

    report = start(stage.process("one"))

    assert report.state is RunState.STUCK
    assert [(step.phase, "still serves a different certificate" in step.why) for step in report.steps][1] == (
        "stuck",
        True,
    )
    assert fingerprints(stage)["pve03"] == before["pve03"]


def test_renew_certs_keeps_a_custom_certificate_in_place_and_served(tmp_path: Path) -> None:
    stage = make_certificate_stage(tmp_path / "stage")
    stage.world.shared.files[file_of("pve02", CUSTOM_CERTIFICATE)] = "FE"
    reload_proxy(stage.world, "pve02")

    assert start(stage.process("one"), RenewCertificates(("pve02",))).state is RunState.DONE
    assert (stage.world.fingerprint_of("pve02", CUSTOM_CERTIFICATE), stage.world["pve02"].served_certificate) == (
        "FE",
        "FE",
    )


@pytest.mark.slow
def test_renew_certs_with_a_new_ca_signs_the_certificates_of_all_nodes_with_that_ca(tmp_path: Path) -> None:
    stage = make_certificate_stage(tmp_path / "stage")
    old = stage.world.fingerprint_of("pve01", CA_CERTIFICATE)

    report = start(stage.process("one"), RenewCertificates(authority=True))

    assert report.state is RunState.DONE, report.steps
    new = stage.world.fingerprint_of("pve01", CA_CERTIFICATE)
    assert new != old
    assert {stage.world.shared.files[file_of(name, NODE_CERTIFICATE)].split()[1] for name in NODES} == {new}


@pytest.mark.parametrize(
    ("overrides", "why"),
    [
        (
            {
                "certificates": (
                    0,
                    openssl_output(NODE_CERTIFICATE) + openssl_output(CA_CERTIFICATE, ends="Nov 30 00:00:00 2026 GMT"),
                    "",
                )
            },
            "cannot sign certificates",
        ),
        ({"pmxcfs": (0, "lr-xr-xr-x\n", "")}, "read-only"),
        ({"certificates": (1, "", "unable to load certificate")}, "could not be read"),
    ],
)
def test_renew_certs_is_refused_for_an_expiring_ca_read_only_pmxcfs_or_unreadable_certificates(
    tmp_path: Path, overrides: dict[str, object], why: str
) -> None:
    stage = make_certificate_stage(tmp_path / "stage")
    stage.world["pve01"].overrides |= overrides  # type: ignore[arg-type]

    refusals = planned(stage.process("one"), ALL).report.refusals

    assert [why in refusal for refusal in refusals] == [True]


@pytest.mark.sweep
@pytest.mark.parametrize("authority", [False, True])
def test_renew_certs_can_be_resumed_from_every_kill_point(tmp_path: Path, authority: bool) -> None:
    procedure = RenewCertificates(authority=authority)
    points = KillPoints(make_certificate_stage(tmp_path / "calm"))
    start(points.process, procedure)

    for kill_point in points.each(5):
        stage = make_certificate_stage(tmp_path / f"killed-{kill_point}")
        before = fingerprints(stage)
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=kill_point), procedure)
        report = resume_open_run(stage.process("two"), RenewCertificates)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert all(fingerprints(stage)[name] != before[name] for name in NODES), kill_point
            assert {name: stage.world[name].served_certificate for name in NODES} == fingerprints(stage), kill_point


@pytest.mark.parametrize(
    ("source", "answer", "why"),
    [
        ("certificate-served", (1, "", "127.0.0.1:8006 shows no certificate"), "does not serve a certificate"),
        ("certificate-served", (124, "", ""), "openssl s_client on pve02 could not be read: timed out"),
        ("certificate-served", (0, "garbage\n", ""), "openssl s_client on pve02 could not be read"),
        ("certificates", (1, "", "unable to load certificate"), "openssl x509 on pve02 could not be read"),
        ("certificates", (0, f"missing={NODE_CERTIFICATE}\n", ""), f"{NODE_CERTIFICATE} on pve02 is missing"),
    ],
    ids=["none served", "timeout", "unparsable", "files unread", "file missing"],
)
def test_pveproxy_is_said_to_serve_no_certificate_only_if_that_was_observed(
    tmp_path: Path, source: str, answer: tuple[int, str, str], why: str
) -> None:
    world = make_certificate_stage(tmp_path / "stage").world
    world["pve02"].overrides[source] = answer

    verdict = evaluate(partial(proxy_serves_certificate, node="pve02"), world.facts(CERTIFICATES))

    assert not verdict.met
    assert why in verdict.why
