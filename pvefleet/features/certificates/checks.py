"""Certificate checks: expiry, missing files, and whether pveproxy serves the expected certificate.

The report and its findings come first, followed by the gates that procedures use for one node.
"""

from __future__ import annotations

from collections.abc import Iterator
from math import floor

from pvefleet.core.advice import Fix, manual_step, native_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.certificates import (
    CA_EXPIRES_SOON,
    CERTIFICATE_EXPIRED,
    CERTIFICATE_EXPIRES_SOON,
    CERTIFICATE_MISSING,
    CERTIFICATE_NOT_SIGNED_BY_CA,
    NO_CERTIFICATE_SERVED,
    SERVED_CERTIFICATE_DIFFERS,
)
from pvefleet.core.findings.config import CONF_FAILS_RESTART
from pvefleet.core.formatting import count, utc_time
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.observation import ProblemKind, Unread
from pvefleet.facts.pve.fingerprint import CA_CERTIFICATE
from pvefleet.features.certificates.key_checks import RESTORE_CA, describe_key_fault, key_findings, key_fix
from pvefleet.features.certificates.report import ApiRow, CertificateRow, CertificatesReport
from pvefleet.features.certificates.sources.certificates import (
    CERTIFICATES,
    CUSTOM_CERTIFICATE,
    NODE_CERTIFICATE,
    Certificate,
    CertificateFacts,
)
from pvefleet.features.certificates.sources.key_pairs import CA_KEY, KeyRole
from pvefleet.features.diagnosis.host_health.services import failing_service_findings
from pvefleet.features.reporting.cluster_findings import cluster_findings
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes import health as node_health
from pvefleet.model.nodes.overload import is_unread_due_to_load
from pvefleet.model.services import ServiceState
from pvefleet.model.verdict import MET, Verdict, unmet

_DAY = 86400.0
CRITICAL_DAYS = 7
_WARNING_DAYS = 30
_NODE_WARNING_DAYS = 13
"""Proxmox VE's daily job renews a node certificate that has less than 14 days left."""
_CA_WARNING_DAYS = 60
_SIGNING_DAYS = 14
"""Proxmox VE does not sign with a CA that has fewer days left than this."""
_CHECK_PROXY = (
    native_step("Check the load and pveproxy on {subject}", "uptime; systemctl status pveproxy", node="{subject}"),
    pvefleet_step(
        "follow the runbook",
        TaskCall("runbook.show web-interface-down --set node={subject}"),
        condition="If the load is normal and pveproxy still hangs",
    ),
)
_AREAS = ("NOD", "PMX", "CLK", "OUT", CONF_FAILS_RESTART)
"""Code prefixes of the status findings that explain why a certificate was not read, or affect when it expires."""


def certificates_report(cluster: Cluster) -> CertificatesReport:
    """Return the report of all certificates that were read, with their findings."""
    rows = [
        _row(node, found, file)
        for node, found in _nodes(cluster)
        for file in found.files.or_else(())
        if file.expires_at
    ]
    status = [finding for finding in cluster_findings(cluster, cluster.membership) if finding.code.startswith(_AREAS)]
    findings = [*status, *certificate_findings(cluster)]
    return CertificatesReport(
        **common_fields(cluster, findings),
        authority=next((row for row in rows if row.path == CA_CERTIFICATE), None),
        certificates=tuple(row for row in rows if row.path != CA_CERTIFICATE),
        api=tuple(ApiRow(node.name, _fingerprint(node)) for node in cluster.nodes),
    )


