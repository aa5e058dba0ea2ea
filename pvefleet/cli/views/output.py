"""The output formats of a report."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from enum import StrEnum
from typing import TypeVar

T = TypeVar("T")


class Output(StrEnum):
    """The values of ``-o``. TABLES is the default."""

    TABLES = "tables"
    JSON = "json"
    WIDE = "wide"
    """Tables with all columns, however wide the terminal is, and plans with all details."""
    HTML = "html"
    """One self-contained page."""
    NAME = "name"
    """Only the names, one per line, for use in shell loops."""


PLAN_OUTPUT = ContextVar("plan_output", default=Output.TABLES)
"""The format of a plan that is shown before a prompt. Such a plan is always text."""


@contextmanager
def set_within(variable: ContextVar[T], value: T) -> Iterator[None]:
    """Give *variable* the *value* until the block ends."""
    token = variable.set(value)
    try:
        yield
    finally:
        variable.reset(token)


def plan_format(output: Output) -> AbstractContextManager[None]:
    """Apply a task's ``-o wide`` to the plans that the task shows while it runs."""
    return set_within(PLAN_OUTPUT, Output.WIDE if output is Output.WIDE else Output.TABLES)


PARENT_CLUSTER_VARIABLE = "PVEFLEET_PARENT_CLUSTER"
"""Set for a command that a runbook starts, to the runbook's cluster. The runbook then prints the ``next:`` line."""
PARENT_CLUSTER: ContextVar[str | None] = ContextVar("parent_cluster", default=None)
"""The value of that variable; None if the operator has started the command."""


def inherited_output(variables: Mapping[str, str]) -> AbstractContextManager[None]:
    """Print as a step of a runbook, if the environment *variables* say that a runbook has started the task."""
    return set_within(PARENT_CLUSTER, variables.get(PARENT_CLUSTER_VARIABLE))
