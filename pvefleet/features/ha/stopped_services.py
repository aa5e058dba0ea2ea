"""HA services that are down: what they keep HA from doing, and how to start them.

The CRM and the LRM both need watchdog-mux, and watchdog-mux needs exclusive access to /dev/watchdog.
"""

from __future__ import annotations

from pvefleet.core.advice import Effect, Fix, manual_step, native_step, remark
from pvefleet.facts.host.services import HA_DAEMONS
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
from pvefleet.model.ha.state import HaModel, HaNode
from pvefleet.model.nodes.unit_failures import failure_lines
from pvefleet.model.services import ServiceState

WATCHDOG_MUX, CRM, LRM = HA_DAEMONS
_BUSY = "Device or resource busy"


def stopped_units(node: HaNode, *wanted: str) -> dict[str, ServiceState]:
    """Return the state of each of the *wanted* units that is known to be neither running nor starting."""
    if node.units is None:
        return {}
    states = {WATCHDOG_MUX: node.units.watchdog_mux, CRM: node.units.crm, LRM: node.units.lrm}
    return {unit: states[unit] for unit in wanted if not states[unit].is_up}


def why_no_crm_can_take_over(view: HaModel) -> str:
    """Return why waiting for a CRM master is futile; empty if there is a master, or if a member may become one."""
    members = [node for node in view.lrms if node.member]
    stopped = [stopped_units(node, WATCHDOG_MUX, CRM) for node in members]
    if view.has_active_master or not stopped or not all(stopped):
        return ""
    units = dict.fromkeys(next(iter(units)) for units in stopped)
    return f"no CRM master is active, and {' or '.join(units)} is down on every node"


def why_lrm_cannot_act(view: HaModel, name: str) -> str:
    """Return why the LRM on the node *name* cannot start or stop a guest, or an empty string."""
    stopped = next((stopped_units(node, WATCHDOG_MUX, LRM) for node in view.lrms if node.name == name), {})
    return next((f"{unit} is {state} on {name}" for unit, state in stopped.items()), "")


def start_services_fix(cluster: Cluster, view: HaModel, node: HaNode) -> Fix:
    """Return the fix that starts the stopped HA services of *node* in the right order; empty if that cannot help.

    While HA is disarmed, the LRM is left to ``ha.arm``, which has pre-checks.
    """
    units = stopped_units(node, WATCHDOG_MUX, CRM, *(() if view.known_disarm else (LRM,)))
    if not units or not is_pmxcfs_writable(cluster, node=node.name).met:
        return ()
    name, start = node.name, f"systemctl start {' '.join(units)}"
    if WATCHDOG_MUX not in units or not _has_logged(cluster, name, _BUSY):
        return (native_step(f"Start the HA services on {name}", start, node=name, effect=Effect.STARTS_UNIT),)
    return (
        remark("Another process has opened the watchdog device"),
        native_step(
            f"Find the process on {name}", "ls -l /proc/[0-9]*/fd/* 2>/dev/null | grep /dev/watchdog", node=name
        ),
        remark("Do not kill the process: the node would reset"),
        manual_step("stop and disable its service", condition="Unless its PID is 1"),
        manual_step(
            "set RuntimeWatchdogSec=off in /etc/systemd/system.conf or its drop-in", condition="If its PID is 1"
        ),
        native_step(f"reload systemd on {name}", "systemctl daemon-reexec", node=name, condition="After that change"),
        native_step(f"Then start the HA services on {name}", start, node=name, effect=Effect.STARTS_UNIT),
    )


def _has_logged(cluster: Cluster, name: str, error: str) -> bool:
    journal = with_advice_facts(cluster).node(name).journal_of(WATCHDOG_MUX).or_else(())
    return any(error in line for line in failure_lines(journal))
