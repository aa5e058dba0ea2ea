"""Match runbooks to the current findings, and rank them for ``runbook.list``."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from pvefleet.core.finding import Finding
from pvefleet.core.findings.links import LINK_FLAPPED, RETRANSMITS
from pvefleet.core.findings.standby import STANDBY_CAN_TAKE_OVER
from pvefleet.core.task_call import TaskCall
from pvefleet.features.runbooks.filled import Setting
from pvefleet.features.runbooks.filling import applies_to_cluster
from pvefleet.features.runbooks.parameters import ResolvedParameters, resolve_parameters
from pvefleet.features.runbooks.report import RunbookRow
from pvefleet.features.runbooks.runbook import ParameterKind, Runbook
from pvefleet.features.runbooks.templates import Templates

HISTORICAL_CODES = (LINK_FLAPPED, RETRANSMITS)
"""Codes of findings that describe the last hour rather than the current state."""


class Rank(NamedTuple):
    """The sort key of a runbook in the list.

    Runbooks are ordered by the *first_position* finding that they fix or explain. For the same finding, the runbook for
    the cause precedes the runbooks for its effects.
    """

    first_position: int
    matches_first: bool
    match_position: int


def matching_findings(runbook: Runbook, templates: Templates, findings: Sequence[Finding]) -> tuple[Finding, ...]:
    """Return the findings for which a runbook is offered."""
    if not applies_to_cluster(runbook, templates) or any(
        finding.code.startswith(runbook.unless) for finding in findings
    ):
        return ()
    network_storage_codes = tuple(
        code
        for parameter in runbook.parameters
        if parameter.kind is ParameterKind.NETWORK_STORAGE
        for code in parameter.codes
    )
    return tuple(
        finding
        for finding in findings
        if finding.code.startswith(runbook.fits)
        and not (
            finding.code.startswith(network_storage_codes) and finding.subject in templates.values["other_storages"]
        )
    )


def ranked_row(
    runbook: Runbook, templates: Templates, findings: Sequence[Finding], *, own: bool
) -> tuple[Rank, RunbookRow]:
    """Return a runbook's rank and its row. The most severe findings rank first, and findings about the past last."""
    findings = sorted(findings, key=lambda finding: finding.code in HISTORICAL_CODES)
    fits = matching_findings(runbook, templates, findings)
    command = _suggested_command(runbook, templates, findings) if fits else ""
    messages = tuple(finding.message for finding in fits)
    position = findings.index(fits[0]) if fits else len(findings)
    first = min((position, *_consequence_positions(runbook, templates.values, fits, findings)))
    rank = Rank(first, first == position, position)
    return rank, RunbookRow(runbook.name, runbook.when, runbook.touches, runbook.takes, own, messages, command)


def _suggested_command(runbook: Runbook, templates: Templates, findings: Sequence[Finding]) -> str:
    if (site := runbook.site_parameter) is None:
        return run_command_line(runbook, resolve_parameters(runbook, templates, {}, findings))
    here = templates.values["cluster"]
    for finding in findings:
        if finding.code == STANDBY_CAN_TAKE_OVER and finding.subject == here:
            # The other parameters can be resolved only on the standby.
            (standby,) = dict(finding.placeholders)["standby"]
            return TaskCall("runbook.run", runbook.name, "--set", f"{site.name}={here}").on(f"@{standby}")
    # The named values would read the other cluster's backups.
    command = run_command_line(runbook, resolve_parameters(replace(runbook, values=()), templates, {}, findings))
    return command.on(f"@{here}")


def _consequence_positions(
    runbook: Runbook, values: Mapping[str, Any], fits: Sequence[Finding], findings: Sequence[Finding]
) -> Iterator[int]:
    """Yield the positions of the findings that may be consequences of the findings in *fits*."""
    nodes_by_subject = _nodes_by_subject(values) if fits else {}

    def nodes_of(finding: Finding) -> set[str]:
        # The subject of a link is pve02/link1, and that of a snapshot is 100/NAME.
        return nodes_by_subject.get(finding.subject.partition("/")[0], set())

    affected_nodes = {node for finding in fits for node in nodes_of(finding)}
    for position, finding in enumerate(findings):
        if finding.code.startswith(runbook.causes) and affected_nodes & nodes_of(finding):
            yield position


def _nodes_by_subject(values: Mapping[str, Any]) -> Mapping[str, set[str]]:
    """Map each subject to the nodes that it concerns: the node itself, a guest's node, a job's nodes, or all nodes."""
    nodes_by_subject = {node.name: {node.name} for node in values["nodes"]}
    nodes_by_subject |= {guest.id: {guest.node.name} for guest in values["guests"]}
    nodes_by_subject |= {job.id: {job.guest.node.name, job.target.name} for job in values["jobs"]}
    nodes_by_subject.setdefault(values["cluster"], {node.name for node in values["nodes"]})
    return nodes_by_subject


def run_command_line(
    runbook: Runbook, resolved: ResolvedParameters, given: Iterable[str] = (), accept: Iterable[str] = ()
) -> TaskCall:
    """Return the command that runs the runbook.

    The command sets the parameters that are *given*, that come from findings, or that have no value yet.
    """
    named = {*given, *(parameter.name for parameter in runbook.parameters if parameter.codes)}

    def assignment(setting: Setting) -> str:
        value = setting.value or next(iter(resolved.choices.get(setting.name, ())), setting.name.upper())
        return f"{setting.name}={value}"

    set_options = (
        part
        for setting in resolved.settings
        if setting.name in named or not setting.value
        for part in ("--set", assignment(setting))
    )
    accepts = (part for risk in accept for part in ("--accept", risk))
    return TaskCall("runbook.run", runbook.name, *set_options, *accepts)
