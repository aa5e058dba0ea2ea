"""The identity of a node's cluster: the digests of its authkey and its CA certificate."""

from __future__ import annotations

from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.facts.host import health
from pvefleet.facts.sources import Answers, Source

CA_CERTIFICATE = "/etc/pve/pve-root-ca.pem"
SOURCES = (health.AUTHKEY, Source("authority", f"sha256sum {CA_CERTIFICATE}", 2, needs_pmxcfs=True, quick=True))


def fingerprint(answers: Answers) -> ClusterFingerprint:
    """Return the node's cluster fingerprint. Digests that were not requested or could not be read are empty."""
    authority = answers.read("authority", CA_CERTIFICATE, health.digest).or_none
    return ClusterFingerprint(health.authkey(answers).or_none or "", (authority,) if authority else ())
