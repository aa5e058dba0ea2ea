"""Print the report of ``node.power``: the power state, the planned action and its result."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from pvefleet.cli.evidence.power import PowerOutcome, PowerReport
from pvefleet.cli.views.console import print_labeled, print_next_steps
from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.run import print_impact
from pvefleet.core.advice import Fix, run_next
from pvefleet.core.bmc import Power
from pvefleet.core.errors import ExitCode
from pvefleet.core.findings.drain import STORAGE_GOES_DOWN
from pvefleet.core.findings.evidence import POWER_OFF_LOSES_QUORUM
from pvefleet.core.findings.quorum import EXPECTED_VOTES_SET_MANUALLY
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.model.advice.last_line import last_line

_STYLE = {Power.ON: "good", Power.OFF: "warn", Power.UNKNOWN: "unseen"}
_RESULT_TEXTS = {
    PowerOutcome.READ: "",
    PowerOutcome.WOULD: "the node would be powered off immediately, without a shutdown",
    PowerOutcome.ALREADY: "already powered off (confirmed twice by the BMC); no changes were made",
    PowerOutcome.OFF: "powered off (confirmed twice by the BMC)",
    PowerOutcome.STILL_ON: "the BMC accepted the command, but the node is still powered on: retry, or unplug the node",
    PowerOutcome.NOT_PROVEN: "the power command was sent, but the power state could not be read afterwards",
    PowerOutcome.WOULD_ON: "the node would be powered on",
    PowerOutcome.WOULD_CYCLE: "the node would be powered off immediately, without a shutdown, and powered on again",
    PowerOutcome.ALREADY_ON: "already powered on; no changes were made",
    PowerOutcome.ON: "powered on (confirmed twice by the BMC)",
    PowerOutcome.STILL_OFF: "the BMC accepted the command, but the node is still powered off: retry, or check on site",
}
_NEXT_COMMANDS = {
    PowerOutcome.ALREADY: "node.evidence {node}",
    PowerOutcome.OFF: "node.evidence {node}",
    PowerOutcome.STILL_ON: "node.power {node} off",
    PowerOutcome.NOT_PROVEN: "node.power {node} status",
    PowerOutcome.ALREADY_ON: "cluster.status",
    PowerOutcome.ON: "cluster.status",
    PowerOutcome.STILL_OFF: "node.power {node} on",
}
"""The usual next command for each outcome. A plan ends with its confirmation text instead."""
_MAX_GUESTS = 8
"""The maximum number of guests that the plan lists."""


def print_power(report: PowerReport, console: Console) -> None:
    """Print the node, its BMC, the power state, and the findings that block the action."""

    def line(head: str, text: str | Text) -> None:
        print_labeled(f"{head:<9}", "title", text if isinstance(text, Text) else Text(text), console)

    line("Cluster", report.cluster)
    line("Node", report.node if report.node == report.pve_name else f"{report.node} ({report.pve_name})")
    line("BMC", report.bmc)
    hardware = report.readings[-1].machine
    if hardware is not None:
        parts = (hardware.host_name, hardware.model, hardware.serial and f"serial {hardware.serial}", hardware.uuid)
        line("Hardware", ", ".join(filter(None, parts)))
    line("Power", Text.assemble((report.power.value, _STYLE[report.power]), f"  {report.readings[-1].why}"))
    if report.member:
        line("Member", f"in the quorate corosync membership of {', '.join(report.member)}")
    refused = report.exit_code is ExitCode.REFUSED
    impact = () if refused else _impact(report)
    if report.guests and not impact:
        more = f" and {len(report.guests) - _MAX_GUESTS} more" if len(report.guests) > _MAX_GUESTS else ""
        line("Guests", ", ".join(report.guests[:_MAX_GUESTS]) + more)
    if refused and report.outcome is not PowerOutcome.READ:
        line("Result", "refused; no changes were made")
    elif _RESULT_TEXTS[report.outcome]:
        line("Result", _RESULT_TEXTS[report.outcome])
    if report.note:
        line("Note", report.note)
    for risk in report.accepted:
        line("Accepted", f"{risk.code}:{risk.subject}: {risk.reason}")
    print_findings(report.findings, console, if_none="")
    if report.confirmation and not refused:
        line("Confirm", f"type {report.confirmation!r}")
    if impact:
        console.print()
        print_impact(impact, console)
    if steps := _next_steps(report, refused=refused):
        console.print()
        print_next_steps(steps, console)


def _impact(report: PowerReport) -> tuple[str, ...]:
    """Return what a planned power-off means for the guests."""
    if report.outcome not in (PowerOutcome.WOULD, PowerOutcome.WOULD_CYCLE):
        return ()
    lines = [f"running guests on {report.node} are stopped hard and lose unsaved data"]
    if report.guests:
        lines.append(f"guests on {report.node}: {listed(report.guests)}")
    stalled = {vmid for finding in report.findings if finding.code == STORAGE_GOES_DOWN for vmid in finding.affected}
    if stalled:
        lines.append(f"guests on other nodes lose their disks: {listed(sorted(map(int, stalled)))}")
    if any(finding.code == POWER_OFF_LOSES_QUORUM for finding in report.findings):
        lines.append("the cluster loses quorum; nodes with active HA resources reset themselves")
    return tuple(lines)


def _next_steps(report: PowerReport, *, refused: bool) -> Fix:
    """Return the next steps. They are printed separately, because a fix may be truncated or wrapped."""
    if refused:
        keys = report.refusals or tuple(
            f"{finding.code}:{finding.subject}" for finding in report.findings if not finding.acceptable
        )
        return last_line([finding for finding in report.findings if f"{finding.code}:{finding.subject}" in keys])
    if report.outcome is PowerOutcome.ON and any(risk.code == EXPECTED_VOTES_SET_MANUALLY for risk in report.accepted):
        return run_next(TaskCall("cluster.compare"))
    task = _NEXT_COMMANDS.get(report.outcome)
    return run_next(TaskCall(task).map(lambda argument: argument.format(node=report.node))) if task else ()
