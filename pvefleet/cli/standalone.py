"""Refuse a task that needs a cluster on a standalone host, instead of reporting its missing corosync as a fault."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.cli.fleet import Fleet
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Refused
from pvefleet.core.task_call import TaskCall


def require_cluster(fleet: Fleet, alternative: str) -> None:
    """Raise Refused if the only node is in no cluster. *alternative* is a command, in which ``{node}`` is that node."""
    if len(fleet.entries) != 1 or not replace(fleet, record=None).facts().is_standalone:
        return
    node = fleet.entries[0].name
    instead = pvefleet_step(
        "on a standalone host, use", TaskCall(alternative).map(lambda argument: argument.format(node=node))
    )
    raise Refused(f"this command needs a cluster, but {node} is a standalone host", hint=alternative and instead)
