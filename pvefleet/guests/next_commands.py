"""Replace the general next step of a failed run by the commands that address its cause."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from pvefleet.cluster.run import RunReport


def with_next_commands(report: RunReport, commands: Sequence[str]) -> RunReport:
    """Return *report* with *commands* as its next steps; unchanged if there are none."""
    if not commands:
        return report
    advice = (line for line in report.next if line != report.next_command)
    return replace(report, next=(*advice, *commands), next_command=commands[0])
