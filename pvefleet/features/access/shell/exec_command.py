"""``cluster.exec``: run one shell command on several nodes."""

from __future__ import annotations

from pvefleet.cli.fleet import Fleet
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import LocalFailure, UsageError
from pvefleet.core.inventory import MAX_TIMEOUT_SECONDS
from pvefleet.core.node import CommandResult, Node
from pvefleet.core.task_call import TaskCall
from pvefleet.features.access.shell.report import ExecReport, exec_report


def execute(fleet: Fleet, command: str, seconds: str) -> ExecReport:
    """Run *command*, or the text after ``--``, with ``/bin/sh`` on all targets in parallel."""
    if bool(command) == bool(fleet.remainder):
        raise UsageError(
            "cluster.exec requires exactly one command, either after -- or with --command",
            hint=pvefleet_step("", TaskCall("-H pve01,pve02 cluster.exec -- uptime -p"), condition="for example"),
        )
    text = command or fleet.remainder
    try:
        limit = float(seconds) if seconds else fleet.policy.command_seconds
    except ValueError:
        limit = 0.0
    if not 0 < limit <= MAX_TIMEOUT_SECONDS:
        raise UsageError(f"--timeout must be more than 0 and at most {MAX_TIMEOUT_SECONDS} seconds, not {seconds!r}")

    def work(node: Node) -> CommandResult:
        return node.run(("/bin/sh", "-c", text), timeout=limit)

    try:
        return exec_report(text, fleet.fan_out(work, nodes=fleet.target_nodes(), seconds=limit))
    except LocalFailure as error:
        raise LocalFailure(f"{error.message}; the command may have run on some nodes", hint=error.advice) from error
