"""One more round trip for a report whose findings have no known cause: read what has changed on the nodes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

from pvefleet.cli.fleet import Fleet
from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.core.report import ClusterReport
from pvefleet.facts.cluster import facts_script
from pvefleet.facts.section import ParsedSection, PollAnswers
from pvefleet.facts.sources import ParseCache
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

Report = TypeVar("Report", bound=ClusterReport)

_TIMEOUT = 5
"""``cluster.changes`` waits longer. A report must not be delayed much by what only adds evidence."""


def with_suspects(fleet: Fleet, cluster: Cluster, report: Report) -> Report:
    """Return *report* with the suspects of its failures. Nothing is read or imported if there is no failure."""
    if not any(finding.failure for finding in report.findings):
        return report
    from pvefleet.features.status import suspects as findings

    cluster = with_advice_facts(cluster)
    if fleet.replay is None and fleet.offline is None:
        failures = list(findings.searched_failures(cluster, report.findings).values())
        cluster = _with_changes(fleet, cluster, failures, findings.nodes_to_read(cluster, failures))
    return replace(report, findings=findings.with_suspect_evidence(cluster, report.findings))


def _with_changes(fleet: Fleet, cluster: Cluster, failures: Sequence[Failure], names: Sequence[str]) -> Cluster:
    from pvefleet.features.changes.sources.section import CHANGES
    from pvefleet.features.status.sources.ssh_journal import SSH_JOURNAL

    sections: list[ParsedSection[Any]] = [CHANGES]
    if any(failure.kind is ObjectKind.LOGIN and len(failure.nodes) > 1 for failure in failures):
        sections.append(SSH_JOURNAL)
    # The first source takes the place of the probe of /etc/pve, which is not needed and may hang.
    first, *others = (replace(source, seconds=_TIMEOUT) for section in sections for source in section.sources)
    outcomes = fleet.read_nodes(facts_script(others, first), [node for node in fleet.nodes if node.name in names])
    answers = {}
    for outcome in outcomes:
        if outcome.value:
            # The load samples of the first poll stay in a recording.
            by_name = outcome.value.answers.by_name
            wanted = {source.name: by_name[source.name] for source in (first, *others) if source.name in by_name}
            answers[outcome.node] = replace(outcome.value.answers, by_name=wanted)
    if isinstance(fleet.record, Path):
        from pvefleet.facts.replay import recording

        recording.add_advice_sections(fleet.record, sections, answers)
    elif fleet.record is not None:
        fleet.record.add_advice_sections(sections, answers)

    def completed(node: ClusterNode) -> ClusterNode:
        for section in sections if node.name in answers else ():
            own = PollAnswers.from_answers(answers[node.name], frozenset(sections), ParseCache())
            node = node.with_value(section, section.parse(own))
        return node

    return replace(cluster, nodes=tuple(map(completed, cluster.nodes)))
