"""Orders at an ACME authority: what is set, whether it can succeed, whether it was tried before it counts."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from pvefleet.certificates.checks import certificates_report
from pvefleet.certificates.report import AccountRow, AcmeReport, OrderRow
from pvefleet.cluster.report_fields import common
from pvefleet.cluster.standing_checks import without_newcomers
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.facts.acme import PRODUCTION, STAGING, STANDALONE, AcmeFacts
from pvefleet.facts.certificates import CUSTOM
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.findings.acme import ORDER_FAILED, ORDER_LACKS_PARTS, ORDER_UNTRIED

_OF_LETS_ENCRYPT = "Let's Encrypt"


def acme_report(facts: ClusterFacts) -> AcmeReport:
    """Return what the nodes order, with what, and what stands in the way."""
    base = certificates_report(facts)
    seen = [(node, node.acme.value) for node in facts.responding_nodes if node.acme and node.acme.value]
    # Accounts and plugins are the cluster's: every member has the same, and a node that is still to join its own.
    inside = {node.name for node in without_newcomers(facts).nodes}
    first = next((found for node, found in seen if node.name in inside), AcmeFacts())
    own = {row.node: row for row in base.certificates if row.path == CUSTOM}
    findings = [one for one in base.findings if not one.code.startswith("CRT")]
    findings += [one for node, found in seen for one in _findings(node, found)]
    return AcmeReport(
        **common(facts, findings),
        accounts=tuple(AccountRow(name, where, where == STAGING) for name, where in sorted(first.accounts.items())),
        plugins=first.plugins,
        nodes=tuple(
            OrderRow(
                node=node.name,
                account=found.account if found.domains else "",
                domains=tuple(found.domains.items()),
                issuer=own[node.name].issuer if node.name in own else "",
                days_left=own[node.name].days_left if node.name in own else None,
                ended=found.ended,
            )
            for node, found in seen
        ),
    )


def _findings(node: NodeFacts, found: AcmeFacts) -> Iterator[Finding]:
    if not found.domains:
        return
    lacking = missing(found, found.account, found.domains)
    if lacking:
        message = f"{node.name} is configured to order certificates with {lacking}, which does not exist"
        yield ORDER_LACKS_PARTS.finding(node.name, message)
    if found.ended and found.ended != "OK":
        yield ORDER_FAILED.finding(node.name, f"the last ACME certificate order on {node.name} failed", [found.ended])


def missing(found: AcmeFacts, account: str, domains: Mapping[str, str]) -> str:
    """Return the account or plugin that an order would need and the cluster has not, or nothing."""
    if account not in found.accounts:
        return f"ACME account {account}"
    known = {one.name for one in found.plugins}
    return next((f"ACME plugin {plugin}" for plugin in domains.values() if plugin not in known), "")


def untried(facts: ClusterFacts, *, node: str, account: str, domains: Mapping[str, str]) -> Iterator[Finding]:
    """Yield the risk of an order that counts, for domains that were never proven from that node.

    Takes facts with ACME and CERTIFICATES.
    """
    found, seen = of(facts, node), next((one for one in facts.nodes if one.name == node), None)
    if found is None or found.accounts.get(account) != PRODUCTION:
        return
    now = seen.certificates.file(CUSTOM) if seen and seen.certificates else None
    if now is None or _OF_LETS_ENCRYPT not in now.issuer or not set(domains) <= set(now.names):
        message = (
            f"{node} has no successful ACME order for {', '.join(domains)} yet, "
            "and failed production orders count against Let's Encrypt's rate limit"
        )
        trying = next((name for name, where in found.accounts.items() if where == STAGING), "staging")
        options = [
            f"--domain={name if plugin == STANDALONE else f'{name}={plugin}'}" for name, plugin in domains.items()
        ]
        yield ORDER_UNTRIED.finding(node, message, account=trying, domains=options)


def of(facts: ClusterFacts, node: str) -> AcmeFacts | None:
    """Return what a node knows; None where it was not read."""
    seen = next((one.acme for one in facts.nodes if one.name == node), None)
    return seen.value if seen else None


def has_account(facts: ClusterFacts, *, node: str, account: str, directory: str) -> Verdict:
    """Does the cluster have that account, by *node*'s files?"""
    found = of(facts, node)
    if found is None:
        return unmet(f"the ACME configuration could not be read on {node}")
    return MET if found.accounts.get(account) == directory else unmet(f"ACME account {account} does not exist yet")


def has_plugin(facts: ClusterFacts, *, node: str, plugin: str) -> Verdict:
    """Does the cluster have that plugin, by *node*'s files?"""
    found = of(facts, node)
    if found is None:
        return unmet(f"the ACME configuration could not be read on {node}")
    return (
        MET if any(one.name == plugin for one in found.plugins) else unmet(f"ACME plugin {plugin} does not exist yet")
    )


def no_plugin(facts: ClusterFacts, *, node: str, plugin: str) -> Verdict:
    """Has the cluster no such plugin, by *node*'s files?"""
    found = of(facts, node)
    if found is None:
        return unmet(f"the ACME configuration could not be read on {node}")
    return unmet(f"ACME plugin {plugin} still exists") if any(one.name == plugin for one in found.plugins) else MET


def is_set(facts: ClusterFacts, *, node: str, settings: Mapping[str, str]) -> Verdict:
    """Has the node exactly these settings for its orders?"""
    found = of(facts, node)
    if found is None:
        return unmet(f"the ACME settings of {node} could not be read")
    if dict(found.settings) != dict(settings):
        return unmet(f"the ACME settings of {node} do not have the requested values yet")
    return MET


def can_order(facts: ClusterFacts, *, node: str, account: str, domains: Mapping[str, str]) -> Verdict:
    """Does the cluster have what the order needs?"""
    found = of(facts, node)
    if found is None:
        return unmet(f"the ACME configuration could not be read on {node}")
    lacking = missing(found, account, domains)
    return unmet(f"{lacking} does not exist; list the existing ones: {PROGRAM} cluster.acme-status") if lacking else MET
