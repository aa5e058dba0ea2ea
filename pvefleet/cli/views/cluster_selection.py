"""Add ``-H @CLUSTER`` to the printed commands of a task that acts on another cluster than the default one."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from pvefleet.core.advice import NextStep
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_traits import traits_of

SELECTED_CLUSTER: ContextVar[str] = ContextVar("selected_cluster", default="")
"""The cluster of the running task; empty if a command without ``-H`` acts on that cluster too."""
_READS_A_FILE = frozenset({"--offline", "--replay"})


@contextmanager
def selected_cluster(name: str) -> Iterator[None]:
    """Make the commands that the block prints select the cluster *name*, unless *name* is empty."""
    token = SELECTED_CLUSTER.set(name)
    try:
        yield
    finally:
        SELECTED_CLUSTER.reset(token)


def with_cluster_selection(command: str) -> str:
    """Return *command* with ``-H @CLUSTER`` if it is a pvefleet command that would act on the default cluster."""
    cluster = SELECTED_CLUSTER.get()
    if not (cluster and command.startswith(f"{PROGRAM} ")):
        return command
    arguments = command.removeprefix(f"{PROGRAM} ")
    task, *options = arguments.partition(" -- ")[0].split()
    has_source = any(option.partition("=")[0] in (*_READS_A_FILE, "-H", "--hosts") for option in options)
    if has_source or not traits_of(task).uses_default_cluster:
        return command
    return f"{PROGRAM} -H {shlex.quote(f'@{cluster}')} {arguments}"


def json_with_cluster_selection(record: dict[str, Any]) -> dict[str, Any]:
    """Return the JSON object of a report, a finding or a step with the selection in its commands."""
    if not SELECTED_CLUSTER.get():
        return record
    commands = {step.command for step in record.get("advice") or () if isinstance(step, NextStep) and step.command}

    def rewrite(text: str) -> str:
        # The texts are rendered from the advice, where a command ends a sentence.
        for command in commands:
            selected = with_cluster_selection(command)
            text = text.replace(f"{command}. ", f"{selected}. ")
            text = text.removesuffix(command) + selected if text.endswith(command) else text
        return with_cluster_selection(text)

    changed: dict[str, Any] = {}
    for key in record.keys() & {"command", "commands", "next_command", "fix", "next"}:
        value = record[key]
        if type(value) is str:
            changed[key] = rewrite(value)
        elif isinstance(value, tuple):
            changed[key] = [rewrite(item) if type(item) is str else item for item in value]
    return record | changed
