"""The daemons of Proxmox VE that have no finding of their own, such as those behind the web interface."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.findings.health import SERVICE_DOWN, STATUS_DAEMON_STALLED
from pvefleet.core.formatting import span
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.host.services import STOPPED_DAEMONS, UNIT_JOURNALS
from pvefleet.facts.host.usage import STATISTICS
from pvefleet.facts.pve.ha import HA
from pvefleet.features.diagnosis.host_health.hung_mounts import has_blocked_storage, hung_storages, suspected_storages
from pvefleet.model.ha.state import build_ha_model
from pvefleet.model.nodes.overload import overload_findings
from pvefleet.model.nodes.unit_failures import failed_units

_BOOT_SECONDS = 300
"""For so long after a boot, a daemon may still wait for the units before it."""
_STALLED_SECONDS = 120
_EFFECTS = {
    "pvedaemon": "logins to the web interface and changes through the API fail on this node",
    "pveproxy": "the web interface and the API of this node are unavailable",
    "pvestatd": "the web interface shows question marks for this node and its guests",
    "pvescheduler": "backup and replication jobs do not run on this node",
    "pve-firewall": "changes of the firewall rules have no effect on this node",
}
_HA_DAEMONS = ("watchdog-mux", "pve-ha-crm", "pve-ha-lrm")
_HA_EFFECT = "HA could not run guests on this node"


def daemon_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for each stopped daemon, unless the health section, which has its exact state, reports it."""
    for node in facts.responding_nodes:
        stopped, health = node.get(STOPPED_DAEMONS), node.get(HEALTH)
        states = dict(health.units.or_else(())) if health else {}
        units = (*(stopped.or_else(()) if stopped else ()), *_failed_daemons(facts, node))
        for unit in dict.fromkeys(units):
            if unit not in states and not _may_be_queued(node, unit):
                message, effect = f"service {unit} is not running on {node.name}", _EFFECTS.get(unit, _HA_EFFECT)
                yield SERVICE_DOWN.finding(node.name, message, [effect], affected=(unit,), unit=unit)


def _failed_daemons(facts: ClusterFacts, node: NodeFacts) -> Iterator[str]:
    """Yield the daemons whose journal ends in a failure. A cluster with HA resources has findings for HA's daemons."""
    for unit in failed_units(node):
        if unit in _EFFECTS or (unit in _HA_DAEMONS and _is_ha_unused(facts)):
            yield unit


def _is_ha_unused(facts: ClusterFacts) -> bool:
    if not any(node.has(HA) for node in facts.responding_nodes):
        return False
    model = build_ha_model(facts)
    return model.resources.is_read and model.manager is not None and not model.has_resources


def stalled_daemon_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for each running pvestatd that publishes nothing, unless its cause has a finding."""
    for node in facts.responding_nodes:
        seen = node.get(STATISTICS)
        seconds = (seen.value.silent_seconds or 0) if seen and seen.or_none else 0
        if seconds < _STALLED_SECONDS or not is_status_daemon_running(node):
            continue
        if overload := tuple(overload_findings(node)):
            yield from overload
        elif not any(
            node.name in nodes for nodes in (*hung_storages(facts).values(), *suspected_storages(facts).values())
        ):
            message = f"pvestatd on {node.name} has published no status for at least {span(seconds)}"
            cause = [f"a storage of {node.name} does not respond"] if has_blocked_storage(node) else []
            cause += [f"{node.name} is overloaded"] if node.load and node.load.is_overloaded else []
            yield STATUS_DAEMON_STALLED.finding(node.name, message, [*cause, _EFFECTS["pvestatd"]])


def is_status_daemon_running(node: NodeFacts) -> bool:
    """Check that pvestatd is known to be running on *node*."""
    stopped = node.get(STOPPED_DAEMONS)
    return stopped is not None and stopped.is_read and "pvestatd" not in stopped.value


def _may_be_queued(node: NodeFacts, unit: str) -> bool:
    """Check that the node has just booted, and that systemd has not tried to start *unit* yet."""
    journals, machine = node.get(UNIT_JOURNALS), node.machine.or_none
    has_logged = bool(journals and journals.or_none and journals.value.get(unit))
    return machine is not None and machine.uptime < _BOOT_SECONDS and not has_logged
