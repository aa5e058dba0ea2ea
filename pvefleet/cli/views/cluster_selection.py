"""Add ``-H @CLUSTER`` to the printed commands of a task that acts on another cluster than the default one."""

from __future__ import annotations

from contextlib import AbstractContextManager
from contextvars import ContextVar
from dataclasses import replace
from typing import Any

from pvefleet.cli.views.output import set_within
from pvefleet.core.advice import Fix, NextStep, fix_text, hint_text
from pvefleet.core.task_call import TaskCall
from pvefleet.core.task_traits import traits_of

SELECTED_CLUSTER: ContextVar[str] = ContextVar("selected_cluster", default="")
"""The cluster of the running task; empty if a command without ``-H`` acts on that cluster too."""
_SELECT_A_SOURCE = ("--offline", "--replay", "-H", "--hosts")


def selected_cluster(name: str) -> AbstractContextManager[None]:
    """Make the commands that the block prints select the cluster *name*, unless *name* is empty."""
    return set_within(SELECTED_CLUSTER, name)


def with_cluster_selection(command: str) -> str:
    """Return *command* with ``-H @CLUSTER`` if it is a pvefleet command that would act on the default cluster."""
    cluster = SELECTED_CLUSTER.get()
    if not (cluster and isinstance(command, TaskCall)) or any(map(command.has_option, _SELECT_A_SOURCE)):
        return command
    return command.on(f"@{cluster}") if traits_of(command.task).uses_default_cluster else command


def with_selection_in(steps: Fix) -> Fix:
    """Return *steps* with the selection in their commands."""
    return tuple(replace(step, command=with_cluster_selection(step.command)) for step in steps)


def json_with_cluster_selection(record: dict[str, Any]) -> dict[str, Any]:
    """Return the JSON object of a report, a finding or a step with the selection in its commands."""
    if not SELECTED_CLUSTER.get():
        return record
    changed: dict[str, Any] = {}
    for key, value in record.items():
        if isinstance(value, TaskCall):
            changed[key] = with_cluster_selection(value)
        elif key == "commands":
            changed[key] = [with_cluster_selection(item) for item in value]
    # These texts are rendered from the advice.
    advice = with_selection_in(tuple(step for step in record.get("advice") or () if isinstance(step, NextStep)))
    if advice and "fix" in record:
        changed["fix"] = fix_text(advice)
    if advice and "next" in record:
        changed["next"] = [hint_text(step) for step in advice]
    return record | changed
