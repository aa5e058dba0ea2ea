"""The ACME report and gates: what is configured, whether an order can succeed, and whether it was tested first."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from pvefleet.core.finding import Finding
from pvefleet.core.findings.acme import ACME_ACCOUNT_OR_PLUGIN_MISSING, ACME_ORDER_FAILED, ACME_ORDER_UNTESTED
from pvefleet.core.program import PROGRAM
from pvefleet.features.certificates.checks import certificates_report
from pvefleet.features.certificates.report import AccountRow, AcmeReport, OrderRow
from pvefleet.features.certificates.sources.acme import ACME, PRODUCTION, STAGING, STANDALONE, AcmeFacts
from pvefleet.features.certificates.sources.certificates import CERTIFICATES, CUSTOM_CERTIFICATE
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.standing import without_unjoined_nodes
from pvefleet.model.verdict import MET, Verdict, unmet

_LETS_ENCRYPT_ISSUER = "Let's Encrypt"


def acme_report(cluster: Cluster) -> AcmeReport:
    """Return the ACME accounts and plugins, each node's ACME configuration, and the problems that block an order."""
    base = certificates_report(cluster)
    configs = [(node, node[ACME].value) for node in cluster.responding_nodes if node[ACME].is_read]
    # Accounts and plugins are the same on every member. A node that has yet to join has its own.
    members = {node.name for node in without_unjoined_nodes(cluster).nodes}
    first = next((config for node, config in configs if node.name in members), AcmeFacts())
    custom = {row.node: row for row in base.certificates if row.path == CUSTOM_CERTIFICATE}
    findings = [finding for finding in base.findings if not finding.code.startswith("CRT")]
    findings += [finding for node, config in configs for finding in _findings(node, config)]
    return AcmeReport(
        **common_fields(cluster, findings),
        accounts=tuple(
            AccountRow(name, directory, directory == STAGING) for name, directory in sorted(first.accounts.items())
        ),
        plugins=first.plugins,
        nodes=tuple(
            OrderRow(
                node=node.name,
                account=config.account if config.domains else "",
                domains=tuple(config.domains.items()),
                issuer=custom[node.name].issuer if node.name in custom else "",
                days_left=custom[node.name].days_left if node.name in custom else None,
                ended=config.last_order_status,
            )
            for node, config in configs
        ),
    )


def _findings(node: ClusterNode, config: AcmeFacts) -> Iterator[Finding]:
    if not config.domains:
        return
    missing_part = missing_account_or_plugin(config, config.account, config.domains)
    if missing_part:
        message = f"{node.name} is configured to order certificates with {missing_part}, which does not exist"
        yield ACME_ACCOUNT_OR_PLUGIN_MISSING.finding(node.name, message)
    if config.last_order_status and config.last_order_status != "OK":
        yield ACME_ORDER_FAILED.finding(
            node.name, f"the last ACME certificate order on {node.name} failed", [config.last_order_status]
        )


def missing_account_or_plugin(config: AcmeFacts, account: str, domains: Mapping[str, str]) -> str:
    """Name the account or plugin that an order needs and the cluster lacks. Return an empty string if all exist."""
    if account not in config.accounts:
        return f"ACME account {account}"
    known = {plugin.name for plugin in config.plugins}
    return next((f"ACME plugin {plugin}" for plugin in domains.values() if plugin not in known), "")


def untested_order_findings(
    cluster: Cluster, *, node: str, account: str, domains: Mapping[str, str]
) -> Iterator[Finding]:
    """Warn about a production order for domains that *node* has never validated. Empty values keep the node's own."""
    config = cluster.node(node)[ACME].or_none
    if config is None or config.accounts.get(account or config.account) != PRODUCTION:
        return
    domains = domains or config.domains
    current = cluster.node(node)[CERTIFICATES].file(CUSTOM_CERTIFICATE)
    if current is None or _LETS_ENCRYPT_ISSUER not in current.issuer or not set(domains) <= set(current.names):
        message = (
            f"{node} has no successful ACME order for {', '.join(domains)} yet, "
            "and failed production orders count against Let's Encrypt's rate limit"
        )
        staging_account = next((name for name, directory in config.accounts.items() if directory == STAGING), "staging")
        options = [
            f"--domain={name if plugin == STANDALONE else f'{name}={plugin}'}" for name, plugin in domains.items()
        ]
        yield ACME_ORDER_UNTESTED.finding(node, message, account=staging_account, domains=options)


def has_account(cluster: Cluster, *, node: str, account: str, directory: str) -> Verdict:
    """Check that *account* exists for *directory*, according to the files on *node*."""
    config = cluster.node(node)[ACME].value
    return MET if config.accounts.get(account) == directory else unmet(f"ACME account {account} does not exist yet")


def has_plugin(cluster: Cluster, *, node: str, plugin: str) -> Verdict:
    """Check that *plugin* exists, according to the files on *node*."""
    if any(entry.name == plugin for entry in cluster.node(node)[ACME].value.plugins):
        return MET
    return unmet(f"ACME plugin {plugin} does not exist yet")


def plugin_is_absent(cluster: Cluster, *, node: str, plugin: str) -> Verdict:
    """Check that *plugin* does not exist, according to the files on *node*."""
    return unmet(f"ACME plugin {plugin} still exists") if has_plugin(cluster, node=node, plugin=plugin).met else MET


def has_acme_settings(cluster: Cluster, *, node: str, settings: Mapping[str, str]) -> Verdict:
    """Check that the ACME settings of *node* are exactly *settings*."""
    if dict(cluster.node(node)[ACME].value.settings) != dict(settings):
        return unmet(f"the ACME settings of {node} do not have the requested values yet")
    return MET


def can_order(cluster: Cluster, *, node: str, account: str, domains: Mapping[str, str]) -> Verdict:
    """Check that the account and the plugins that the order needs exist."""
    if missing_part := missing_account_or_plugin(cluster.node(node)[ACME].value, account, domains):
        return unmet(f"{missing_part} does not exist; list the existing ones: {PROGRAM} cluster.acme-status")
    return MET
