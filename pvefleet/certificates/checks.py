"""Certificates: when they end, what is missing, whether pveproxy serves the one it should.

First the report and its findings, then what procedures ask of one node.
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
"""Proxmox VE renews a node's own one each day on which it has less than 14 days left."""
_AUTHORITY_DAYS = 60
_SIGNING_DAYS = 14
"""With less than this left, Proxmox VE signs nothing with its authority any more."""
_AREAS = ("NOD", "PMX", "CLK", "OUT")
"""Of what a status finds, what also says why a certificate was not seen, or when it ends."""


def certificates_report(facts: ClusterFacts) -> CertificatesReport:
    """Return every certificate that was seen, and what is wrong with them."""
    rows = [_row(node, found, one) for node, found in _nodes(facts) for one in found.files.value or () if one.ends]
    status = [one for one in own_findings(facts, membership(facts)) if one.code.startswith(_AREAS)]
    findings = [*status, *certificate_findings(facts)]
    return CertificatesReport(
        **common(facts, findings),
        authority=next((row for row in rows if row.path == AUTHORITY), None),
        certificates=tuple(row for row in rows if row.path != AUTHORITY),
        api=tuple(ApiRow(node.name, _fingerprint(node)) for node in facts.nodes),
    )


def certificate_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield what is wrong with the certificates that were asked for."""
    yield from _authority(facts)
    for node, found in _nodes(facts):
        for one in found.files.value or ():
            yield from _ends(node, one)
        yield from _proxy(node, found)
        if found.signed.value is False:
            message = f"{NODE} on {node.name} is not signed by the cluster CA"
            yield CERTIFICATE_OF_OTHER_AUTHORITY.finding(node.name, message)
        yield from node_health.unanswered(node, (found.files,))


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
    """Return the days until then by the node's own clock: it decides what the node takes for valid."""
    return (ends - (node.machine.value.clock if node.machine.value else 0.0)) / _DAY


def _authority(facts: ClusterFacts) -> Iterator[Finding]:
    """All nodes have the same one: told once. Near its end it is every certificate's finding as well."""
    seen = [(node, one) for node, found in _nodes(facts) if (one := found.file(AUTHORITY)) and node.machine.value]
    if seen:
        days, subject = min((_days(node, one.ends or 0.0), one.subject) for node, one in seen)
        if days <= _AUTHORITY_DAYS:
            message = f"the cluster CA certificate {_when(days)}"
            yield AUTHORITY_ENDS_SOON.finding(facts.cluster or facts.here or "cluster", message, [subject])


def soon_days(path: str) -> int:
    """Return with how many days left a node's certificate is worth a warning."""
    return _RENEWED_DAYS if path == NODE else _SOON_DAYS


_RENEWALS = {
    AUTHORITY: AUTHORITY_ENDS_SOON.fix,
    CUSTOM: "Install a new custom certificate with cluster.cert-set. If the certificate came from ACME, order a new "
    "one instead: `pvefleet -H {subject} cluster.acme-order`",
}
"""What renews a certificate, by its path, where it is not the node's own one."""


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
    meant, served = found.meant, found.served.value
    if is_starved(node, found.served) or found.served.kind is ProblemKind.NOT_READ:
        yield from node_health.unanswered(node, (found.served,))
        return
    if meant is None:
        return
    if served is None:
        said = found.served.problem.message if found.served.problem else ""
        timed_out = found.served.kind is ProblemKind.TIMED_OUT
        fault = "timed out when asked for its certificate" if timed_out else "does not serve a certificate"
        yield NO_CERTIFICATE_SERVED.finding(node.name, f"pveproxy on {node.name} {fault}", [said])
    elif served.fingerprint != meant.fingerprint:
        both = {"served": served, "file": meant}
        message = f"pveproxy on {node.name} serves a different certificate than {meant.path}"
        evidence = [f"{what}: {one.fingerprint[:23]}…, {one.subject}" for what, one in both.items()]
        yield OTHER_CERTIFICATE_SERVED.finding(node.name, message, evidence)


def _when(days: float) -> str:
    return f"expires in {count(floor(days), 'day')}" if days >= 0 else f"expired {count(floor(-days), 'day')} ago"


def fingerprint(facts: ClusterFacts, node: str, path: str) -> str | None:
    """Return the fingerprint of a node's file, "" where there is none, None where that was not seen."""
    found = _of(facts, node)
    if found is None or found.files.value is None:
        return None
    one = found.file(path)
    return one.fingerprint if one else ""


def may_sign(facts: ClusterFacts, *, node: str) -> Verdict:
    """Does the cluster's authority last long enough to sign?"""
    found = _of(facts, node)
    one = found.file(AUTHORITY) if found else None
    machine = next((seen.machine.value for seen in facts.nodes if seen.name == node), None)
    if one is None or one.ends is None or machine is None:
        return unmet(f"{AUTHORITY} could not be read on {node}")
    if one.ends - machine.clock < _SIGNING_DAYS * _DAY:
        return unmet(
            f"the cluster CA cannot sign certificates with less than {_SIGNING_DAYS} days of validity left; "
            f"create a new CA: {PROGRAM} cluster.renew-certs --authority"
        )
    return MET


def another(facts: ClusterFacts, *, node: str, path: str, since: str) -> Verdict:
    """Has a node another certificate at *path* than the one with the fingerprint *since*?"""
    now = fingerprint(facts, node, path)
    if not now:
        return unmet(f"{path} on {node} {'could not be read' if now is None else 'is missing'}")
    return unmet(f"{path} on {node} is still the old certificate") if now == since else MET


def holds(facts: ClusterFacts, *, node: str, wanted: str) -> Verdict:
    """Has a node the custom certificate with that fingerprint; or none, where it is empty?"""
    now = fingerprint(facts, node, CUSTOM)
    if now is None:
        return unmet(f"{CUSTOM} on {node} could not be read")
    if now == wanted:
        return MET
    problem = "is missing" if not now else "is not the expected certificate" if wanted else "still exists"
    return unmet(f"{CUSTOM} on {node} {problem}")


def signed(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is a node's own certificate signed by the authority that the cluster has now?"""
    found = _of(facts, node)
    if found is None or found.signed.value is None:
        return unmet(f"{NODE} on {node} could not be read")
    return MET if found.signed.value else unmet(f"{NODE} on {node} is not signed by the cluster CA")


def proxy_serves(facts: ClusterFacts, *, node: str) -> Verdict:
    """Does pveproxy show the certificate that it is meant to?"""
    found = _of(facts, node)
    meant, served = (found.meant, found.served.value) if found else (None, None)
    if meant is None or served is None:
        return unmet(f"pveproxy on {node} does not serve a certificate")
    if meant.fingerprint != served.fingerprint:
        return unmet(f"pveproxy on {node} still serves a different certificate than {meant.path}")
    return MET


def _of(facts: ClusterFacts, node: str) -> CertificateFacts | None:
    return next((seen.certificates for seen in facts.nodes if seen.name == node), None)
