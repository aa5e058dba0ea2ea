"""The second start of a container, with ``--debug``. Only LXC's debug log has the output of a hook that has failed.

The first start does not use that option. The container would then run in the unit ``pve-container-debug@VMID`` and log
to /run until it stops, while a reboot from within restarts ``pve-container@VMID``.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

from pvefleet.engine.commands import Command
from pvefleet.engine.steps import VerboseRetry
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.runs.detached_tasks import task_on

_SUCCEEDED = "the first start failed, and a second start with --debug succeeded; LXC logs to /run/pve until a restart"


def debug_retry(containers: Mapping[str, int]) -> VerboseRetry | None:
    """Return the retry for the VMIDs of *containers*, by the names of the tasks that start them."""
    return VerboseRetry(partial(_debug_starts, containers=containers), _SUCCEEDED) if containers else None


def _debug_starts(
    cluster: Cluster, commands: Sequence[Command], *, containers: Mapping[str, int]
) -> tuple[Command, ...]:
    return tuple(
        with_debug(command)
        for command in commands
        if command.queued and command.queued.name in containers
        if _needs_debug_start(cluster, command.node, command.queued.name, containers[command.queued.name])
    )


def _needs_debug_start(cluster: Cluster, node: str, task: str, vmid: int) -> bool:
    """Check that LXC itself has failed to start a container that is known to be stopped and outside HA."""
    failed, guest = task_on(cluster, node=node, task=task), cluster.guests_by_vmid.get(vmid)
    if failed is None or f"startup for container '{vmid}' failed" not in failed.last_lines:
        return False
    if guest is None or guest.conf is None or guest.conf.get("debug") == "1":
        return False
    return guest.ha_managed.is_no and guest.node == node and guest.state is GuestState.STOPPED


def with_debug(command: Command) -> Command:
    """Return a ``pct start``, or a script that ends with one, with ``--debug``."""
    if command.argv[0] == "pct":
        return replace(command, argv=(*command.argv, "--debug"))
    shell, option, script, *arguments = command.argv
    argv = (shell, option, f"{script.rstrip()} --debug\n", *arguments)
    return replace(command, argv=argv, note=f"{command.note} --debug")