def certificate_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the problems with the certificates in *cluster*."""
    yield from _ca_findings(cluster)
    yield from key_findings(cluster)
    for node, certificates in _nodes(cluster):
        # The usual fixes would be refused, or would silently replace an incomplete CA.
        ca_fix = RESTORE_CA if _ca_fault(certificates) else ()
        for certificate in certificates.files.or_else(()):
            yield from _expiry_findings(node, certificate, () if certificate.path == CUSTOM_CERTIFICATE else ca_fix)
        yield from _proxy_findings(node, certificates, ca_fix)
        if certificates.signed.or_none is False and certificates.file(NODE_CERTIFICATE):
            message = f"{NODE_CERTIFICATE} on {node.name} is not signed by the cluster CA"
            yield CERTIFICATE_NOT_SIGNED_BY_CA.finding(node.name, message, fix=ca_fix)
        yield from node_health.unread_source_findings(node, (certificates.files,))


def _nodes(cluster: Cluster) -> Iterator[tuple[ClusterNode, CertificateFacts]]:
    return ((node, node[CERTIFICATES]) for node in cluster.responding_nodes if node.has(CERTIFICATES))


def _ca_fault(certificates: CertificateFacts) -> str:
    """Return what is wrong with either half of the CA, or an empty string if no fault is known."""
    if Certificate(CA_CERTIFICATE) in certificates.files.or_else(()):
        return f"{CA_CERTIFICATE} is missing or invalid"
    pair = certificates.broken_keys.get(KeyRole.CA)
    return describe_key_fault(pair) if pair else ""


def _fingerprint(node: ClusterNode) -> str:
    served = node[CERTIFICATES].served.or_none
    return served.fingerprint if served else ""


def _row(node: ClusterNode, certificates: CertificateFacts, certificate: Certificate) -> CertificateRow:
    served, ends = certificates.served.or_none, certificate.expires_at or 0.0
    authority = certificate.path == CA_CERTIFICATE
    return CertificateRow(
        node="" if authority else node.name,
        path=certificate.path,
        served=None if authority or served is None else served.fingerprint == certificate.fingerprint,
        subject=certificate.subject,
        issuer=certificate.issuer,
        names=certificate.names,
        ends=utc_time(ends),
        days_left=floor(_days_left(node, ends)),
        fingerprint=certificate.fingerprint,
    )


def _days_left(node: ClusterNode, ends: float) -> float:
    """Return the days until *ends* by the node's own clock, which decides what the node considers valid."""
    return (ends - (node.machine.value.clock if node.machine.or_none else 0.0)) / _DAY


def _ca_findings(cluster: Cluster) -> Iterator[Finding]:
    """Report the expiry of the CA once for the cluster.

    Shortly before it, :func:`_expiry_findings` reports it per node too.
    """
    authorities = [
        (node, authority)
        for node, found in _nodes(cluster)
        if (authority := found.file(CA_CERTIFICATE)) and node.machine.or_none
    ]
    if authorities:
        days, subject = min(
            (_days_left(node, authority.expires_at or 0.0), authority.subject) for node, authority in authorities
        )
        if days <= _CA_WARNING_DAYS:
            message = f"the cluster CA certificate {_expiry_text(days)}"
            yield CA_EXPIRES_SOON.finding(cluster.subject, message, [subject])


def warning_days(path: str) -> int:
    """Return the number of days before expiry at which the certificate at *path* gets a warning."""
    return _NODE_WARNING_DAYS if path == NODE_CERTIFICATE else _WARNING_DAYS


_RENEWALS = {
    CA_CERTIFICATE: CA_EXPIRES_SOON.fix,
    CUSTOM_CERTIFICATE: (
        manual_step("Install a new custom certificate with cluster.cert-set"),
        pvefleet_step(
            "order a new one instead",
            TaskCall("-H {subject} cluster.acme-order"),
            condition="If the certificate came from ACME",
        ),
    ),
}
"""The fix for an expiring certificate, by path. The node certificate uses the default fix of its finding."""


def _expiry_findings(node: ClusterNode, certificate: Certificate, ca_fix: Fix) -> Iterator[Finding]:
    if certificate.expires_at is None:
        message = f"certificate {certificate.path} is missing or invalid on {node.name}"
        yield CERTIFICATE_MISSING.finding(node.name, message, fix=ca_fix or _RENEWALS.get(certificate.path, ()))
    elif node.machine.or_none:
        days = _days_left(node, certificate.expires_at)
        if days <= CRITICAL_DAYS or (days <= warning_days(certificate.path) and certificate.path != CA_CERTIFICATE):
            code = CERTIFICATE_EXPIRED if days <= CRITICAL_DAYS else CERTIFICATE_EXPIRES_SOON
            message = f"certificate {certificate.path} on {node.name} {_expiry_text(days)}"
            fix = ca_fix or _RENEWALS.get(certificate.path, ())
            yield code.finding(node.name, message, [certificate.subject], fix=fix)


