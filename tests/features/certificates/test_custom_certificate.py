"""Tests for cluster.cert-set and cluster.cert-delete on an in-memory cluster.

The private key is verified, the certificate is served, and the key is stored only in its proper file.
"""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.engine.run_context import RunContext
from pvefleet.features.certificates.custom_certificate import DeleteCertificate, SetCertificate
from tests.support.certificate_stage import make_certificate_stage
from tests.support.certificates import CUSTOM_CERTIFICATE, NODE_CERTIFICATE
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.certificates import fingerprint
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.tls import write_self_signed

RUN = "20261121-032104-0001"
DELETE_ON_PVE02 = DeleteCertificate("pve02")


@pytest.fixture
def pem(tmp_path: Path) -> str:
    """Return a private key and its certificate in PEM format."""
    return write_self_signed(tmp_path / "both.pem").read_text()


def set_on_pve02(pem: str) -> SetCertificate:
    chain = pem[pem.index("-----BEGIN CERTIFICATE") :]
    return SetCertificate(node="pve02", chain=chain, fingerprint=fingerprint(pem), about="BMC", key="own.key")


def run(process: Process, procedure: Any, key: str = "") -> RunReport:
    site = with_key(process, key)
    plan = planning.plan(procedure, facts_for(procedure, site), ())
    assert plan.report.refusals == ()
    return runs.start(plan, site, RUN)


def with_key(process: Process, key: str) -> RunContext:
    return replace(process.run_context(), read_secret=lambda _name: key.encode())


def files_containing(stage: Stage, text: str) -> list[str]:
    """Return every file on the nodes and on the workstation that contains *text*."""
    stage.shell.etc_pve.show("pve01")
    files = (path for path in stage.root.rglob("*") if path.is_file())
    return sorted(str(path.relative_to(stage.root)) for path in files if text.encode() in path.read_bytes())


@pytest.mark.slow
def test_cert_set_serves_the_certificate_and_stores_its_key_in_only_one_file(tmp_path: Path, pem: str) -> None:
    stage = make_certificate_stage(tmp_path / "stage")

    report = run(stage.process("one"), set_on_pve02(pem), pem)

    assert report.state is RunState.DONE, report.steps
    assert stage.world["pve02"].served_certificate == fingerprint(pem)
    assert files_containing(stage, pem.splitlines()[1]) == ["pve/nodes/pve02/pveproxy-ssl.key"]


@pytest.mark.slow
def test_cert_set_refuses_a_key_that_does_not_match_the_certificate(tmp_path: Path, pem: str) -> None:
    stage = make_certificate_stage(tmp_path / "stage")
    other = write_self_signed(tmp_path / "other.pem").read_text()

    report = run(stage.process("one"), set_on_pve02(pem), other)

    assert report.state is RunState.REFUSED
    assert "the private key does not match the certificate" in report.steps[0].why
    assert stage.world["pve02"].served_certificate == stage.world.fingerprint_of("pve02", NODE_CERTIFICATE)
    assert files_containing(stage, other.splitlines()[1]) == []


@pytest.mark.slow
def test_cert_set_refuses_a_key_that_is_protected_by_a_passphrase(tmp_path: Path, pem: str) -> None:
    stage = make_certificate_stage(tmp_path / "stage")
    key = serialization.load_pem_private_key(pem.encode(), password=None)
    kind, locked = serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(b"hunter2")

    report = run(
        stage.process("one"), set_on_pve02(pem), key.private_bytes(serialization.Encoding.PEM, kind, locked).decode()
    )

    assert report.state is RunState.REFUSED
    assert "or is protected by a passphrase" in report.steps[0].why
    assert stage.world["pve02"].served_certificate == stage.world.fingerprint_of("pve02", NODE_CERTIFICATE)


@pytest.mark.slow
def test_undoing_cert_set_serves_the_node_certificate_again(tmp_path: Path, pem: str) -> None:
    stage = make_certificate_stage(tmp_path / "stage")
    stage.world["pve02"].ignores_reload = True
    assert run(stage.process("one"), set_on_pve02(pem), pem).state is RunState.STUCK
    stage.world["pve02"].ignores_reload = False

    report = resume_open_run(stage.process("two"), SetCertificate, runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    assert stage.world["pve02"].served_certificate == stage.world.fingerprint_of("pve02", NODE_CERTIFICATE)


@pytest.mark.slow
def test_undoing_cert_delete_restores_the_custom_certificate_from_the_backup_on_the_node(
    tmp_path: Path, pem: str
) -> None:
    stage = make_certificate_stage(tmp_path / "stage")
    run(stage.process("one"), set_on_pve02(pem), pem)
    backup = stage.root / f"nodes/pve02/pvefleet/backups/{RUN}/etc/pve/nodes/{os.uname().nodename}"
    backup.mkdir(parents=True)
    for kind in ("pem", "key"):
        (backup / f"pveproxy-ssl.{kind}").write_text(stage.world.shared.files[f"nodes/pve02/pveproxy-ssl.{kind}"])
    stage.world["pve02"].ignores_reload = True
    site = stage.process("two").run_context()
    plan = planning.plan(DELETE_ON_PVE02, facts_for(DELETE_ON_PVE02, site), ())
    assert runs.start(plan, site, "20261121-032204-0002").state is RunState.STUCK
    stage.world["pve02"].ignores_reload = False

    report = resume_open_run(stage.process("three"), DeleteCertificate, runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    assert (
        stage.world.fingerprint_of("pve02", CUSTOM_CERTIFICATE)
        == stage.world["pve02"].served_certificate
        == fingerprint(pem)
    )


def test_cert_delete_has_nothing_to_do_on_a_node_without_a_custom_certificate(tmp_path: Path) -> None:
    site = make_certificate_stage(tmp_path / "stage").process("one").run_context()

    report = planning.plan(DELETE_ON_PVE02, facts_for(DELETE_ON_PVE02, site), ()).report
    assert (report.steps, report.refusals, report.exit_code) == ((), (), 0)
    assert report.idle == "pve02 has no custom certificate"
