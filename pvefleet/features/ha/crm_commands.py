"""CRM commands that move guests. ``ha-manager`` exits 0 even if the CRM refuses or loses one; only its journal tells.

The CRM reads its queue once per 10 s cycle, and keeps one command per resource until the resource's state changes. It
carries out a command only if the resource is in state ``started`` or ``stopped``.
"""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.findings.drain import HA_NOT_PROCESSING_COMMANDS
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Verdict, blocked, failed_permanently, unmet

_ATTEMPTS, _ACCEPT_SECONDS = 4, 25
"""Each attempt gives the CRM a little over two cycles to accept the command."""

_MOVE = shell_script(__package__, "crm_move.sh", ATTEMPTS=_ATTEMPTS, ACCEPT_SECONDS=_ACCEPT_SECONDS, REFUSED=REFUSED)


def crm_move_command(through: str, verb: str, sid: str, pve_name: str) -> Command:
    """Return the command that runs crm_move.sh on the master node *through*."""
    argv = ("/bin/sh", "-c", _MOVE, "pvefleet-move", verb, sid, pve_name)
    note = f"ha-manager crm-command {verb} {sid} {pve_name}"
    return Command(through, argv, 2.0 * _ATTEMPTS * _ACCEPT_SECONDS, note=note, may_refuse=True)


def crm_accepts_commands(cluster: Cluster) -> Verdict:
    """Check that the CRM processes commands: HA is not disarmed, and a master is active if there are HA resources.

    A disarmed CRM drops commands. Without HA resources there is no active master, and the first command activates one.
    """
    view = cluster.ha
    if view.manager is None:
        return unmet("the CRM status (manager_status) could not be read")
    if view.manager.disarm:
        why = f"HA is {view.manager.disarm.state}, so HA commands would exit 0 but have no effect"
        may_be_armed = view.command_queue is None or bool(view.command_queue.lines)
        return unmet(why) if may_be_armed else blocked(why)
    return (
        unmet("no CRM master is active, so HA commands would stay queued")
        if view.has_resources and not view.has_active_master
        else MET
    )


def resource_accepts_commands(cluster: Cluster, *, sid: str) -> Verdict:
    """Check that the resource is in its requested state, ``started`` or ``stopped``, in which HA accepts commands."""
    view = cluster.ha
    service, resource = view.services.get(sid), view.resources.or_else({}).get(sid)
    wanted = "stopped" if resource and resource.state in ("stopped", "disabled") else "started"
    if service is None:
        return unmet(f"the CRM does not manage {sid}")
    if service.state == "error":
        return failed_permanently(f"HA resource {sid} is in error state")
    if service.state != wanted:
        return unmet(f"HA resource {sid} is in state {service.state}, in which the CRM drops commands")
    return MET


def is_resource_on_node(cluster: Cluster, *, sid: str, node: str) -> Verdict:
    """Check that HA has moved the resource to *node*. If the resource is back on its old node, the move has failed."""
    view = cluster.ha
    service = view.services.get(sid)
    if service is None:
        return unmet(f"the CRM does not manage {sid}")
    if service.state in ("migrate", "relocate"):
        return unmet(f"HA is still moving {sid} from {service.node} to {service.target}")
    if service.node == node:
        return MET
    queue = view.command_queue
    status_written_at = (view.manager.timestamp if view.manager else None) or 0
    # The CRM rewrites the queue at the start of every cycle and its status at the end, usually in the same second.
    if queue is not None and queue.changed_at is not None and (queue.lines or status_written_at < queue.changed_at):
        return unmet("the CRM is still processing its command queue")
    reason = f"HA did not move {sid}; see the migration task log on {service.node}"
    return Verdict(False, reason, final=True, needs_second_poll=True)


def idle_crm_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding if the CRM would not process a command."""
    verdict = crm_accepts_commands(cluster)
    if not verdict.met:
        yield HA_NOT_PROCESSING_COMMANDS.finding(cluster.name or "cluster", verdict.why)