def _proxy_findings(node: ClusterNode, certificates: CertificateFacts, ca_fix: Fix) -> Iterator[Finding]:
    expected, served = certificates.expected, certificates.served.or_none
    # Workers that die again and again also raise the load.
    if served is None and (failing := list(failing_service_findings(node, "pveproxy"))):
        yield from (finding.from_timeouts([certificates.served.source]) for finding in failing)
        return
    if is_unread_due_to_load(node, certificates.served) or certificates.served.kind is ProblemKind.NOT_READ:
        yield from node_health.unread_source_findings(node, (certificates.served,))
        return
    if expected is None or node.service("pveproxy").or_none is ServiceState.STARTING:
        return
    broken_key = certificates.broken_keys.get(KeyRole.CUSTOM if expected.path == CUSTOM_CERTIFICATE else KeyRole.NODE)
    if served is None:
        reason = certificates.served.problem.message if certificates.served.problem else ""
        timed_out = [certificates.served.source] if certificates.served.kind is ProblemKind.TIMED_OUT else []
        fault = "timed out when asked for its certificate" if timed_out else "does not serve a certificate"
        fix = ca_fix or (key_fix(broken_key) if broken_key else _CHECK_PROXY if timed_out else ())
        message = f"pveproxy on {node.name} {fault}"
        yield NO_CERTIFICATE_SERVED.finding(node.name, message, [reason], fix=fix).from_timeouts(timed_out)
    elif served.fingerprint != expected.fingerprint and not broken_key:
        both = {"served": served, "file": expected}
        message = f"pveproxy on {node.name} serves a different certificate than {expected.path}"
        evidence = [
            f"{label}: {certificate.fingerprint[:23]}…, {certificate.subject}" for label, certificate in both.items()
        ]
        yield SERVED_CERTIFICATE_DIFFERS.finding(node.name, message, evidence)


def _expiry_text(days: float) -> str:
    return f"expires in {count(floor(days), 'day')}" if days >= 0 else f"expired {count(floor(-days), 'day')} ago"


def certificate_fingerprint(cluster: Cluster, node: str, path: str = CUSTOM_CERTIFICATE) -> str:
    """Return the fingerprint of the certificate at *path* on *node*, or "" if it is missing. Raise if it is unread."""
    files = cluster.node(node)[CERTIFICATES].files.value
    return next((certificate.fingerprint for certificate in files if certificate.path == path), "")


def ca_can_sign(cluster: Cluster, *, node: str) -> Verdict:
    """Check that the cluster CA has its key and is valid for long enough to sign certificates."""
    certificates = cluster.node(node)[CERTIFICATES]
    if fault := _ca_fault(certificates):
        return unmet(
            f"the cluster CA cannot sign certificates: {fault}; "
            f"restore the file from a backup, or create a new CA: {PROGRAM} cluster.renew-certs --authority"
        )
    if certificates.keys and certificates.keys.problem:
        return unmet(f"{CA_KEY} could not be read on {node}")
    authority = certificates.file(CA_CERTIFICATE)
    if authority is None or authority.expires_at is None:
        return unmet(f"{CA_CERTIFICATE} could not be read on {node}")
    if authority.expires_at - cluster.node(node).machine.value.clock < _SIGNING_DAYS * _DAY:
        return unmet(
            f"the cluster CA cannot sign certificates with less than {_SIGNING_DAYS} days of validity left; "
            f"create a new CA: {PROGRAM} cluster.renew-certs --authority"
        )
    return MET


def certificate_was_replaced(cluster: Cluster, *, node: str, path: str, since: str) -> Verdict:
    """Check that the certificate at *path* on *node* exists and no longer has the fingerprint *since*."""
    current = certificate_fingerprint(cluster, node, path)
    if not current:
        return unmet(f"{path} on {node} is missing")
    return unmet(f"{path} on {node} is still the old certificate") if current == since else MET


def has_custom_certificate(cluster: Cluster, *, node: str, wanted: str) -> Verdict:
    """Check that the custom certificate of *node* has the fingerprint *wanted*, or is absent if *wanted* is empty."""
    current = certificate_fingerprint(cluster, node)
    if current == wanted:
        return MET
    problem = "is missing" if not current else "is not the expected certificate" if wanted else "still exists"
    return unmet(f"{CUSTOM_CERTIFICATE} on {node} {problem}")


def is_signed_by_cluster_ca(cluster: Cluster, *, node: str) -> Verdict:
    """Check that the node certificate of *node* is signed by the current cluster CA."""
    is_signed = cluster.node(node)[CERTIFICATES].signed.value
    return MET if is_signed else unmet(f"{NODE_CERTIFICATE} on {node} is not signed by the cluster CA")


def proxy_serves_certificate(cluster: Cluster, *, node: str) -> Verdict:
    """Check that pveproxy on *node* serves the expected certificate."""
    certificates = cluster.node(node)[CERTIFICATES]
    if certificates.served.kind is ProblemKind.FAILED:
        return unmet(f"pveproxy on {node} does not serve a certificate")
    if not certificates.files.is_read:
        raise Unread(certificates.files)
    expected = certificates.expected
    if expected is None:
        return unmet(f"{NODE_CERTIFICATE} on {node} is missing")
    if expected.fingerprint != certificates.served.value.fingerprint:
        return unmet(f"pveproxy on {node} still serves a different certificate than {expected.path}")
    return MET
