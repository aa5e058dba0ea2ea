"""Detect resources that block the CRM, because their guests are no longer on the node that HA has fenced.

This happens if a node fails at the end of a migration, before its LRM has reported the result. The CRM then tries to
recover a configuration file that does not exist. That error ends each of its rounds before the status is written.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from pvefleet.core.advice import NextStep, native_step, pvefleet_step, remark
from pvefleet.core.task_call import TaskCall
from pvefleet.features.ha.report import ManagerState
from pvefleet.features.ha.report_rows import manager_state
from pvefleet.features.ha.stopped_services import CRM, stopped_units
from pvefleet.model.ha.state import HaModel


def blocking_resources(view: HaModel) -> dict[str, str]:
    """Map each resource that blocks the CRM master to the node that has its configuration.

    The resource's state proves nothing: if the CRM fences the node within one round, ``fence`` is never written.
    """
    if not view.quorate or manager_state(view) is not ManagerState.SILENT:
        return {}
    if not any(node.name == view.master and node.member and not stopped_units(node, CRM) for node in view.lrms):
        return {}
    return {
        sid: owner[0]
        for sid, resource in sorted(view.resources.or_else({}).items())
        if (service := view.services.get(sid)) and resource.state != "ignored"
        if (owner := view.owner(resource.vmid)) and owner[0] != service.node
    }


def unblocking_steps(view: HaModel, blocking: Mapping[str, str]) -> Iterator[NextStep]:
    """Yield the steps that make the CRM forget the resources' nodes. The resources keep their settings and rules."""
    node, resources = view.source_node, view.resources.or_else({})
    yield remark("The CRM cannot recover a guest that has left the fenced node, and does no other work meanwhile")
    for fenced in sorted({view.services[sid].node for sid in blocking}):
        yield pvefleet_step(f"Confirm that {fenced} is down or has rebooted", TaskCall("node.evidence", fenced))
    for sid in blocking:
        yield native_step(f"Let HA ignore {sid}, on {node}", f"ha-manager set {sid} --state ignored", node=node)
    for sid in blocking:
        vmid = resources[sid].vmid
        yield pvefleet_step(f"Remove any lock that a migration has left on {sid}", TaskCall("guest.unlock", vmid))
        yield native_step(
            f"restore the requested state of {sid}, on {node}",
            f"ha-manager set {sid} --state {resources[sid].state or 'started'}",
            node=node,
            condition="When ha.status shows an active CRM master again",
        )
