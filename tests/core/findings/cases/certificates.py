"""Cases for the findings about certificates and ACME."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.finding import Finding
from pvefleet.features.certificates.acme_checks import acme_report
from pvefleet.features.certificates.sources.acme import ACME
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from tests.core.findings.cases.case import Case, Fault
from tests.core.findings.cases.common import check_findings, pve02_answers, three_nodes
from tests.support.certificates import CA_CERTIFICATE, NODE_CERTIFICATE, openssl_output
from tests.support.in_memory.world import World


def acme_findings(world: World) -> Sequence[Finding]:
    return acme_report(world.facts(ACME, CERTIFICATES)).findings


def failed_acme_order(world: World) -> None:
    upid = "UPID:pve02:0000A1B2:0009FD5B:6B01211B:acmerenew::root@pam: 6B012127"
    pve02_answers("acme", "setting acme: domains=a.example.com\naccount default https://ca.example.com\n")(world)
    pve02_answers("acme-orders", f"{upid} validating challenge failed\n")(world)


def certificate(path: str, **fields: str) -> Fault:
    authority = "" if path == CA_CERTIFICATE else openssl_output(CA_CERTIFICATE, mark="CA")
    return pve02_answers("certificates", openssl_output(path, **fields) + authority)


CASES = (
    Case("CRT-W-0001", check_findings, three_nodes, certificate(NODE_CERTIFICATE, ends="Nov 29 00:00:00 2026 GMT")),
    Case("CRT-E-0002", check_findings, three_nodes, certificate(NODE_CERTIFICATE, ends="Nov 20 00:00:00 2026 GMT")),
    Case(
        "CRT-W-0003", check_findings, three_nodes, pve02_answers("certificates", "missing=/etc/pve/local/pve-ssl.pem\n")
    ),
    Case("CRT-W-0004", check_findings, three_nodes, certificate(CA_CERTIFICATE, ends="Jan  5 00:00:00 2027 GMT")),
    Case("CRT-W-0005", check_findings, three_nodes, certificate(NODE_CERTIFICATE, mark="CD")),
    Case("CRT-W-0006", check_findings, three_nodes, pve02_answers("certificate-signed", "no\n")),
    Case("CRT-W-0007", check_findings, three_nodes, pve02_answers("certificate-served", "")),
    Case(
        "CRT-W-0008", check_findings, three_nodes, pve02_answers("key-pairs", "node missing pve-ssl.pem pve-ssl.key\n")
    ),
    Case(
        "ACM-W-0002",
        acme_findings,
        three_nodes,
        pve02_answers("acme", "setting acme: account=gone,domains=a.example.com\n"),
    ),
    Case("ACM-W-0003", acme_findings, three_nodes, failed_acme_order),
)
