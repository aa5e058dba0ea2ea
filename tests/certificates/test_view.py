"""``cluster.certs`` as text: whose each certificate is, on the narrowest terminal too."""

from __future__ import annotations

import io

import pytest

from pvefleet.certificates.checks import certificates_report
from pvefleet.facts.certificates import CERTIFICATES
from tests.support.certificates import CUSTOM, NODE, shown
from tests.support.presented import present
from tests.support.world import World


def table(width: int) -> list[str]:
    """The second node has a certificate of another authority as well."""
    world = World(2)
    own = shown(NODE, name="pve02.lab.test").replace("DNS:localhost", "DNS:localhost, DNS:pve02, IP Address:10.77.0.2")
    custom = shown(CUSTOM, mark="CD", name="cluster.example.com", issuer="C=US,O=Let's Encrypt,CN=R11")
    world["pve02"].overrides["certificates"] = (0, own + custom, "")
    out = io.StringIO()
    present(certificates_report(world.facts(CERTIFICATES)), as_json=False, out=out, width=width)
    lines = out.getvalue().splitlines()
    start = next(at for at, line in enumerate(lines) if line.startswith("NODE"))
    return lines[start : start + 4]


def test_eighty_columns_have_subject_and_issuer() -> None:
    assert table(80) == [
        "NODE   FILE              SERVED  DAYS LEFT  SUBJECT              ISSUER",
        "pve01  pve-ssl.pem       yes           733  pve01.lab.test       cluster CA",
        "pve02  pve-ssl.pem       yes           733  pve02.lab.test       cluster CA",
        "pve02  pveproxy-ssl.pem  no            733  cluster.example.com  R11",
    ]


def test_a_wider_terminal_has_the_other_names_as_well() -> None:
    heading, _, own, _ = table(120)
    assert heading.endswith("ISSUER      ALT NAMES")
    assert own.endswith("cluster CA  pve02 10.77.0.2")


@pytest.mark.parametrize("width", [40, 60, 80, 100])
def test_no_line_is_wider_than_the_terminal(width: int) -> None:
    assert max(map(len, table(width))) <= width
