"""``node.record --alerts``: check the cluster from this node, and send the alerts and the heartbeat that are due.

It writes only the agent's own files, takes no lease, and needs neither quorum nor pmxcfs.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from math import ceil
from pathlib import Path

from pvefleet.cli.fleet import Fleet
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Refused, Undelivered, UsageError
from pvefleet.core.formatting import count
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.journal_copies import KnownRun, read_runs
from pvefleet.facts.advice_needs import CONFIRM_OWED_GUEST, FIND_OLD_VOLUMES, SALVAGE_DATA
from pvefleet.facts.agent.alerts import ALERTS_DIRECTORY, SETTINGS_FILE, WAIVERS_FILE, Channel
from pvefleet.facts.backup.backups import CACHED_BACKUP_LIST
from pvefleet.features.agent.alerts.decision import Decision, after_delivery, decide
from pvefleet.features.agent.alerts.outbox import Outbox
from pvefleet.features.agent.alerts.settings import AlertSettings, load_settings
from pvefleet.features.agent.alerts.shared_state import Message, read_shared_state, share_metrics, write_shared_state
from pvefleet.features.agent.alerts.snapshot import is_cluster_readable, side_of, take_snapshot
from pvefleet.features.agent.black_box_content import absent_nodes_ahead, writing_order
from pvefleet.features.agent.report import AgentReport, AgentRow, AgentState
from pvefleet.features.guests.sources.guest_volumes import GUEST_VOLUMES
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.check_report import CheckReport
from pvefleet.features.status.metrics import metrics_text
from pvefleet.features.status.metrics_command import write_metrics
from pvefleet.features.status.waivers_command import load_waivers
from pvefleet.model.cluster import Cluster

_ATTEMPTS = 3
_JITTER = 2.0
"""Seconds added to the time until the next check, so that it does not find a finding just short of persisting."""


@dataclass(frozen=True, slots=True)
class _Check:
    """One check by the local node. *began* is a monotonic time."""

    fleet: Fleet
    facts: Cluster
    report: CheckReport
    began: float

    @property
    def side(self) -> tuple[str, ...]:
        return side_of(self.facts, self.fleet.origin_node)


def send_due_alerts(fleet: Fleet) -> AgentReport:
    """Run the checks of ``cluster.check`` and serve all channels."""
    settings = load_settings(Path(SETTINGS_FILE)) if fleet.origin_node else None
    if settings is None:
        raise Refused(
            "alerts are not configured on this host" if fleet.origin_node else "--alerts works only on a cluster node",
            hint=pvefleet_step("check the alert settings of the nodes", TaskCall("node.test-alert")),
        )
    outbox, problems = _outbox(fleet, settings), list[str]()
    try:
        check = _check_cluster(fleet, problems)
        decision = _decide_and_share(check)
        outbox.enqueue(decision.events if decision else ())
    finally:
        # Messages from earlier checks are retried even if this check has failed.
        channel_problems = list(outbox.flush())
    if decision is None:
        problems.append("cannot store the alert state on any node, so no new alert was sent")
    elif any(message.courier == fleet.origin_node for message in decision.state.in_flight):
        # Messages that are only in memory, because the disk is full, are left for the next check to take over.
        is_queued = _outbox(fleet, settings).has_pending()
        if is_queued or not outbox.has_pending():
            _record_delivery(check, is_queued=is_queued)
    if decision and not outbox.has_pending() and is_cluster_readable(check.facts, fleet.origin_node):
        channel_problems.append(outbox.heartbeat())
    if settings.prometheus_file:
        channel_problems.append(_write_metrics(check, settings, outbox))
    problems += filter(None, channel_problems)
    rows = [AgentRow(fleet.origin_node, AgentState.FAILED, problem) for problem in problems]
    if decision and not rows:
        firing = sum(entry.is_firing for entry in decision.state.tracked.values())
        note = f"{count(firing, 'alert')} firing, {count(len(decision.events), 'new message')}"
        rows.append(AgentRow(fleet.origin_node, AgentState.DONE, note))
    return AgentReport(fleet.cluster, "check the cluster and send alerts", tuple(rows))


def _outbox(fleet: Fleet, settings: AlertSettings) -> Outbox:
    return Outbox(settings, fleet.environment.clock, Path(ALERTS_DIRECTORY))


def _check_cluster(fleet: Fleet, problems: list[str]) -> _Check:
    began = fleet.environment.monotonic()
    try:
        waivers = load_waivers(Path(WAIVERS_FILE), required=False)
    except UsageError as error:
        waivers = ()
        problems.append(f"the waivers were ignored: {error.message}")
    # Listing every storage is too expensive for a check that runs every few minutes.
    sections = (*checked_sections() - {GUEST_VOLUMES}, CACHED_BACKUP_LIST)
    cluster = fleet.facts(*sections)
    needs = (
        need for need in (SALVAGE_DATA, CONFIRM_OWED_GUEST, FIND_OLD_VOLUMES) if need.occurs and need.occurs(cluster)
    )
    if further := [section for need in needs for section in need.sections]:
        cluster = fleet.facts(*sections, *further)
    policy = fleet.policy
    report = check_report(cluster, waivers=waivers, rpo_seconds=policy.rpo_seconds, objectives=policy.guest_objectives)
    return _Check(fleet, cluster, report, began)


def _decide_and_share(check: _Check) -> Decision | None:
    """Return the decision once the nodes have stored its state, or None if they have not."""
    fleet, responding = check.fleet, [node.name for node in check.facts.responding_nodes]
    for _ in range(_ATTEMPTS):
        shared = read_shared_state(fleet, responding, check.side)
        is_data_watched = any(entry.data for entry in shared.state.tracked.values())
        snapshot = take_snapshot(
            check.facts,
            check.report,
            observer=fleet.origin_node,
            at=fleet.environment.clock(),
            announcements=shared.announcements,
            runbooks=shared.runbooks,
            runs=_known_runs(fleet, responding) if is_data_watched else (),
        )
        decision = decide(shared.state, snapshot, shared.outboxes)
        if decision.state is shared.state:
            return decision
        schedules = _schedules(check, list(shared.stored), decision.next_check)
        if (stored := write_shared_state(fleet, shared, decision.state, schedules)) is not False:
            return decision if stored else None
    return None


def _known_runs(fleet: Fleet, responding: Sequence[str]) -> Sequence[KnownRun]:
    # A check of a healthy cluster does not pay for loading the engine.
    from pvefleet.cli.change import run_context_for

    context = run_context_for(fleet)
    return read_runs(replace(context, nodes={name: context.nodes[name] for name in responding})).runs


def _schedules(check: _Check, names: Sequence[str], next_check: float) -> Mapping[str, Message]:
    """Return each node's schedule: the seconds until the next check, its turn, and the IDs of the nodes before it."""
    turns = writing_order(names, check.fleet.origin_node)
    peers = [peer for peer in check.facts.membership.peers if peer.name in turns]
    age = check.fleet.environment.monotonic() - check.began
    schedules = {}
    for name, turn in turns.items():
        ahead = [peer.nodeid for peer in peers if turns[peer.name] < turn] + absent_nodes_ahead(check.facts)
        fields = (ceil(next_check + _JITTER), turn, *ahead)
        schedules[name] = {"schedule": " ".join(map(str, fields)) + "\n", "check_age": age}
    return schedules


def _record_delivery(check: _Check, *, is_queued: bool) -> None:
    """Tell the other nodes that they need not send this node's messages again if it fails."""
    for _ in range(_ATTEMPTS):
        shared = read_shared_state(check.fleet, check.side, check.side)
        state = after_delivery(shared.state, check.fleet.origin_node, is_queued=is_queued)
        if write_shared_state(check.fleet, shared, state) is not False:
            return


def _write_metrics(check: _Check, settings: AlertSettings, outbox: Outbox) -> str:
    if others := [name for name in check.side if name != check.fleet.origin_node]:
        share_metrics(check.fleet, others, metrics_text(check.facts, check.report))
    try:
        write_metrics(Path(settings.prometheus_file), check.facts, check.report)
    except Undelivered as error:
        return outbox.record(Channel.PROMETHEUS, error.message)
    return outbox.record(Channel.PROMETHEUS)
