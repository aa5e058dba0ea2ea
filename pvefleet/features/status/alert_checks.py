"""Check that the agent's alerts reach their receivers."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping

from pvefleet.core.finding import Finding
from pvefleet.core.findings.agent import ALERT_DELIVERY_FAILS, ALERTS_DROPPED, ALERTS_MISSING, ALERTS_UNTESTED
from pvefleet.core.formatting import count, listed, span
from pvefleet.facts.agent.alerts import Channel
from pvefleet.features.status.health_check import HealthCheck
from pvefleet.features.status.sources.alert_status import ALERT_STATUS, NodeAlerts
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import in_no_cluster

_DROPPED_SECONDS = 86400
"""How long dropped alerts are reported."""


def alert_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the findings about alert delivery: one for each channel and cause, not for each node."""
    agents = {node.name: alerts for node in cluster.responding_nodes if (alerts := node[ALERT_STATUS].or_none)}
    untested: dict[str, list[str]] = {}
    for channel in Channel:
        senders = {name: alerts for name, alerts in agents.items() if channel in alerts.statuses}
        yield from _failures(channel, senders)
        yield from _dropped(channel, senders)
        statuses = {name: alerts.statuses[channel] for name, alerts in senders.items()}
        if names := [name for name, status in statuses.items() if not status.delivered_at and not status.failures]:
            untested[channel] = names
    if untested:
        names = list(dict.fromkeys(name for names in untested.values() for name in names))
        evidence = [f"{channel}: {listed(names)}" for channel, names in untested.items()]
        message = f"alerts are configured but have never been delivered from {listed(names)}"
        yield ALERTS_UNTESTED.finding("alerts", message, evidence)
    members = [node.name for node in cluster.responding_nodes if node.name in agents and not in_no_cluster(node)]
    configured = [name for name in members if agents[name].statuses]
    if configured and (missing := [name for name in members if name not in configured]):
        message = f"alerts are configured on {listed(configured)}, but not on {listed(missing)}"
        yield ALERTS_MISSING.finding("alerts", message, nodes=missing)


def _failures(channel: Channel, senders: Mapping[str, NodeAlerts]) -> Iterator[Finding]:
    statuses = {name: alerts.statuses[channel] for name, alerts in senders.items()}
    newest = max((status.delivered_at for status in statuses.values()), default=0)
    failing: dict[str, list[str]] = defaultdict(list)
    for name, status in statuses.items():
        # Only one node sends the heartbeat. A node that has handed it over does not retry.
        handed_over = channel is Channel.HEARTBEAT and status.delivered_at and status.failed_at < newest
        if status.failures and not handed_over:
            failing[status.error].append(name)
    for error, names in failing.items():
        evidence = [f"{name}: {_history(channel, senders[name])}" for name in names]
        message = f"alert channel {channel} fails on {listed(names)}: {error}"
        yield ALERT_DELIVERY_FAILS.finding(channel.value, message, evidence)


def _history(channel: Channel, alerts: NodeAlerts) -> str:
    status, pending, now = alerts.statuses[channel], alerts.pending[channel], alerts.read_at
    last = f"last delivered {span(max(0, now - status.delivered_at))} ago" if status.delivered_at else "never delivered"
    queued = f", {count(pending, 'alert')} queued" if pending else ""
    return f"{count(status.failures, 'failed attempt')}{queued}, {last}"


def _dropped(channel: Channel, senders: Mapping[str, NodeAlerts]) -> Iterator[Finding]:
    dropped = {
        name: status.dropped
        for name, alerts in senders.items()
        if (status := alerts.statuses[channel]).dropped and alerts.read_at - status.dropped_at < _DROPPED_SECONDS
    }
    if total := sum(dropped.values()):
        message = f"alert channel {channel} dropped {count(total, 'undelivered alert')} on {listed(list(dropped))}"
        yield ALERTS_DROPPED.finding(channel.value, message)


CHECKS = (HealthCheck(alert_findings, reads=(ALERT_STATUS,), area="AGT"),)
