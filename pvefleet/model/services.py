"""What state is a service in on a node? Each of the sections UNIT_STATES, HA and HEALTH answers that."""

from __future__ import annotations

from enum import StrEnum

from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.demand import if_polled
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.host.services import BOOT_SECONDS, UNIT_STATES, UnitStatus
from pvefleet.facts.observation import NOT_KEPT, Problem, ProblemKind, Seen
from pvefleet.facts.pve.ha import HA


class ServiceState(StrEnum):
    """The state of a service. The values appear in reports, and are systemd's terms where it has one."""

    RUNNING = "active"
    STARTING = "activating"
    """Starting, or queued behind other units. The service will run without any further command."""
    RESTARTING = "restarting"
    """In a loop: the service fails again and again, and systemd restarts it each time."""
    STOPPING = "deactivating"
    STOPPED = "inactive"
    FAILED = "failed"

    @property
    def is_up(self) -> bool:
        """Whether the service is running or about to run."""
        return self in (ServiceState.RUNNING, ServiceState.STARTING)


def service_state(node: NodeFacts, unit: str) -> Seen[ServiceState]:
    """Return the state of *unit*, which is one of ``UNITS``, on *node*."""
    return _unit_status(node, unit).map(lambda status: _state_of(status, node))


def may_be_booting(node: NodeFacts, unit: str, seconds: float = BOOT_SECONDS) -> bool:
    """Check that *node* has booted within *seconds*, and that *unit* is not known to be down.

    The boot may then be the reason why the service does not work yet.
    """
    state = service_state(node, unit).or_none
    return node.machine.is_read and node.machine.value.uptime < seconds and (state is None or state.is_up)


def is_start_overdue(node: NodeFacts, unit: str) -> bool:
    """Check that *unit* is still queued behind other units, although the boot should have ended."""
    status = _unit_status(node, unit).or_none
    return status is not None and status.is_queued and not may_be_booting(node, unit)


def is_shutting_down(node: NodeFacts) -> bool:
    """Check that systemd has queued the stop of pmxcfs. That waits for the guests and the other services."""
    status = _unit_status(node, "pve-cluster").or_none
    return status is not None and status.has_job and status.active_state == "active"


def is_disabled(node: NodeFacts, unit: str) -> bool:
    """Check that *unit* is known not to start at a boot."""
    status = _unit_status(node, unit).or_none
    return status is not None and status.is_disabled


def _unit_status(node: NodeFacts, unit: str) -> Seen[UnitStatus]:
    # These sections share the source, so a poll of any of them serves.
    if HA in node.sections:
        units = node[HA].units
    elif HEALTH in node.sections:
        with if_polled():
            units = node[HEALTH].units
    else:
        units = node[UNIT_STATES]
    if units.is_read and unit in units.value:
        return Seen(units.source, units.value[unit])
    return Seen(units.source, problem=units.problem or Problem(ProblemKind.NOT_READ, NOT_KEPT))


def _state_of(status: UnitStatus, node: NodeFacts) -> ServiceState:
    if status.is_looping(node.machine.or_none):
        return ServiceState.RESTARTING
    return ServiceState.STARTING if status.is_queued else ServiceState(status.active_state)
