"""cluster.cert-set and cert-delete in memory: the key is proven, served, and nowhere but where it belongs."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization

from pvefleet.certificates.custom_certificate import DeleteCertificate, SetCertificate
from pvefleet.cluster.run import RunReport, RunState
from pvefleet.engine import planning, runs
from pvefleet.engine.run_context import RunContext
from tests.support.certificate_stage import CertificateStage, fingerprint, staged
from tests.support.certificates import CUSTOM, NODE
from tests.support.stage import Process
from tests.support.takeover import take_up
from tests.support.tls import write_self_signed

RUN = "20261121-032104-0001"
OWN = DeleteCertificate("pve02")


@pytest.fixture
def pem(tmp_path: Path) -> str:
    """A private key and its certificate."""
    return write_self_signed(tmp_path / "both.pem").read_text()


def meant(pem: str) -> SetCertificate:
    chain = pem[pem.index("-----BEGIN CERTIFICATE") :]
    return SetCertificate(node="pve02", chain=chain, fingerprint=fingerprint(pem), about="BMC", key="own.key")


def run(process: Process, procedure: Any, key: str = "") -> RunReport:
    site = with_key(process, key)
    plan = planning.plan(procedure, site.observe(procedure.reads), ())
    assert plan.report.refusals == ()
    return runs.start(plan, site, RUN)


def with_key(process: Process, key: str) -> RunContext:
    return replace(process.site(), read_secret=lambda _name: key.encode())


def kept(stage: CertificateStage, text: str) -> list[str]:
    """Every file of the nodes and of this machine that holds a text."""
    files = (path for path in stage.root.rglob("*") if path.is_file())
    return sorted(str(path.relative_to(stage.root)) for path in files if text.encode() in path.read_bytes())


def test_it_is_served_and_its_key_is_in_one_place(tmp_path: Path, pem: str) -> None:
    stage = staged(tmp_path / "stage")

    report = run(stage.process("one"), meant(pem), pem)

    assert report.state is RunState.DONE, report.steps
    assert stage.served["pve02"] == fingerprint(pem)
    assert kept(stage, pem.splitlines()[1]) == ["pve/nodes/pve02/pveproxy-ssl.key"]


def test_a_key_of_another_certificate_changes_nothing(tmp_path: Path, pem: str) -> None:
    stage = staged(tmp_path / "stage")
    other = write_self_signed(tmp_path / "other.pem").read_text()

    report = run(stage.process("one"), meant(pem), other)

    assert report.state is RunState.REFUSED
    assert "the private key does not match the certificate" in report.steps[0].why
    assert stage.served["pve02"] == stage.mark("pve02", NODE)
    assert kept(stage, other.splitlines()[1]) == []


def test_a_key_with_a_passphrase_changes_nothing(tmp_path: Path, pem: str) -> None:
    stage = staged(tmp_path / "stage")
    key = serialization.load_pem_private_key(pem.encode(), password=None)
    kind, locked = serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(b"hunter2")

    report = run(stage.process("one"), meant(pem), key.private_bytes(serialization.Encoding.PEM, kind, locked).decode())

    assert report.state is RunState.REFUSED
    assert "or is protected by a passphrase" in report.steps[0].why
    assert stage.served["pve02"] == stage.mark("pve02", NODE)


def test_undone_the_nodes_own_is_served_again(tmp_path: Path, pem: str) -> None:
    stage = staged(tmp_path / "stage")
    stage.deaf = ("pve02",)
    assert run(stage.process("one"), meant(pem), pem).state is RunState.STUCK
    stage.deaf = ()

    report = take_up(stage.process("two"), SetCertificate, runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    assert stage.served["pve02"] == stage.mark("pve02", NODE)


def test_one_that_was_deleted_comes_back_out_of_the_nodes_backup(tmp_path: Path, pem: str) -> None:
    stage = staged(tmp_path / "stage")
    run(stage.process("one"), meant(pem), pem)
    backup = stage.root / f"nodes/pve02/pvefleet/backups/{RUN}/etc/pve/nodes/{os.uname().nodename}"
    backup.mkdir(parents=True)
    for kind in ("pem", "key"):
        (backup / f"pveproxy-ssl.{kind}").write_text((stage.pve / f"nodes/pve02/pveproxy-ssl.{kind}").read_text())
    stage.deaf = ("pve02",)
    site = stage.process("two").site()
    plan = planning.plan(OWN, site.observe(OWN.reads), ())
    assert runs.start(plan, site, "20261121-032204-0002").state is RunState.STUCK
    stage.deaf = ()

    report = take_up(stage.process("three"), DeleteCertificate, runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    assert stage.mark("pve02", CUSTOM) == stage.served["pve02"] == fingerprint(pem)


def test_without_one_there_is_nothing_to_delete(tmp_path: Path) -> None:
    site = staged(tmp_path / "stage").process("one").site()

    report = planning.plan(OWN, site.observe(OWN.reads), ()).report
    assert (report.steps, report.refusals, report.exit_code) == ((), (), 0)
    assert report.idle == "pve02 has no custom certificate"
