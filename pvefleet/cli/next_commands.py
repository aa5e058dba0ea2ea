"""Complete a suggested command with the options that it needs, so that it works when it is pasted."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from pvefleet.core.advice import manual_step, next_steps, pvefleet_step, remark, with_safe_end
from pvefleet.core.finding import Finding
from pvefleet.core.findings.evidence import EVIDENCE_TOO_WEAK
from pvefleet.core.formatting import listed
from pvefleet.core.statements import off_placeholder
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.runs import PlanReport, RunReport
from pvefleet.model.evidence.checks import UNREACHABLE_BMC_CAUTION, needs_only_statement


def typed_command(argv: Sequence[str], task: str) -> TaskCall | None:
    """Return the command line *argv* without ``--confirm``, whose text belongs to one plan.

    Return None unless the operator typed *task*: a wizard or a script may have started the change.
    """
    return TaskCall("", *argv[1:]).without("--confirm") if task in argv[1:] else None


def with_typed_options(report: PlanReport, typed: TaskCall | None) -> PlanReport:
    """Return the plan with the operator's own options in each fix that repeats the command with ``--accept``.

    Without these options, the repeated command could be refused, or act on guests that the operator has excluded.
    """
    if not typed:
        return report
    accepted = {(risk.code, risk.subject) for risk in report.accepted}

    def complete(finding: Finding) -> Finding:
        last = finding.advice[-1] if finding.advice else None
        if not (last and last.call and last.task == report.procedure and last.accepted_codes):
            return finding
        risks = () if (finding.code, finding.subject) in accepted else last.call.values_of("--accept")
        command = typed.plus(*(argument for risk in risks for argument in ("--accept", risk)))
        return finding.with_advice((*finding.advice[:-1], replace(last, command=command)))

    return replace(report, findings=tuple(map(complete, report.findings)))


def with_off_statements(
    report: PlanReport,
    typed: TaskCall | None,
    nodes: Sequence[str],
    confirmation: str,
    bmc_unreachable: Collection[str],
) -> PlanReport:
    """Return the plan with the *typed* command and ``--off`` as the fix for nodes that only lack that statement.

    ``node.evidence`` stores no statement, so advising it would lead back to the same refusal. If statements about the
    *nodes* are known to be all that the plan lacks, the command also gets the *confirmation* that it will then need.
    The statements about the nodes *bmc_unreachable* must replace their BMCs.
    """
    unconfirmed = [finding for finding in report.blocking_findings if needs_only_statement(finding)]
    if not (typed and (unconfirmed or (nodes and report.refusals))):
        return report
    is_first_blocker = bool(nodes) or report.advice == next_steps(unconfirmed[0].advice, unconfirmed[0].code)
    nodes = nodes or [finding.subject for finding in unconfirmed]
    command = typed.without("--off", lambda statement: statement.partition("=")[0] in nodes)
    command = command.stating_off(off_placeholder(node, bmc_unreachable=node in bmc_unreachable) for node in nodes)
    if confirmation:
        command = command.plus("--confirm", confirmation)
    without_bmc = [node for node in nodes if node in bmc_unreachable]
    caution = remark(f"The BMC of {listed(without_bmc)} does not respond either, but {UNREACHABLE_BMC_CAUTION}")
    fix = (
        *([caution] if without_bmc else []),
        manual_step(f"Verify on site that {listed(nodes)} {'is' if len(nodes) == 1 else 'are'} powered off"),
        pvefleet_step("Then repeat the command with your statement", command),
    )
    findings = tuple(finding.with_advice(fix) if finding in unconfirmed else finding for finding in report.findings)
    if not is_first_blocker:
        return replace(report, findings=findings)
    # A script that runs the next command must not make the statement by doing so.
    return replace(report, findings=findings, advice=fix, next_command=TaskCall("explain", EVIDENCE_TOO_WEAK.code))


def ending_with(plan: PlanReport, command: TaskCall) -> PlanReport:
    """Return the result of ``--plan``, which ends with the *command* that carries the plan out.

    A command that accepts a risk stands above the last line, even if the operator has typed that option.
    """
    advice = with_safe_end((pvefleet_step("run", command, condition="to apply the plan with the accepted risk"),))
    if advice[-1].command == command:
        return replace(plan, next_command=command)
    return plan.ending_with(advice)


def resumable_without_terminal(report: RunReport, confirmation: str = "") -> RunReport:
    """Return *report* with the options that ``run.resume`` needs where it cannot prompt.

    *confirmation* states that nodes are off. That may change before the resume, so the next command lacks it.
    """
    command = report.next_command
    if not isinstance(command, TaskCall) or command.task != "run.resume":
        return report
    complete = command.plus("--yes")
    advice = tuple(replace(step, command=complete) if step.command == command else step for step in report.advice)
    if confirmation:
        stated = command.plus("--confirm", confirmation, "--yes")
        condition = "if you have verified that the unreachable nodes are still powered off"
        advice = (*advice[:-1], pvefleet_step("resume the run", stated, condition=condition), *advice[-1:])
    return replace(report, advice=advice, next_command=complete)
