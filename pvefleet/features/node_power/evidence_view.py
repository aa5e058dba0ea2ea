"""Print the report of ``node.evidence``."""

from __future__ import annotations

from dataclasses import replace

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import indented, print_labeled, shows_all_columns, table
from pvefleet.cli.views.findings import print_findings
from pvefleet.core.bmc import Power
from pvefleet.core.evidence import EvidenceReport, LevelAssessment, ProbeSign, Proof
from pvefleet.core.finding import Severity
from pvefleet.core.formatting import count
from pvefleet.model.evidence.checks import LEVEL_NAMES, probe_name

_SIGN = {ProbeSign.ALIVE: "bad", ProbeSign.SILENT: "good", ProbeSign.UNKNOWN: "unseen"}
_POWER = {Power.ON: "bad", Power.OFF: "good", Power.UNKNOWN: "unseen"}
_INDENT = 5


def print_evidence(report: EvidenceReport, console: Console) -> None:
    """Print the evidence level reached, each level with its reason, and the findings. ``--wide`` adds all probes."""
    proof, wide = report.proof, shows_all_columns(console)
    console.print(Text.assemble(("Node      ", "title"), proof.node))
    console.print(Text.assemble(("Evidence  ", "title"), _verdict(proof)))
    console.print()
    for rung in proof.rungs:
        _print_level(rung, console, with_details=wide and not proof.alive)
    if wide:
        console.print()
        _print_probes(report, console)
    else:
        console.print(Text(f"--wide shows the results of {count(len(report.looks), 'probe')}", "unseen"))
    if proof.findings:
        console.print()
        # Missing evidence is critical for a change that needs it. Here it is a warning, like the headline.
        warnings = [replace(finding, severity=Severity.WARNING) for finding in proof.findings]
        print_findings(proof.findings if proof.alive else warnings, console, if_none="")


def _verdict(proof: Proof) -> Text:
    if proof.alive:
        return Text("not down: the node shows signs of life", "bad")
    level = f"{proof.level.value} ({LEVEL_NAMES[proof.level]})"
    return Text.assemble(
        (level, "good" if proof.suffices else "warn"),
        f"; required: {proof.minimum.value} ({LEVEL_NAMES[proof.minimum]})",
    )


def _print_level(rung: LevelAssessment, console: Console, *, with_details: bool) -> None:
    lead = f"{rung.level.value:<{_INDENT}}{'yes' if rung.holds else 'no '}  "
    print_labeled(lead, "good" if rung.holds else "unseen", Text(rung.why), console)
    if with_details and not rung.holds:
        for line in rung.lines:
            console.print(indented(Text(line, "unseen"), _INDENT + 5))


def _print_probes(report: EvidenceReport, console: Console) -> None:
    probes = table("FROM", "PROBE", "TO", "RESULT", "")
    for probe in report.looks:
        sign = Text("no response" if probe.sign is ProbeSign.SILENT else probe.sign.value, _SIGN[probe.sign])
        probes.add_row(Text(probe.vantage), Text(probe_name(probe.way)), Text(probe.place), sign, Text(probe.why))
    for reading in report.power:
        power = Text(reading.power.value, _POWER[reading.power])
        probes.add_row(Text("BMC"), Text("power"), Text(""), power, Text(reading.why))
    console.print(probes)
