"""The reports of ``cluster.certs`` and ``cluster.acme-status``."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.report import ClusterReport
from pvefleet.features.certificates.sources.acme import AcmePlugin


@dataclass(frozen=True, slots=True)
class AccountRow:
    """One ACME account.

    Attributes:
        name: the name by which nodes refer to the account.
        directory: the directory URL of the CA with which the account is registered.
        staging: whether the account is for testing only.
    """

    name: str
    directory: str
    staging: bool


@dataclass(frozen=True, slots=True)
class OrderRow:
    """The ACME configuration and last order of one node.

    Attributes:
        node: the node's name.
        account: the account that the node orders with; empty if the node has no ACME domains.
        domains: each domain with its plugin.
        issuer: the issuer of the node's custom certificate; empty if it has none.
        days_left: days until the custom certificate expires; None if the node has none.
        ended: the final status of the node's last order; empty if there was no order.
    """

    node: str
    account: str
    domains: tuple[tuple[str, str], ...]
    issuer: str
    days_left: int | None
    ended: str


@dataclass(frozen=True, slots=True)
class AcmeReport(ClusterReport):
    """The report of ``cluster.acme-status``.

    Attributes:
        accounts, plugins: the cluster-wide ACME accounts and plugins.
        nodes: one row per node that was read.
    """

    scope = "ACME"

    accounts: tuple[AccountRow, ...]
    plugins: tuple[AcmePlugin, ...]
    nodes: tuple[OrderRow, ...]


@dataclass(frozen=True, slots=True)
class CertificateRow:
    """One certificate.

    Attributes:
        node: the node that has the certificate; empty for the cluster CA.
        path: the certificate's file.
        served: whether the node's pveproxy serves the certificate; None if that is unknown.
        subject: the certificate's subject.
        issuer: the certificate's issuer.
        names: the names and addresses that the certificate is valid for.
        ends: the expiry time, as UTC ISO 8601 text.
        days_left: days until expiry, by the node's own clock; negative if the certificate has expired.
        fingerprint: the SHA-256 fingerprint.
    """

    node: str
    path: str
    served: bool | None
    subject: str
    issuer: str
    names: tuple[str, ...]
    ends: str
    days_left: int
    fingerprint: str


@dataclass(frozen=True, slots=True)
class ApiRow:
    """The certificate that one node's pveproxy presents to clients.

    Attributes:
        node: the node's name.
        fingerprint: the value for ``pvecm add NODE --fingerprint``; empty if pveproxy did not respond or was not read.
    """

    node: str
    fingerprint: str


@dataclass(frozen=True, slots=True)
class CertificatesReport(ClusterReport):
    """The report of ``cluster.certs``.

    Attributes:
        authority: the cluster CA certificate; None if it was not read.
        certificates: the certificates of the nodes.
        api: the certificate that each node's pveproxy serves.
    """

    scope = "certificates"

    authority: CertificateRow | None
    certificates: tuple[CertificateRow, ...]
    api: tuple[ApiRow, ...]
