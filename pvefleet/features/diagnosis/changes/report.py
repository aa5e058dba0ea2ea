"""The report of ``cluster.changes``, as a pure function of the facts."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from pvefleet.core.advice import Fix
from pvefleet.core.finding import Finding
from pvefleet.core.findings.output import SOURCE_UNREAD
from pvefleet.core.formatting import count, listed, utc_time
from pvefleet.core.report import ClusterReport
from pvefleet.facts.changes.document import NodeChanges
from pvefleet.features.changes.differences import node_states
from pvefleet.features.changes.sources.section import CHANGES
from pvefleet.features.diagnosis.changes.rows import (
    ChangeRow,
    DifferenceRow,
    change_rows,
    difference_rows,
    last_healthy_time,
)
from pvefleet.features.diagnosis.sources.actions import ACTION_TASKS, UPDATES
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from pvefleet.model.runs.open_run import latest_held_run, resume_after_fix

SECTIONS = (CHANGES, ACTION_TASKS, UPDATES)
DEFAULT_DAYS = 7
"""A change often has no effect until the next restart, so the report starts this long before the last healthy state."""


@dataclass(frozen=True, slots=True)
class HistoryRow:
    """What one node knows about its past. Times are in UTC.

    Attributes:
        recorded_since: the agent knows the former values from this time; None without the agent.
        backups: the times of the configuration backups that supplied former values.
    """

    node: str
    recorded_since: str | None
    backups: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangesReport(ClusterReport):
    """What has changed, and where nodes differ. Neither is a finding, so neither affects the exit code.

    Attributes:
        since: earlier changes are left out.
        healthy_at: when an agent last saw a healthy cluster; None if that is unknown.
        status_problems: the number of warnings and critical findings in the first poll of ``cluster.status``.
        is_default_period: ``--since`` was not given.
        changes: the changes on the selected nodes and in /etc/pve, newest first.
        history: a row for each selected node that was read.
        limits: what this report cannot know.
        advice: how to continue an open run that has led here, because one of its steps has failed more than once.
    """

    since: str
    healthy_at: str | None
    status_problems: int
    is_default_period: bool
    changes: tuple[ChangeRow, ...]
    differences: tuple[DifferenceRow, ...]
    history: tuple[HistoryRow, ...]
    limits: tuple[str, ...]
    advice: Fix = ()

    def last_steps(self) -> Fix:
        return self.advice

    @property
    def other_problem(self) -> str:
        """The problems of the status, so that the headline does not call the cluster OK."""
        return f"the status has {count(self.status_problems, 'problem')}; {self.result}" if self.status_problems else ""

    @property
    def result(self) -> str:
        changes = sum(not change.is_routine for change in self.changes)
        return f"{count(changes, 'change')} and {count(len(self.differences), 'difference')} found"


def changes_report(
    cluster: Cluster, names: Sequence[str] = (), *, since: float | None = None, problems: Collection[Finding] = ()
) -> ChangesReport:
    """Return the report for the nodes *names*, or for all nodes. *problems* are those of the status."""
    states = node_states(cluster)
    selected = [node.name for node in cluster.nodes if node.name in names] or [node.name for node in cluster.nodes]
    own_states = {name: state for name, state in states.items() if name in selected}
    healthy_at = last_healthy_time(states)
    now = cluster.polled_at
    start = (healthy_at or now) - DEFAULT_DAYS * 86_400 if since is None else since
    logs = (node[section].or_none for node in cluster.responding_nodes for section in (ACTION_TASKS, UPDATES))
    actions = dict.fromkeys(action for log in logs for action in log or ())
    findings = [finding for node in cluster.responding_nodes for finding in _unread_findings(node)]
    findings += unreachable_node_findings(cluster, cluster.membership)
    run = latest_held_run(cluster)
    return ChangesReport(
        **common_fields(cluster, findings),
        since=utc_time(start),
        healthy_at=utc_time(healthy_at) if healthy_at else None,
        status_problems=len(problems),
        is_default_period=since is None,
        changes=tuple(row for row in change_rows(states, actions, start) if row.node in ("", *selected)),
        differences=tuple(difference_rows(states, selected, {problem.subject for problem in problems})),
        history=tuple(_history_row(name, state) for name, state in own_states.items()),
        limits=tuple(_limits(own_states, start, has_siblings=len(states) > 1)),
        advice=(resume_after_fix(run.run),) if run and run.has_failed_again else (),
    )


def _history_row(node: str, state: NodeChanges) -> HistoryRow:
    recorded_since = utc_time(state.recorded_since) if state.recorded_since else None
    return HistoryRow(node, recorded_since, tuple(map(utc_time, state.backups)))


def _unread_findings(node: ClusterNode) -> Iterator[Finding]:
    yield from unread_source_findings(node, [node[section] for section in SECTIONS])
    if (state := node[CHANGES].or_none) and state.unread:
        message = f"changes on {node.name} are unknown for: {', '.join(state.unread)}"
        yield SOURCE_UNREAD.finding(node.name, message, [f"{part}: {why}" for part, why in state.unread.items()])


def _limits(states: Mapping[str, NodeChanges], start: float, *, has_siblings: bool) -> Iterator[str]:
    if not states:
        return
    without_agent = [name for name, state in states.items() if not state.recorded_since]
    if without_history := [name for name in without_agent if not states[name].backups]:
        yield (
            f"Without the agent or a configuration backup on {listed(without_history)}: whether and how the content of "
            "a modified file changed, deleted files, disabled units, and changes of the kernel, mounts and addresses."
        )
    if with_backups := [name for name in without_agent if states[name].backups]:
        yield (
            f"Without the agent on {listed(with_backups)}: former values that no configuration backup has, "
            "disabled units, and changes of the kernel, mounts and addresses."
        )
    if (recorded_since := max(state.recorded_since for state in states.values())) > start:
        yield f"Most former values before {utc_time(recorded_since)}, when the agent's record starts."
    if (kept_since := max(state.since for state in states.values())) > start:
        yield f"Changes before {utc_time(kept_since)}."
    if not has_siblings:
        yield "Differences between nodes, because only one node was read."
