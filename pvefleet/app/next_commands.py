"""Complete a suggested command with the options that it needs, so that it works when it is pasted."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

from pvefleet.cluster.runs.report import PlanReport, RunReport
from pvefleet.core.advice import manual_step, next_steps, pvefleet_step, suggest
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.core.program import PROGRAM, program_name
from pvefleet.evidence.checks import needs_only_statement


def typed_command(argv: Sequence[str], task: str) -> str:
    """Return the command line *argv* without ``--confirm``, whose text belongs to one plan.

    Return an empty string unless the operator typed *task*: a wizard or a script may have started the change.
    """
    if task not in argv[1:]:
        return ""
    tokens = [
        token
        for previous, token in pairwise(argv)
        if previous != "--confirm" and token.partition("=")[0] != "--confirm"
    ]
    return f"{program_name(argv[0])} {shlex.join(tokens)}"


def with_typed_options(report: PlanReport, typed: str) -> PlanReport:
    """Return the plan with the operator's own options in each fix that repeats the command with ``--accept``.

    Without these options, the repeated command could be refused, or act on guests that the operator has excluded.
    """
    if not typed:
        return report
    accepted = {(risk.code, risk.subject) for risk in report.accepted}

    def complete(finding: Finding) -> Finding:
        last = finding.advice[-1] if finding.advice else None
        if last is None or last.task != report.procedure or "--accept" not in last.arguments:
            return finding
        risk = last.command[last.command.index(" --accept ") :]
        command = typed if (finding.code, finding.subject) in accepted else typed + risk
        return finding.with_advice((*finding.advice[:-1], replace(last, command=command)))

    return replace(report, findings=tuple(map(complete, report.findings)))


def with_off_statements(report: PlanReport, typed: str) -> PlanReport:
    """Return the plan with the *typed* command and ``--off`` as the fix for nodes that only lack that statement.

    ``node.evidence`` stores no statement, so advising it would lead back to the same refusal.
    """
    unconfirmed = [finding for finding in report.blocking_findings if needs_only_statement(finding)]
    if not (typed and unconfirmed):
        return report
    nodes = [finding.subject for finding in unconfirmed]
    options = "".join(f" --off {shlex.quote(node)}='how you verified it'" for node in nodes)
    fix = (
        manual_step(f"Verify on site that {listed(nodes)} {'is' if len(nodes) == 1 else 'are'} powered off"),
        pvefleet_step("Then repeat the command with your statement", typed + options),
    )
    findings = tuple(finding.with_advice(fix) if finding in unconfirmed else finding for finding in report.findings)
    if report.advice != next_steps(unconfirmed[0].advice):
        return replace(report, findings=findings)
    # A script that runs the next command must not make the statement by doing so.
    return replace(report, findings=findings, advice=fix, next_command=f"{PROGRAM} explain {unconfirmed[0].code}")


def resumable_without_terminal(report: RunReport, confirmation: str = "") -> RunReport:
    """Return *report* with the options that ``run.resume`` needs where it cannot prompt."""
    command = report.next_command
    if suggest(command).task != "run.resume":
        return report
    complete = command + (f" --confirm {shlex.quote(confirmation)}" if confirmation else "") + " --yes"
    advice = tuple(replace(step, command=complete) if step.command == command else step for step in report.advice)
    return replace(report, advice=advice, next_command=complete)
