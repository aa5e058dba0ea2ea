"""What every report about a cluster says: whose it is, who answered, what is wrong, and what the command ends with."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import TypedDict

from pvefleet.cluster.membership import conf_of_record, membership
from pvefleet.cluster.overload import adjust_for_overload
from pvefleet.cluster.unread_sources import timeout_findings
from pvefleet.core.errors import ExitCode, worst_exit
from pvefleet.core.finding import Finding, Severity
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.output import OUTPUT_NOT_UNDERSTOOD, SOURCE_NOT_KEPT

_ORDER = {Severity.CRITICAL: 0, Severity.WARNING: 1, Severity.INFO: 2}


class Common(TypedDict):
    """The fields of :class:`pvefleet.cluster.report.ClusterReport`, for a report to be made with."""

    cluster: str
    taken_at: str
    here: str
    nodes_total: int
    nodes_read: int
    findings: tuple[Finding, ...]
    exit_code: ExitCode


def common(
    facts: ClusterFacts,
    findings: Iterable[Finding],
    *,
    read: int | None = None,
    unclear: bool = False,
    complete: bool = False,
) -> Common:
    """Return what a report about *facts* has in common with all others.

    Args:
        read: how many nodes said what the report is about; None: all that answered.
        unclear: was output not understood, though no finding says so?
        complete: *findings* already cover the sources that timed out, as far as the operator has asked for them.
    """
    findings = tuple(findings)
    findings += () if complete else tuple(timeout_findings(facts, findings))
    found = by_severity(_not_kept_once((*_not_recorded(facts), *adjust_for_overload(facts, findings))))
    read = len(facts.responding_nodes) if read is None else read
    return {
        "cluster": cluster_name(facts),
        "taken_at": facts.taken_at,
        "here": facts.here,
        # Members that hosts.toml does not list are nodes too.
        "nodes_total": len({node.name for node in facts.nodes} | {peer.name for peer in membership(facts).peers}),
        "nodes_read": read,
        "findings": found,
        "exit_code": _exit_code(found, read, unclear or any(one.code == OUTPUT_NOT_UNDERSTOOD for one in found)),
    }


def _not_recorded(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding if the report reads sections that the replayed recording does not contain."""
    if facts.not_recorded:
        message = "the recording does not contain all the data that this report needs"
        yield SOURCE_NOT_KEPT.finding("file", message, [f"sections not recorded: {', '.join(facts.not_recorded)}"])


def _not_kept_once(findings: Sequence[Finding]) -> Sequence[Finding]:
    """Return the findings with all that a black box or a backup lacks as one, behind what it shows."""
    lacking = [one for one in findings if one.code == SOURCE_NOT_KEPT]
    sources = tuple(dict.fromkeys(source for one in lacking for source in one.evidence))
    others = [one for one in findings if one.code != SOURCE_NOT_KEPT]
    return [*others, *(replace(one, evidence=sources) for one in lacking[:1])]


def by_severity(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """Return the findings with the worst first; within one severity their order stays."""
    return tuple(sorted(findings, key=lambda one: _ORDER[one.severity]))


def cluster_name(facts: ClusterFacts) -> str:
    """Return the cluster's name: by hosts.toml, else by its own configuration."""
    record = conf_of_record(facts)
    return facts.cluster or (record.conf.cluster_name if record else "") or ""


def _exit_code(findings: tuple[Finding, ...], read: int, unclear: bool) -> ExitCode:
    """Return 11 where no node was read, 13 where output was not understood, else what the worst finding asks for."""
    severities = {one.severity for one in findings}
    codes = {
        ExitCode.NO_NODE_READ: read == 0,
        ExitCode.NOT_UNDERSTOOD: unclear,
        ExitCode.CRITICAL: Severity.CRITICAL in severities,
        ExitCode.WARNING: Severity.WARNING in severities,
    }
    return worst_exit([code for code, holds in codes.items() if holds])
