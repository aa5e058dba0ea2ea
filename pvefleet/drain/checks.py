"""Is a node empty, in maintenance, or in service again? May a guest still go where the plan has it go?"""

from __future__ import annotations

from parsers.manager_status import ServiceStatus
from pvefleet.cluster.ha_status import Maintenance
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Check, Verdict, failed_permanently, first_unmet, unmet
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests import gates
from pvefleet.guests.guest_inventory import CONSOLES, guest_inventory
from pvefleet.ha.ha_rows import active_on, node_rows
from pvefleet.migration.destination import MigrationMode, destination

_MOST_NAMED = 5


def called_by_ha(view: HaView, node: str) -> str:
    """Return HA's word for a node. Where nobody manages, an old one counts only if it is ``maintenance``."""
    state = view.node_states.get(node, "online")
    return state if view.managed or state == "maintenance" else "online"


def in_maintenance(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is maintenance asked for, and have the HA manager and the node's agent taken it up?"""
    view = ha_view(facts, membership(facts))
    if view.manager is None:
        return unmet("the CRM status could not be read")
    if node not in view.manager.maintenance_requested:
        return unmet(f"{node} is not in maintenance mode")
    agent = next((one for one in view.agents if one.name == node), None)
    if agent is None or agent.status is None or agent.status.mode != "maintenance":
        return unmet(f"the LRM on {node} has not entered maintenance mode yet")
    state = view.node_states.get(node)
    return MET if state == "maintenance" else unmet(f"the CRM still reports the state of {node} as {state}")


def left_by_ha(facts: ClusterFacts, *, node: str) -> Verdict:
    """Have all active guests of HA left a node in maintenance, do they run on, and has its watchdog been let go?

    The word of ``ha-manager status`` for the watchdog is a guess; the node itself says whether it is held.
    """
    view = ha_view(facts, membership(facts))
    if view.manager is not None and node not in view.manager.maintenance_requested:
        return failed_permanently(f"maintenance mode on {node} was disabled outside this run")
    active = active_on(view, node)
    if active:
        more = f" and {len(active) - _MOST_NAMED} more" if len(active) > _MOST_NAMED else ""
        remaining = ", ".join(_progress(view, service) for service in active[:_MOST_NAMED])
        return unmet(f"HA resources still on {node}: {remaining}{more}")
    row = next((one for one in node_rows(view) if one.name == node), None)
    if row is None or row.maintenance is not Maintenance.DRAINED:
        return unmet(f"the LRM on {node} is unresponsive or has not released the watchdog")
    ours = (one for one in view.services.values() if one.maintenance_node == node)
    coming = next((one for one in ours if one.state == "started" and not one.running), None)
    return unmet(f"{coming.sid} is being started on {coming.node}") if coming else MET


def _progress(view: HaView, service: ServiceStatus) -> str:
    """Return a guest of HA that has not left yet, and how far it is."""
    agent = next((one for one in view.agents if one.name == service.node), None)
    results = agent.status.results if agent and agent.status else ()
    if any(one.sid == service.sid and one.state in ("migrate", "relocate") and one.exit_code for one in results):
        return f"{service.sid} (migration failed; see the task log)"
    return f"{service.sid} (moving to {service.target})" if service.target else f"{service.sid} ({service.state})"


def in_service(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is no maintenance asked for, and may HA start guests on the node again? Of one that is away nobody can say so."""
    view = ha_view(facts, membership(facts))
    if view.manager is None:
        return unmet("the CRM status could not be read")
    if node in view.manager.maintenance_requested:
        return unmet(f"{node} is in maintenance mode")
    state = called_by_ha(view, node)
    away = any(agent.name == node and agent.member is False for agent in view.agents)
    return MET if away or state == "online" else unmet(f"the CRM still reports the state of {node} as {state}")


def takes_guests(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is the node none that HA calls away, and that nobody empties? Nobody moves guests there, whosever they are."""
    view = ha_view(facts, membership(facts))
    state = called_by_ha(view, node)
    if state == "online" and view.manager is not None and node in view.manager.maintenance_requested:
        return unmet(f"maintenance mode was requested for {node}")
    return MET if state == "online" else unmet(f"the CRM reports the state of {node} as {state}")


def still_fits(facts: ClusterFacts, *, vmid: int, node: str, unverified: bool = False) -> Verdict:
    """Does still nothing keep the guest from the node that is to take it? Others have moved there meanwhile."""
    guest = next((one for one in guest_inventory(facts).guests if one.vmid == vmid), None)
    if guest is None:
        return unmet(f"guest {vmid} was not found in the guest list")
    fit = destination(facts, node, MigrationMode.MIGRATE).fit(guest)
    if fit.obstacles:
        return unmet(f"cannot migrate guest {vmid} to {node}: {fit.why}")
    if fit.doubts and not (unverified and fit.may_try):
        return unmet(f"it is unknown whether guest {vmid} can be migrated to {node}: {fit.why}")
    return MET


def holds_or_left(facts: ClusterFacts, *, checks: tuple[Check, ...], node: str, vmid: int) -> Verdict:
    """Do the checks hold, or has HA moved the guest away by itself? Then it is left as it is, where it is."""
    left = gates.taken(facts, node=node, vmids=(vmid,))
    return left if left.met else first_unmet(checks, facts)


def nothing_runs(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is it seen that no guest runs on the node, and that no task works there?"""
    seen = next((one for one in facts.responding_nodes if one.name == node), None)
    running = seen.guest_processes.value if seen and seen.guest_processes else None
    tasks = seen.marks.tasks.value if seen and seen.marks else None
    if running is None or tasks is None:
        return unmet(f"the running guests and tasks on {node} could not be read")
    guests = sorted(running.vms | running.containers)
    if guests:
        return unmet(f"guests still running on {node}: {', '.join(map(str, guests))}")
    busy = [task.upid.type for task in tasks if task.upid.type not in CONSOLES]
    return unmet(f"a task is still running on {node}: {busy[0]}") if busy else MET
