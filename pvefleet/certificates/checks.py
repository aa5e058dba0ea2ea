"""Certificate checks: expiry, missing files, and whether pveproxy serves the expected certificate.

The report and its findings come first, followed by the gates that procedures use for one node.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from math import floor

from pvefleet.certificates.report import ApiRow, CertificateRow, CertificatesReport
from pvefleet.cluster import node_health
from pvefleet.cluster.membership import membership
from pvefleet.cluster.overload import is_starved
from pvefleet.cluster.own_findings import own_findings
from pvefleet.cluster.report_fields import common
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.core.program import PROGRAM
from pvefleet.facts.certificates import AUTHORITY, CUSTOM, NODE, Certificate, CertificateFacts
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.observation import ProblemKind
from pvefleet.findings.certificates import (
    AUTHORITY_ENDS_SOON,
    CERTIFICATE_ENDED,
    CERTIFICATE_ENDS_SOON,
    CERTIFICATE_MISSING,
    CERTIFICATE_OF_OTHER_AUTHORITY,
    NO_CERTIFICATE_SERVED,
    OTHER_CERTIFICATE_SERVED,
)

_DAY = 86400.0
NOW_DAYS = 7
_SOON_DAYS = 30
_RENEWED_DAYS = 13
"""Proxmox VE's daily job renews a node certificate that has less than 14 days left."""
_AUTHORITY_DAYS = 60
_SIGNING_DAYS = 14
"""Proxmox VE does not sign with a CA that has fewer days left than this."""
_AREAS = ("NOD", "PMX", "CLK", "OUT")
"""Code prefixes of the status findings that explain why a certificate was not read, or affect when it expires."""


def certificates_report(facts: ClusterFacts) -> CertificatesReport:
    """Return the report of all certificates that were read, with their findings."""
    rows = [_row(node, found, file) for node, found in _nodes(facts) for file in found.files.value or () if file.ends]
    status = [finding for finding in own_findings(facts, membership(facts)) if finding.code.startswith(_AREAS)]
    findings = [*status, *certificate_findings(facts)]
    return CertificatesReport(
        **common(facts, findings),
        authority=next((row for row in rows if row.path == AUTHORITY), None),
        certificates=tuple(row for row in rows if row.path != AUTHORITY),
        api=tuple(ApiRow(node.name, _fingerprint(node)) for node in facts.nodes),
    )


def certificate_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield the problems with the certificates in *facts*."""
    yield from _authority(facts)
    for node, certificates in _nodes(facts):
        for certificate in certificates.files.value or ():
            yield from _ends(node, certificate)
        yield from _proxy(node, certificates)
        if certificates.signed.value is False:
            message = f"{NODE} on {node.name} is not signed by the cluster CA"
            yield CERTIFICATE_OF_OTHER_AUTHORITY.finding(node.name, message)
        yield from node_health.unanswered(node, (certificates.files,))


def _nodes(facts: ClusterFacts) -> Iterator[tuple[NodeFacts, CertificateFacts]]:
    return ((node, node.certificates) for node in facts.responding_nodes if node.certificates)


def _fingerprint(node: NodeFacts) -> str:
    served = node.certificates.served.value if node.certificates else None
    return served.fingerprint if served else ""


def _row(node: NodeFacts, found: CertificateFacts, one: Certificate) -> CertificateRow:
    served, ends = found.served.value, one.ends or 0.0
    authority = one.path == AUTHORITY
    return CertificateRow(
        node="" if authority else node.name,
        path=one.path,
        served=None if authority or served is None else served.fingerprint == one.fingerprint,
        subject=one.subject,
        issuer=one.issuer,
        names=one.names,
        ends=datetime.fromtimestamp(ends, UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        days_left=floor(_days(node, ends)),
        fingerprint=one.fingerprint,
    )


def _days(node: NodeFacts, ends: float) -> float:
    """Return the days until *ends* by the node's own clock, which decides what the node considers valid."""
    return (ends - (node.machine.value.clock if node.machine.value else 0.0)) / _DAY


def _authority(facts: ClusterFacts) -> Iterator[Finding]:
    """Report the expiry of the CA once for the cluster. Shortly before it, :func:`_ends` reports it per node too."""
    authorities = [
        (node, authority)
        for node, found in _nodes(facts)
        if (authority := found.file(AUTHORITY)) and node.machine.value
    ]
    if authorities:
        days, subject = min((_days(node, authority.ends or 0.0), authority.subject) for node, authority in authorities)
        if days <= _AUTHORITY_DAYS:
            message = f"the cluster CA certificate {_when(days)}"
            yield AUTHORITY_ENDS_SOON.finding(facts.cluster or facts.here or "cluster", message, [subject])


def soon_days(path: str) -> int:
    """Return the number of days before expiry at which the certificate at *path* gets a warning."""
    return _RENEWED_DAYS if path == NODE else _SOON_DAYS


