"""HA disarmed by stopping its services in order: all there is before Proxmox VE 9.2, and while one node is older.

First every agent (``pve-ha-lrm``): the manager freezes its guests, and it lets go of its watchdog. Then the managers
(``pve-ha-crm``), the one in office last: without it an agent waits for ever, and its watchdog stays armed. They are
disabled as well: a node that reboots or is updated would start them, and reset itself in the middle of the work.
"""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.cluster import cluster_health
from pvefleet.cluster import expected_votes as expected
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.stopped_agents import rests
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.engine.procedure import Command
from pvefleet.facts.cluster_facts import ClusterFacts

AGENT, MANAGER = "pve-ha-lrm", "pve-ha-crm"
_DISARMS_SINCE = (9, 2)
"""The first release of Proxmox VE whose manager can be told to disarm HA (pve-ha-manager 5.1.3)."""
_SECONDS, _AGENT_SECONDS, _MANAGER_SECONDS = 15.0, 90.0, 70.0
"""An agent that stops has its guests frozen within three rounds of 10 s; a manager is given 65 s by its unit."""
_ROUNDS = "25"
"""Seconds in which an agent that lives has renewed its lock twice."""

_STOP_MANAGER = """\
set -u
held() {
  find /etc/pve/priv/lock -maxdepth 1 -name 'ha_agent_*_lock' -mmin -60 -printf '%f %T@\\n'
}
# An agent gives its lock up when it has let go of its watchdog. The lock that a dead one has left is never renewed.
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


def can_be_told(facts: ClusterFacts) -> bool:
    """Has every node a release whose manager can be told to disarm HA? Any of them may become the manager."""
    return all(node.version.value and not is_older(node.version.value.version) for node in facts.responding_nodes)


def is_older(version: str) -> bool:
    """Is this a release of Proxmox VE whose manager cannot be told?"""
    return tuple(int(part) for part in version.split(".")[:2] if part.isdigit()) < _DISARMS_SINCE


def order(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the members in the order in which their services are stopped: the manager's node last."""
    view = ha_view(facts, membership(facts))
    master = view.manager.master_node if view.manager else None
    return tuple(sorted(expected.present(facts), key=lambda name: (name == master, name)))


def stop(nodes: Sequence[str]) -> tuple[Command, ...]:
    """Return what stops the services of *nodes*, which are in their order. All agents stop at the same time."""
    line = f"systemctl disable --now {MANAGER} (after all LRMs have stopped)"
    argv = ("/bin/sh", "-c", _STOP_MANAGER, "pvefleet-disarm", _ROUNDS)
    return (
        *(Command(node, ("systemctl", "stop", "--no-block", AGENT), _SECONDS) for node in nodes),
        *(Command(node, ("systemctl", "disable", "--now", AGENT), _AGENT_SECONDS) for node in nodes),
        *(Command(node, argv, _MANAGER_SECONDS + float(_ROUNDS), note=line) for node in nodes),
    )


def start(nodes: Sequence[str]) -> tuple[Command, ...]:
    """Return what starts them again, in the reverse order."""
    units = ((unit, node) for unit in (MANAGER, AGENT) for node in reversed(nodes))
    return tuple(Command(node, ("systemctl", "enable", "--now", unit), _SECONDS) for unit, node in units)


def resting(facts: ClusterFacts, view: HaView) -> tuple[str, ...]:
    """Return the members whose agents were stopped in good order."""
    here = expected.present(facts)
    return tuple(agent.name for agent in view.agents if agent.name in here and rests(agent))


def may_stop(facts: ClusterFacts) -> Verdict:
    """Would every agent stop? It takes a manager that reports, and agents that do; some may rest already.

    An order that waits could have a guest moved by an agent that is on its way out: neither would come to its end.
    """
    view = ha_view(facts, membership(facts))
    waiting = view.files.commands.value if view.files else None
    if waiting is None:
        return unmet("the CRM command queue could not be read")
    if waiting.lines:
        return unmet(f"the CRM has not processed this queued command yet: {waiting.lines[0]}")
    unseen = next((agent.name for agent in view.agents if agent.units is None), None)
    if unseen:
        return unmet(_unseen(unseen))
    still = set(resting(facts, view))
    if not still:
        return cluster_health.ha_settled(facts)
    awake = [agent for agent in view.agents if agent.name not in still]
    if awake and not view.managed:
        return unmet(f"no CRM master is active, so the LRM on {awake[0].name} could not stop or release its watchdog")
    silent = next((agent.name for agent in awake if not agent.fresh), None)
    return unmet(f"the LRM on {silent} is not updating its status") if silent else MET


def stopped(facts: ClusterFacts) -> Verdict:
    """Does no HA service run any more, on any node, and nobody hold a watchdog?"""
    units = {node.name: node.ha.units.value if node.ha else None for node in facts.nodes}
    unseen = next((name for name, one in units.items() if one is None), None)
    if unseen:
        return unmet(_unseen(unseen))
    agents = [(AGENT, name, one.lrm) for name, one in units.items() if one]
    managers = [(MANAGER, name, one.crm) for name, one in units.items() if one]
    for unit, name, state in (*agents, *managers):
        if state != "inactive":
            return unmet(f"{unit} on {name} is {state}")
    armed = cluster_health.armed_nodes(facts)
    return unmet(cluster_health.watchdog_said(facts, armed[0])) if armed else MET


def _unseen(node: str) -> str:
    return f"the state of the HA services on {node} is unknown"


def started(facts: ClusterFacts) -> Verdict:
    """Does every member's agent run? One that is still on its way out does not."""
    here = expected.present(facts)
    for agent in ha_view(facts, membership(facts)).agents:
        if agent.name in here and agent.units is None:
            return unmet(_unseen(agent.name))
        if agent.name in here and agent.units and agent.units.lrm != "active":
            return unmet(f"{AGENT} on {agent.name} is {agent.units.lrm}")
    return MET
