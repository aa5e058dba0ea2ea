"""Disarming HA by stopping its services in order. This is the only method while any node is older than Proxmox VE 9.2.

First all LRMs (``pve-ha-lrm``) are stopped: the CRM freezes their resources, and each LRM releases its watchdog. Then
the CRMs (``pve-ha-crm``) are stopped, the master last: without a master, an LRM would wait forever with its watchdog
armed. The services are also disabled. Otherwise a reboot or an update would start them, and the node could fence itself
in the middle of the work.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from pvefleet.engine.commands import Command
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.state import is_lrm_cleanly_stopped
from pvefleet.model.nodes.releases import lacks_disarm_command
from pvefleet.model.quorum import expected_votes as expected
from pvefleet.model.services import ServiceState
from pvefleet.model.verdict import MET, Verdict, unmet

LRM_UNIT, CRM_UNIT = "pve-ha-lrm", "pve-ha-crm"
_COMMAND_TIMEOUT, _LRM_STOP_TIMEOUT, _CRM_STOP_TIMEOUT = 15.0, 90.0, 70.0
"""A stopping LRM has its resources frozen within three cycles of 10 s. The CRM's unit allows it 65 s to stop."""
_LOCK_RENEWAL_SECONDS = "25"
"""The seconds in which a running LRM renews its lock twice."""

_STOP_CRM = """\
set -u
held() {
  find /etc/pve/priv/lock -maxdepth 1 -name 'ha_agent_*_lock' -mmin -60 -printf '%f %T@\\n'
}
# An LRM releases its lock after it has released its watchdog. The lock of a dead LRM is never renewed.
before=$(held)
if [ -n "$before" ]; then
  sleep "$1"
  if renewed=$(held | grep -vxF "$before"); then
    echo "cannot stop the CRM: an LRM is still active and holds ${renewed%% *}"
    exit 1
  fi
fi
systemctl disable --now pve-ha-crm
"""


def all_support_disarm(cluster: Cluster) -> bool:
    """Return whether every responding node supports ``disarm-ha``. Any node may become the master."""
    return all(
        node.version.or_none and not lacks_disarm_command(node.version.value.version)
        for node in cluster.responding_nodes
    )


def service_stop_order(cluster: Cluster) -> tuple[str, ...]:
    """Return the online nodes in the order in which their HA services are stopped: the master last."""
    master = cluster.ha.master
    return tuple(sorted(expected.online_nodes(cluster), key=lambda name: (name == master, name)))


def stop_commands(nodes: Sequence[str]) -> tuple[Command, ...]:
    """Return the commands that stop the HA services on *nodes*, in that order. All LRMs stop at the same time."""
    line = f"systemctl disable --now {CRM_UNIT} (after all LRMs have stopped)"
    argv = ("/bin/sh", "-c", _STOP_CRM, "pvefleet-disarm", _LOCK_RENEWAL_SECONDS)
    return (
        *(Command(node, ("systemctl", "stop", "--no-block", LRM_UNIT), _COMMAND_TIMEOUT) for node in nodes),
        *(Command(node, ("systemctl", "disable", "--now", LRM_UNIT), _LRM_STOP_TIMEOUT) for node in nodes),
        *(Command(node, argv, _CRM_STOP_TIMEOUT + float(_LOCK_RENEWAL_SECONDS), note=line) for node in nodes),
    )


def start_commands(nodes: Sequence[str]) -> tuple[Command, ...]:
    """Return the commands that start the HA services on *nodes* again, in reverse order."""
    units = ((unit, node) for unit in (CRM_UNIT, LRM_UNIT) for node in reversed(nodes))
    return tuple(Command(node, ("systemctl", "enable", "--now", unit), _COMMAND_TIMEOUT) for unit, node in units)


def nodes_with_stopped_lrm(cluster: Cluster) -> tuple[str, ...]:
    """Return the online nodes whose LRM was stopped cleanly."""
    online = expected.online_nodes(cluster)
    return tuple(lrm.name for lrm in cluster.ha.lrms if lrm.name in online and is_lrm_cleanly_stopped(lrm))


def can_stop_ha_services(cluster: Cluster, *, offline: Collection[str] = ()) -> Verdict:
    """Check that every LRM can stop: the master and all running LRMs update their status. Some may be stopped already.

    The command queue must be empty. If a stopping LRM began a queued migration, neither the migration nor the stop
    would finish. The nodes in *offline* are skipped.
    """
    view = cluster.ha
    queue = view.command_queue
    if queue is None:
        return unmet("the CRM command queue could not be read")
    if queue.lines:
        return unmet(f"the CRM has not processed this queued command yet: {queue.lines[0]}")
    lrms = [lrm for lrm in view.lrms if lrm.name not in offline]
    unknown = next((lrm.name for lrm in lrms if lrm.units is None), None)
    if unknown:
        return unmet(_unknown_state_message(unknown))
    stopped_lrms = set(nodes_with_stopped_lrm(cluster))
    if not stopped_lrms:
        return cluster_health.is_ha_settled(cluster, except_nodes=offline)
    running_lrms = [lrm for lrm in lrms if lrm.name not in stopped_lrms]
    if running_lrms and not view.has_active_master:
        return unmet(
            f"no CRM master is active, so the LRM on {running_lrms[0].name} could not stop or release its watchdog"
        )
    unresponsive = next((lrm.name for lrm in running_lrms if not lrm.is_fresh), None)
    return unmet(f"the LRM on {unresponsive} is not updating its status") if unresponsive else MET


def are_ha_services_stopped(cluster: Cluster, *, offline: Collection[str] = ()) -> Verdict:
    """Check that the CRM and LRM are stopped on every node and that no watchdog is armed.

    The nodes in *offline* are skipped for as long as they are offline.
    """
    skipped = set(offline).intersection(cluster_health.offline_and_unreachable(cluster)) if offline else ()
    nodes = [node for node in cluster.nodes if node.name not in skipped]
    states = {(unit, node.name): node.service(unit) for unit in (LRM_UNIT, CRM_UNIT) for node in nodes}
    unknown = next((name for (_, name), state in states.items() if not state.is_read), None)
    if unknown:
        return unmet(_unknown_state_message(unknown))
    for (unit, name), state in states.items():
        if state.value is not ServiceState.STOPPED:
            return unmet(f"{unit} on {name} is {state.value}")
    armed = [name for name in cluster_health.armed_nodes(cluster) if name not in skipped]
    return unmet(cluster_health.describe_watchdog(cluster, armed[0])) if armed else MET


def _unknown_state_message(node: str) -> str:
    return f"the state of the HA services on {node} is unknown"


def are_lrms_active(cluster: Cluster) -> Verdict:
    """Check that the LRM is active on every online node. An LRM that is still stopping does not count."""
    online = expected.online_nodes(cluster)
    for lrm in cluster.ha.lrms:
        if lrm.name in online and lrm.units is None:
            return unmet(_unknown_state_message(lrm.name))
        if lrm.name in online and lrm.units and lrm.units.lrm is not ServiceState.RUNNING:
            return unmet(f"{LRM_UNIT} on {lrm.name} is {lrm.units.lrm}")
    return MET
