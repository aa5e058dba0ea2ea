"""HA's failback setting, which belongs to a resource, or to its group up to Proxmox VE 8."""

from __future__ import annotations

from collections.abc import Collection

from parsers.ha_groups_cfg import HaGroup
from parsers.ha_resources_cfg import HaResource
from pvefleet.core.task_call import TaskCall
from pvefleet.model.ha.state import HaModel


def failback_group(ha: HaModel, resource: HaResource) -> HaGroup | None:
    """Return the HA group whose ``nofailback`` setting applies to the resource, if there is one."""
    return ha.groups.or_else({}).get(resource.group or "")


def failback_enabled(ha: HaModel, resource: HaResource) -> bool:
    """Whether HA may migrate the resource when a preferred node returns."""
    if resource.state == "ignored":
        return False
    if group := failback_group(ha, resource):
        return not group.nofailback
    return ha.all_support_rules is not False and resource.failback is not False


def has_failback(ha: HaModel, vmid: int) -> bool:
    """Check that the guest is an HA resource whose failback is enabled."""
    return any(
        resource.vmid == vmid and failback_enabled(ha, resource) for resource in ha.resources.or_else({}).values()
    )


def failback_commands(ha: HaModel, vmids: Collection[int], setting: str) -> list[TaskCall]:
    """Return the commands that set the guests' failback to ``yes`` or ``no``."""
    resources = [resource for resource in ha.resources.or_else({}).values() if resource.vmid in vmids]
    groups = sorted({resource.group or "" for resource in resources if failback_group(ha, resource)})
    commands = [TaskCall("ha.set-group", group) for group in groups]
    if others := [str(resource.vmid) for resource in resources if not failback_group(ha, resource)]:
        commands.append(TaskCall("ha.set", ",".join(others)))
    return [command.plus("--failback", setting) for command in commands]
