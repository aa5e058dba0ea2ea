"""Tests for the text output of ``cluster.certs``, which shows subject and issuer and fits narrow terminals."""

from __future__ import annotations

import io

import pytest

from pvefleet.features.certificates.checks import certificates_report
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from tests.support.certificates import CUSTOM_CERTIFICATE, NODE_CERTIFICATE, openssl_output
from tests.support.in_memory.world import World
from tests.support.report_output import present


def table(width: int) -> list[str]:
    """Return the certificate table of a cluster whose second node also has a custom certificate from another CA."""
    world = World(2)
    own = openssl_output(NODE_CERTIFICATE, name="pve02.lab.test").replace(
        "DNS:localhost", "DNS:localhost, DNS:pve02, IP Address:10.77.0.2"
    )
    custom = openssl_output(
        CUSTOM_CERTIFICATE, mark="CD", name="cluster.example.com", issuer="C=US,O=Let's Encrypt,CN=R11"
    )
    world["pve02"].overrides["certificates"] = (0, own + custom, "")
    out = io.StringIO()
    present(certificates_report(world.facts(CERTIFICATES)), as_json=False, out=out, width=width)
    lines = out.getvalue().splitlines()
    start = next(index for index, line in enumerate(lines) if line.startswith("NODE"))
    return lines[start : start + 4]


def test_cluster_certs_shows_subject_and_issuer_at_80_columns() -> None:
    assert table(80) == [
        "NODE   FILE              SERVED  DAYS LEFT  SUBJECT              ISSUER",
        "pve01  pve-ssl.pem       yes           733  pve01.lab.test       cluster CA",
        "pve02  pve-ssl.pem       yes           733  pve02.lab.test       cluster CA",
        "pve02  pveproxy-ssl.pem  no            733  cluster.example.com  R11",
    ]


def test_cluster_certs_also_shows_the_alternative_names_at_120_columns() -> None:
    heading, _, own, _ = table(120)
    assert heading.endswith("ISSUER      ALT NAMES")
    assert own.endswith("cluster CA  pve02 10.77.0.2")


@pytest.mark.parametrize("width", [40, 60, 80, 100])
def test_the_cluster_certs_table_is_never_wider_than_the_terminal(width: int) -> None:
    assert max(map(len, table(width))) <= width
