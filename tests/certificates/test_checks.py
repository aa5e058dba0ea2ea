"""cluster.certs: every certificate with its days, which one is served, and the fingerprint for a join."""

from __future__ import annotations

import io

from pvefleet.certificates.checks import certificates_report
from pvefleet.certificates.report import CertificatesReport
from pvefleet.core.errors import ExitCode
from pvefleet.facts.certificates import CERTIFICATES
from tests.support.certificates import AUTHORITY, CUSTOM, NODE, shown
from tests.support.presented import present
from tests.support.world import World


def report(world: World) -> CertificatesReport:
    return certificates_report(world.facts(CERTIFICATES))


def custom_on_pve02(*, served: bool) -> World:
    """pve02 has a certificate of another authority, which ends soon."""
    world = World(3)
    own = {"mark": "CD", "issuer": "CN=R3,O=Let's Encrypt", "name": "pve02.example.com"}
    files = shown(CUSTOM, ends="Dec  5 00:00:00 2026 GMT", **own) + shown(NODE) + shown(AUTHORITY, mark="CA")
    world["pve02"].overrides["certificates"] = (0, files, "")
    if served:
        world["pve02"].overrides["certificate-served"] = (0, shown("", **own), "")
    return world


def test_a_custom_certificate_is_served_in_place_of_the_nodes_own() -> None:
    found = report(custom_on_pve02(served=True))

    rows = [(row.path, row.served, row.days_left) for row in found.certificates if row.node == "pve02"]
    assert rows == [(CUSTOM, True, 16), (NODE, False, 733)]
    assert [(row.node, row.fingerprint[:5]) for row in found.api] == [
        ("pve01", "AB:AB"),
        ("pve02", "CD:CD"),
        ("pve03", "AB:AB"),
    ]
    assert [(one.code, one.subject) for one in found.findings] == [("CRT-W-0001", "pve02")]


def test_one_that_was_not_reloaded_is_found() -> None:
    codes = {one.code for one in report(custom_on_pve02(served=False)).findings}

    assert codes == {"CRT-W-0001", "CRT-W-0005"}


def test_a_hung_pmxcfs_hides_the_files_and_not_what_is_served() -> None:
    world = World(3)
    world["pve02"].pmxcfs = "hung"

    found = report(world)

    assert {row.node for row in found.certificates} == {"pve01", "pve03"}
    assert all(row.fingerprint for row in found.api)
    assert [one.code for one in found.findings] == ["PMX-E-0002"]


def test_no_node_read_is_not_well() -> None:
    world = World(1)
    world.kill("pve01")

    assert report(world).exit_code is ExitCode.NO_NODE_READ


def test_a_fingerprint_is_never_cut() -> None:
    out = io.StringIO()
    present(report(World(3)), as_json=False, out=out, width=80)

    assert f"pve02  {':'.join(['AB'] * 32)}\n" in out.getvalue()
    assert "pve02  pve-ssl.pem  yes           733  pve02.lab.test  cluster CA\n" in out.getvalue()
