"""Tests for cluster.certs: the days left for each certificate, the served certificate, and the join fingerprint."""

from __future__ import annotations

import io

from pvefleet.core.errors import ExitCode
from pvefleet.features.certificates.checks import certificates_report
from pvefleet.features.certificates.report import CertificatesReport
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from tests.support.certificates import CA_CERTIFICATE, CUSTOM_CERTIFICATE, NODE_CERTIFICATE, openssl_output
from tests.support.in_memory.world import World
from tests.support.report_output import present


def make_report(world: World) -> CertificatesReport:
    return certificates_report(world.facts(CERTIFICATES))


def custom_on_pve02(*, served: bool) -> World:
    """Return a cluster model in which pve02 has a custom certificate from another CA that expires soon."""
    world = World(3)
    own = {"mark": "CD", "issuer": "CN=R3,O=Let's Encrypt", "name": "pve02.example.com"}
    files = (
        openssl_output(CUSTOM_CERTIFICATE, ends="Dec  5 00:00:00 2026 GMT", **own)
        + openssl_output(NODE_CERTIFICATE)
        + openssl_output(CA_CERTIFICATE, mark="CA")
    )
    world["pve02"].overrides["certificates"] = (0, files, "")
    if served:
        world["pve02"].overrides["certificate-served"] = (0, openssl_output("", **own), "")
    return world


def test_cluster_certs_shows_a_custom_certificate_as_served_instead_of_the_node_certificate() -> None:
    found = make_report(custom_on_pve02(served=True))

    rows = [(row.path, row.served, row.days_left) for row in found.certificates if row.node == "pve02"]
    assert rows == [(CUSTOM_CERTIFICATE, True, 16), (NODE_CERTIFICATE, False, 733)]
    assert [(row.node, row.fingerprint[:5]) for row in found.api] == [
        ("pve01", "AB:AB"),
        ("pve02", "CD:CD"),
        ("pve03", "AB:AB"),
    ]
    assert [(finding.code, finding.subject) for finding in found.findings] == [("CRT-W-0001", "pve02")]


def test_cluster_certs_reports_a_custom_certificate_that_pveproxy_has_not_reloaded() -> None:
    codes = {finding.code for finding in make_report(custom_on_pve02(served=False)).findings}

    assert codes == {"CRT-W-0001", "CRT-W-0005"}


def test_cluster_certs_shows_the_served_fingerprint_but_no_files_when_pmxcfs_hangs() -> None:
    world = World(3)
    world["pve02"].pmxcfs = "hung"

    found = make_report(world)

    assert {row.node for row in found.certificates} == {"pve01", "pve03"}
    assert all(row.fingerprint for row in found.api)
    assert [finding.code for finding in found.findings] == ["PMX-E-0002"]


def test_cluster_certs_exits_with_no_node_read_when_no_node_is_reachable() -> None:
    world = World(1)
    world.kill("pve01")

    assert make_report(world).exit_code is ExitCode.NO_NODE_READ


def test_cluster_certs_does_not_truncate_a_fingerprint_at_80_columns() -> None:
    out = io.StringIO()
    present(make_report(World(3)), as_json=False, out=out, width=80)

    assert f"pve02  {':'.join(['AB'] * 32)}\n" in out.getvalue()
    assert "pve02  pve-ssl.pem  yes           733  pve02.lab.test  cluster CA\n" in out.getvalue()
