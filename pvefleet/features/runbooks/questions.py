"""The conditions that a run puts to the model, instead of running their shell tests."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.features.runbooks.filled import Condition
from pvefleet.model.cluster import Cluster
from pvefleet.model.services import ServiceState

_SERVICE_STATES = {
    "active": (ServiceState.RUNNING,),
    "inactive": (ServiceState.STOPPED, ServiceState.FAILED),
    "down": (ServiceState.STOPPED, ServiceState.FAILED, ServiceState.RESTARTING),
}


def is_met(condition: Condition, cluster: Cluster) -> bool:
    """Answer the question of *condition* for its node. Raise Unread if the answer is unknown."""
    node, (name, *subjects) = cluster.node(condition.test.node), condition.question
    if name in _SERVICE_STATES:
        return node.service(subjects[0]).value in _SERVICE_STATES[name]
    vmids = set(map(int, subjects))
    # The target of a migration has a process before it owns the guest.
    is_owner = vmids <= node.own_vmids.value
    return is_owner and (name == "located" or vmids <= node.guest_processes.value.running)


def for_step_selection(condition: Condition) -> Condition:
    """Return *condition* as ``if`` uses it. A service in a restart loop needs a repair, although it has not stopped."""
    if condition.question[:1] == ("inactive",):
        return replace(condition, question=("down", *condition.question[1:]))
    return condition