_RENEWALS = {
    AUTHORITY: AUTHORITY_ENDS_SOON.fix,
    CUSTOM: "Install a new custom certificate with cluster.cert-set. If the certificate came from ACME, order a new "
    "one instead: `pvefleet -H {subject} cluster.acme-order`",
}
"""The fix for an expiring certificate, by path. The node certificate uses the default fix of its finding."""


def _ends(node: NodeFacts, one: Certificate) -> Iterator[Finding]:
    if one.ends is None:
        yield CERTIFICATE_MISSING.finding(node.name, f"certificate {one.path} is missing on {node.name}")
    elif node.machine.value:
        days = _days(node, one.ends)
        if days <= NOW_DAYS or (days <= soon_days(one.path) and one.path != AUTHORITY):
            code = CERTIFICATE_ENDED if days <= NOW_DAYS else CERTIFICATE_ENDS_SOON
            message = f"certificate {one.path} on {node.name} {_when(days)}"
            yield code.finding(node.name, message, [one.subject], fix=_RENEWALS.get(one.path, ""))


def _proxy(node: NodeFacts, found: CertificateFacts) -> Iterator[Finding]:
    expected, served = found.meant, found.served.value
    if is_starved(node, found.served) or found.served.kind is ProblemKind.NOT_READ:
        yield from node_health.unanswered(node, (found.served,))
        return
    if expected is None:
        return
    if served is None:
        reason = found.served.problem.message if found.served.problem else ""
        timed_out = found.served.kind is ProblemKind.TIMED_OUT
        fault = "timed out when asked for its certificate" if timed_out else "does not serve a certificate"
        yield NO_CERTIFICATE_SERVED.finding(node.name, f"pveproxy on {node.name} {fault}", [reason])
    elif served.fingerprint != expected.fingerprint:
        both = {"served": served, "file": expected}
        message = f"pveproxy on {node.name} serves a different certificate than {expected.path}"
        evidence = [
            f"{label}: {certificate.fingerprint[:23]}…, {certificate.subject}" for label, certificate in both.items()
        ]
        yield OTHER_CERTIFICATE_SERVED.finding(node.name, message, evidence)


def _when(days: float) -> str:
    return f"expires in {count(floor(days), 'day')}" if days >= 0 else f"expired {count(floor(-days), 'day')} ago"


def fingerprint(facts: ClusterFacts, node: str, path: str) -> str | None:
    """Return the fingerprint of the certificate at *path* on *node*: "" if it is missing, None if it was not read."""
    certificates = _of(facts, node)
    if certificates is None or certificates.files.value is None:
        return None
    certificate = certificates.file(path)
    return certificate.fingerprint if certificate else ""


def may_sign(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that the cluster CA is valid for long enough to sign certificates."""
    certificates = _of(facts, node)
    authority = certificates.file(AUTHORITY) if certificates else None
    machine = next((node_facts.machine.value for node_facts in facts.nodes if node_facts.name == node), None)
    if authority is None or authority.ends is None or machine is None:
        return unmet(f"{AUTHORITY} could not be read on {node}")
    if authority.ends - machine.clock < _SIGNING_DAYS * _DAY:
        return unmet(
            f"the cluster CA cannot sign certificates with less than {_SIGNING_DAYS} days of validity left; "
            f"create a new CA: {PROGRAM} cluster.renew-certs --authority"
        )
    return MET


def another(facts: ClusterFacts, *, node: str, path: str, since: str) -> Verdict:
    """Check that the certificate at *path* on *node* exists and no longer has the fingerprint *since*."""
    current = fingerprint(facts, node, path)
    if not current:
        return unmet(f"{path} on {node} {'could not be read' if current is None else 'is missing'}")
    return unmet(f"{path} on {node} is still the old certificate") if current == since else MET


def holds(facts: ClusterFacts, *, node: str, wanted: str) -> Verdict:
    """Check that the custom certificate of *node* has the fingerprint *wanted*, or is absent if *wanted* is empty."""
    current = fingerprint(facts, node, CUSTOM)
    if current is None:
        return unmet(f"{CUSTOM} on {node} could not be read")
    if current == wanted:
        return MET
    problem = "is missing" if not current else "is not the expected certificate" if wanted else "still exists"
    return unmet(f"{CUSTOM} on {node} {problem}")


def signed(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that the node certificate of *node* is signed by the current cluster CA."""
    certificates = _of(facts, node)
    if certificates is None or certificates.signed.value is None:
        return unmet(f"{NODE} on {node} could not be read")
    return MET if certificates.signed.value else unmet(f"{NODE} on {node} is not signed by the cluster CA")


def proxy_serves(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that pveproxy on *node* serves the expected certificate."""
    certificates = _of(facts, node)
    expected, served = (certificates.meant, certificates.served.value) if certificates else (None, None)
    if expected is None or served is None:
        return unmet(f"pveproxy on {node} does not serve a certificate")
    if expected.fingerprint != served.fingerprint:
        return unmet(f"pveproxy on {node} still serves a different certificate than {expected.path}")
    return MET


def _of(facts: ClusterFacts, node: str) -> CertificateFacts | None:
    return next((node_facts.certificates for node_facts in facts.nodes if node_facts.name == node), None)
