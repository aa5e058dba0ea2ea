"""The daemons of Proxmox VE that have no finding of their own, such as those behind the web interface."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from pvefleet.core.advice import native_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.health import SERVICE_DOWN, STATUS_DAEMON_STALLED
from pvefleet.core.formatting import listed, span
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.host.services import HA_DAEMONS, SCHEDULER, UNITS, WEB_DAEMONS
from pvefleet.features.diagnosis.host_health.hung_mounts import has_blocked_storage, hung_storages, suspected_storages
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.failing_services import reinstall_fix, repeated_error
from pvefleet.model.nodes.overload import overload_findings
from pvefleet.model.services import ServiceState, is_disabled, is_shutting_down, is_start_overdue

OPTIONAL_WITHOUT_HA = ("pve-ha-crm", "pve-ha-lrm")
_CHECKED = ("pve-cluster", SCHEDULER, *HA_DAEMONS)
"""``cluster.check`` also reports these units if they were stopped."""
_STALLED_SECONDS = 120
_EFFECTS = {
    "pvedaemon": "logins to the web interface and changes through the API fail on this node",
    "pveproxy": "the web interface and the API of this node are unavailable",
    "pvestatd": "the web interface shows question marks for this node and its guests",
    "pvescheduler": "backup and replication jobs do not run on this node",
    "pve-firewall": "changes of the firewall rules have no effect on this node",
}
_HA_EFFECT = "HA could not run guests on this node"
_DESCRIPTIONS = {ServiceState.RESTARTING: "restarting in a loop", ServiceState.STARTING: "still waiting to start"}
_WAIT = (pvefleet_step("Wait until the node is back", TaskCall("cluster.status --watch 10")),)
_LIST_JOBS = (native_step("Find the job that blocks it on {subject}", "systemctl list-jobs", node="{subject}"),)


def daemon_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each service that should run and does not, unless another finding reports that."""
    for node in cluster.responding_nodes:
        faulty = [unit for unit in UNITS if _is_faulty(cluster, node, unit) and not _has_own_finding(node, unit)]
        if faulty and is_shutting_down(node):
            message = f"{node.name} is stopping its services, as during a shutdown"
            yield replace(
                SERVICE_DOWN.finding(node.name, message, [f"not running: {listed(faulty)}"], fix=_WAIT), failure=None
            )
            continue
        yield from (_service_finding(node, unit) for unit in faulty)
        yield from failing_service_findings(node, SCHEDULER)


def failing_service_findings(node: ClusterNode, unit: str) -> Iterator[Finding]:
    """Yield a finding if the running *unit* keeps logging the same error."""
    if error := repeated_error(node, unit):
        # Unlike a restart, a reload lets running jobs and open consoles continue.
        reload = native_step(f"Reload the service on {node.name}", f"systemctl reload {unit}", node=node.name)
        message, fix = (
            f"service {unit} keeps failing on {node.name}: {error}",
            (*reinstall_fix(node.name, error), reload),
        )
        yield SERVICE_DOWN.finding(node.name, message, [_EFFECTS[unit]], fix=fix, affected=(unit,))


def _is_faulty(cluster: Cluster, node: ClusterNode, unit: str) -> bool:
    """Check for a fault of *unit*. The status tolerates a stop that a procedure or the operator may have intended."""
    state = node.service(unit).or_none
    if state is None or (state.is_up and not is_start_overdue(node, unit)):
        return False
    if state is ServiceState.RESTARTING:
        return True
    if node.corosync_conf_test.was_polled and unit in _CHECKED:
        return not (state is ServiceState.STOPPED and unit in OPTIONAL_WITHOUT_HA and is_ha_unused(cluster))
    if state is ServiceState.FAILED:
        # A cluster with HA resources has findings for HA's daemons.
        return unit in _EFFECTS or (unit in HA_DAEMONS and is_ha_unused(cluster))
    if state is ServiceState.STOPPING:
        return False
    return unit in WEB_DAEMONS or (unit == SCHEDULER and is_disabled(node, unit))


def _has_own_finding(node: ClusterNode, unit: str) -> bool:
    if unit == "pve-cluster":
        return node.pmxcfs.is_read and not node.pmxcfs.value.mounted
    return unit == "corosync" and not node.quorum.is_read


def _service_finding(node: ClusterNode, unit: str) -> Finding:
    state = node.service(unit).value
    message = f"service {unit} is {_DESCRIPTIONS.get(state, 'not running')} on {node.name}"
    effect = _HA_EFFECT if unit in HA_DAEMONS else _EFFECTS.get(unit)
    fix = _LIST_JOBS if state is ServiceState.STARTING else ()
    return SERVICE_DOWN.finding(node.name, message, [effect] if effect else [], fix=fix, affected=(unit,), unit=unit)


def is_ha_unused(cluster: Cluster) -> bool:
    """Check that the cluster is known to have no HA resources."""
    model = cluster.ha
    return model.resources.is_read and model.manager is not None and not model.has_resources


def stalled_daemon_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each running pvestatd that publishes nothing, unless its cause has a finding."""
    for node in cluster.responding_nodes:
        seconds = node.published_usage.map(lambda statistics: statistics.silent_seconds).or_none or 0
        if seconds < _STALLED_SECONDS or not is_status_daemon_running(node):
            continue
        if overload := tuple(overload_findings(node)):
            yield from overload
        elif not any(
            node.name in nodes for nodes in (*hung_storages(cluster).values(), *suspected_storages(cluster).values())
        ):
            message = f"pvestatd on {node.name} has published no status for at least {span(seconds)}"
            cause = [f"a storage of {node.name} does not respond"] if has_blocked_storage(node) else []
            cause += [f"{node.name} is overloaded"] if node.load and node.load.is_overloaded else []
            yield STATUS_DAEMON_STALLED.finding(node.name, message, [*cause, _EFFECTS["pvestatd"]])


def is_status_daemon_running(node: ClusterNode) -> bool:
    """Check that pvestatd is known to be running on *node*."""
    return node.service("pvestatd").or_none is ServiceState.RUNNING
