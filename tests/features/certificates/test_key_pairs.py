"""Tests that private keys are checked against their public keys, and that a renewal replaces the CA only on request."""

from __future__ import annotations

import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine import planning, runs
from pvefleet.features.certificates.renew_certificates import RenewCertificates
from pvefleet.features.certificates.sources import key_pairs
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from pvefleet.features.status.check import check_report
from tests.support.certificate_stage import make_certificate_stage
from tests.support.certificates import CA_CERTIFICATE, CUSTOM_CERTIFICATE, NODE_CERTIFICATE, openssl_output
from tests.support.in_memory.world import World
from tests.support.local_sources import run_sources
from tests.support.plans import facts_for
from tests.support.waiting import HANG_TIMEOUT_SECONDS

CA_KEY_MISSING = (0, f"ca missing {CA_CERTIFICATE} {key_pairs.CA_KEY}\n", "")
FILES = """
mkdir -p etc/pve/priv etc/pve/local etc/default etc/ssh root/.ssh
pair() { openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -out "$1" -keyout "$2"; }
pair etc/pve/pve-root-ca.pem etc/pve/priv/pve-root-ca.key
pair etc/pve/local/pve-ssl.pem etc/pve/local/pve-ssl.key
pair etc/pve/local/pveproxy-ssl.pem custom.key
echo "TLS_KEY_FILE=\\"$PWD/custom.key\\" # outside /etc/pve" >etc/default/pveproxy
openssl genpkey -algorithm ed25519 | tee etc/pve/priv/authkey.key | openssl pkey -pubout >etc/pve/authkey.pub
ssh-keygen -t ed25519 -N '' -C 'root at pve01' -f root/.ssh/id_rsa
ssh-keygen -t ed25519 -N '' -f etc/ssh/ssh_host_rsa_key
"""
DAMAGE = """
rm etc/pve/priv/pve-root-ca.key
mv custom.key etc/pve/local/pve-ssl.key
echo junk >etc/pve/priv/authkey.key
cp root/.ssh/id_rsa etc/ssh/ssh_host_rsa_key
ssh-keygen -p -P '' -N passphrase -a 1 -f root/.ssh/id_rsa
"""


def states_after(script: str, root: Path) -> list[str]:
    subprocess.run(["/bin/sh", "-ec", script], cwd=root, check=True, capture_output=True, timeout=HANG_TIMEOUT_SECONDS)
    shell = key_pairs.SOURCE.shell.replace("/root/", "/ROOT/").replace("/etc/", f"{root}/etc/")
    source = replace(key_pairs.SOURCE, shell=shell.replace("/ROOT/", f"{root}/root/"), seconds=HANG_TIMEOUT_SECONDS)
    reading = key_pairs.parse_key_pairs(run_sources(source))
    assert reading is not None
    return [pair.state for pair in reading.value or ()]


@pytest.mark.slow
def test_the_key_pair_script_detects_matching_missing_mismatched_and_unreadable_keys(tmp_path: Path) -> None:
    assert states_after(FILES, tmp_path) == ["matches"] * 6
    assert states_after(DAMAGE, tmp_path) == ["missing", "differs", "missing", "unreadable", "unreadable", "differs"]


def findings_of(world: World) -> tuple[Finding, ...]:
    return check_report(world.facts(CERTIFICATES)).findings


def test_a_missing_ca_key_is_one_finding_for_the_cluster() -> None:
    world = World(3)
    for node in world.nodes.values():
        node.overrides["key-pairs"] = CA_KEY_MISSING

    (finding,) = findings_of(world)

    assert (finding.code, finding.subject) == ("CRT-W-0008", "lab")
    assert finding.message == "private key /etc/pve/priv/pve-root-ca.key is missing"


@pytest.mark.parametrize("missing", [NODE_CERTIFICATE, CA_CERTIFICATE])
def test_no_fix_runs_updatecerts_while_the_ca_is_incomplete(missing: str) -> None:
    world = World(1)
    files = "".join(
        f"missing={path}\n" if path == missing else openssl_output(path) for path in (NODE_CERTIFICATE, CA_CERTIFICATE)
    )
    world["pve01"].overrides["certificates"] = (0, files, "")
    if missing == NODE_CERTIFICATE:
        world["pve01"].overrides["key-pairs"] = CA_KEY_MISSING

    commands = {finding.commands for finding in findings_of(world) if finding.code.startswith("CRT")}

    assert commands == {(f"{PROGRAM} cluster.renew-certs --authority",)}


def test_a_custom_certificate_without_its_key_is_not_fixed_by_a_reload() -> None:
    world = World(3)
    files = (
        openssl_output(CUSTOM_CERTIFICATE, mark="CC")
        + openssl_output(NODE_CERTIFICATE)
        + openssl_output(CA_CERTIFICATE, mark="CA")
    )
    world["pve02"].overrides |= {
        "certificates": (0, files, ""),
        "key-pairs": (0, f"custom missing {CUSTOM_CERTIFICATE} key\n", ""),
    }

    assert [(finding.code, finding.subject) for finding in findings_of(world)] == [("CRT-W-0008", "pve02")]


def test_a_renewal_without_the_ca_key_is_refused(tmp_path: Path) -> None:
    stage = make_certificate_stage(tmp_path / "stage")
    for node in stage.world.nodes.values():
        node.overrides["key-pairs"] = CA_KEY_MISSING
    site, before = stage.process("one").run_context(), stage.world.fingerprint_of("pve01", NODE_CERTIFICATE)
    procedure = RenewCertificates()

    with pytest.raises(Refused, match=r"pve-root-ca\.key is missing.*--authority"):
        runs.start(planning.plan(procedure, facts_for(procedure, site), ()), site, "20261121-032104-0001")

    assert stage.world.fingerprint_of("pve01", NODE_CERTIFICATE) == before
