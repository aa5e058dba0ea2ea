"""The report of ``cluster.exec``: the result of one shell command on each node."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from pvefleet.core.errors import ExitCode, Unreachable, worst_exit
from pvefleet.core.node import CommandResult, Outcome


@dataclass(frozen=True, slots=True)
class Execution:
    """The command's result on one node.

    Attributes:
        node: the node's name.
        via: the route by which the node was reached.
        exit: the command's exit status; None if it is unknown.
        stdout, stderr: the command's output, with undecodable bytes replaced.
        error: why there is no result; empty if there is one.
        hint: what to do about the error.
        seconds: the duration.
    """

    node: str
    via: str
    exit: int | None
    stdout: str
    stderr: str
    error: str
    hint: str
    seconds: float


@dataclass(frozen=True, slots=True)
class ExecReport:
    """The command's result on each node, in the order in which the nodes were named.

    Attributes:
        command: the command that was run.
        nodes: one entry per node.
        exit_code: 0 if it succeeded on all nodes, 22 if an outcome is unknown, 11 if no node was reached, else 20.
    """

    command: str
    nodes: tuple[Execution, ...]
    exit_code: ExitCode


def exec_report(command: str, outcomes: Sequence[Outcome[CommandResult]]) -> ExecReport:
    """Build the report for *command* from its outcome on each node."""
    codes: list[ExitCode] = []
    rows = []
    for outcome in outcomes:
        result, error = outcome.value, outcome.error
        if error is not None:
            codes.append(ExitCode.STOPPED_MIDWAY if isinstance(error, Unreachable) else error.exit_code)
        elif result is not None and result.exit != 0:
            codes.append(ExitCode.STOPPED_MIDWAY)
        rows.append(
            Execution(
                node=outcome.node,
                via=outcome.via,
                exit=result.exit if result else None,
                stdout=result.text if result else "",
                stderr=result.error_text if result else "",
                error=error.message if error else "",
                hint=error.hint if error else "",
                seconds=round(outcome.seconds, 3),
            )
        )
    reached_none = all(isinstance(outcome.error, Unreachable) for outcome in outcomes)
    return ExecReport(command, tuple(rows), ExitCode.NO_NODE_READ if reached_none else worst_exit(codes))
