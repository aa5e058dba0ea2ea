"""The pre-checks for powering on a node that is off.

A node that returns to a cluster that has always had a majority is harmless: it adopts the cluster's /etc/pve before it
starts a guest, and leaves HA resources to HA. Three cases are dangerous:

- A node that was removed still has the cluster's key, storages and jobs.
- After quorum was forced, the copy of /etc/pve with more writes wins, whichever node has it. Guests that were moved
  away may then belong to the returning node again, and start there a second time.
- Replication that now targets the node overwrites its unreplicated data.

Missing information never counts as safe: the node stays off unless the checks pass or the operator accepts the risk.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from pvefleet.core.advice import manual_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.config import NOT_IN_NODELIST
from pvefleet.core.findings.failover import MEMBER_UNREACHABLE, UNREPLICATED_DATA
from pvefleet.core.findings.output import SOURCE_UNREAD
from pvefleet.core.findings.quorum import EXPECTED_VOTES_SET_MANUALLY
from pvefleet.core.findings.removal import MUST_NOT_BOOT_AGAIN
from pvefleet.core.findings.runs import RUN_UNFINISHED
from pvefleet.core.formatting import count
from pvefleet.core.inventory import NodeEntry
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.journal import run_state, step_history
from pvefleet.engine.journal_copies import KnownRun, KnownRuns
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.run_effects import RunEffect, effect_of
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.pve.ha import HA
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.standing import cluster_conf
from pvefleet.model.quorum import expected_votes as expected
from pvefleet.model.replicas.unreplicated import disable_command, displaced_guests, overwrite_cause

READS = (HA, REPLICATION)
BLOCKING_CODES = frozenset({MUST_NOT_BOOT_AGAIN.code, RUN_UNFINISHED.code})
"""Codes that block a power-on and cannot be accepted, in addition to critical findings."""

_MAX_CLOCK_SKEW = 300.0
"""Seconds by which the node's clock, which dates its last report, may have been ahead of this host's clock."""

_POWER_ON = TaskCall("node.power {subject} on")


def power_on_findings(cluster: Cluster, entry: NodeEntry, known: KnownRuns) -> Iterator[Finding]:
    """Yield the findings against powering on *entry*, from *cluster* with :data:`READS` and the *known* runs."""
    for run in known.runs:
        effect = effect_of(run)
        if not run.closed and (effect.is_unknown or entry.name in effect.presumed_down):
            assumes = "may assume" if effect.is_unknown else "assumes"
            message = f"an unfinished {run.header.procedure} run {assumes} that {entry.name} is down"
            yield RUN_UNFINISHED.finding(
                run.header.id, message, [f"{run_state(run.entries).words}: {run.header.owner}"]
            )
    yield from _unknown_run_findings(entry, known)
    not_a_member = tuple(_removal_findings(cluster, entry, known))
    yield from not_a_member
    if not not_a_member:
        yield from _forced_quorum_findings(cluster, entry, known)
        yield from _overwrite_findings(cluster, entry)


def _unknown_run_findings(entry: NodeEntry, known: KnownRuns) -> Iterator[Finding]:
    """Yield a finding if a journal that may record a removal or forced quorum cannot be decoded."""
    effects = {run.header.id: effect_of(run) for run in known.runs}
    unknown = {run for run, effect in effects.items() if effect.is_unknown}
    unknown |= {run for run in known.unparsable if effects.get(run) != RunEffect()}
    if unknown:
        accept = _POWER_ON.accepting("OUT-W-0002:{subject}")
        yield SOURCE_UNREAD.finding(
            entry.name,
            f"a run journal could not be read: the run may have removed {entry.name} or forced quorum without it",
            [f"run {run}: the journal is damaged, or another version of pvefleet wrote it" for run in sorted(unknown)],
            fix=(
                pvefleet_step("Check the runs with the version that started them", TaskCall("run.list")),
                pvefleet_step("", accept, condition="If {subject} was not removed and quorum was not forced"),
            ),
        )


# -- The node was removed ----------------------------------------------------------------------------------------------


def _removal_findings(cluster: Cluster, entry: NodeEntry, known: KnownRuns) -> Iterator[Finding]:
    """Yield a finding if the node was removed from the nodelist or has never joined.

    The nodelist of a node without quorum may be outdated, so a removal that a run has journaled takes precedence.
    """
    record, last = cluster_conf(cluster), _last_change(known, entry.name)
    removal = last if last and last.header.procedure == "cluster.remove" else None
    listed = record is not None and any(member.name == entry.pve_name for member in record.conf.nodes)
    if listed and (removal is None or any(node.is_known_quorate for node in cluster.responding_nodes)):
        return
    if last and last.header.procedure == "cluster.reset":
        return  # A reset node has no cluster configuration left.
    with_directory = [
        node.name for node in cluster.responding_nodes if node.folders and entry.pve_name in node.folders.or_else(())
    ]
    if removal is not None or (with_directory and record is not None):
        evidence = [f"run {removal.header.id} by {removal.header.owner}"] if removal else []
        evidence += (
            [f"{with_directory[0]}: the directory /etc/pve/nodes/{entry.pve_name} still exists"]
            if with_directory
            else []
        )
        yield MUST_NOT_BOOT_AGAIN.finding(
            entry.name,
            f"{entry.name} was removed from the cluster",
            evidence,
            fix=(
                manual_step("wipe its disks and reinstall it", condition="If the node has no data that you need"),
                pvefleet_step(
                    "unplug the node from the cluster network, power it on at its console, and reset its cluster "
                    "configuration",
                    TaskCall("-H {subject} cluster.reset"),
                    condition="To keep the disk",
                ),
            ),
        )
    elif record is not None:
        yield NOT_IN_NODELIST.finding(
            entry.name,
            f"{entry.name} is not in the corosync node list: the node was removed or has never joined",
            fix=(
                pvefleet_step(
                    "power it on",
                    TaskCall("node.power {subject} on --accept", "CFG-W-0006:{subject}=new installation"),
                    condition="If this installation has never been a member of the cluster",
                ),
            ),
        )


def _last_change(known: KnownRuns, node: str) -> KnownRun | None:
    """Return the latest known run that joined, reset or removed *node*."""
    for run in known.runs:  # the newest first
        if run_state(run.entries) is RunState.DONE and node in effect_of(run).joined_or_reset:
            return run
        if run.header.procedure == "cluster.remove" and f"delnode/{node}" in step_history(run.entries).acted:
            return run
    return None


# -- Quorum was forced without the node --------------------------------------------------------------------------------


def _forced_quorum_findings(cluster: Cluster, entry: NodeEntry, known: KnownRuns) -> Iterator[Finding]:
    if cluster_conf(cluster) is None:
        yield EXPECTED_VOTES_SET_MANUALLY.finding(
            entry.name,
            f"no node is reachable, so it is unknown whether quorum was forced while {entry.name} was off",
            fix=(
                pvefleet_step("Find out why the nodes are unreachable", TaskCall("cluster.nodes")),
                pvefleet_step(
                    "",
                    _POWER_ON.accepting("QUO-W-0003:{subject}", "the whole site was off"),
                    condition="If all nodes were powered off together",
                ),
            ),
        )
        return
    reasons = (
        []
        if entry.name in expected.online_nodes(cluster)
        else [*_forced_now(cluster), *_forcing_runs(cluster, entry, known)]
    )
    if not reasons:
        return
    effects = [effect_of(run) for run in known.runs if _has_taken_effect(run)]
    moved = sorted({guest for effect in effects if entry.name in effect.presumed_down for guest in effect.moved_guests})
    if moved:
        guests = ", ".join(map(str, moved))
        reasons.append(f"guests that were moved to other nodes and could start a second time on {entry.name}: {guests}")
    yield EXPECTED_VOTES_SET_MANUALLY.finding(
        entry.name,
        f"quorum was forced without {entry.name}: its outdated copy of /etc/pve could overwrite the cluster's",
        reasons,
        fix=(
            manual_step("Disconnect {subject} from the cluster network"),
            pvefleet_step(
                "Then power it on",
                _POWER_ON.accepting("QUO-W-0003:{subject}", "its cluster network is unplugged"),
            ),
        ),
    )


def _forced_now(cluster: Cluster) -> Iterator[str]:
    """Yield each sign that /etc/pve is currently writable without a majority."""
    status, configured = expected.main_quorum_status(cluster), expected.configured_votes(cluster)
    if status is None or configured is None:
        yield "expected votes could not be read on any node"
    elif status.expected_votes < configured:
        yield f"expected votes is {status.expected_votes}, but corosync.conf has {count(configured, 'vote')}"
    for node in cluster.responding_nodes:
        if node.quorum.or_none and node.members.or_none and node.members.value.cluster is None:
            yield f"{node.name}: pmxcfs is running in local mode"


def _forcing_runs(cluster: Cluster, entry: NodeEntry, known: KnownRuns) -> Iterator[str]:
    """Yield the runs that wrote without a majority, unless the node has reported to the cluster since."""
    unread = {name for name, _ in known.unread}
    if all(node.name in unread for node in cluster.responding_nodes):
        yield "the run journals could not be read on any node"
    last_seen = last_lrm_update(cluster, entry.pve_name)
    for run in known.runs:  # the newest first
        if run.header.procedure == "cluster.expected-restore" and run_state(run.entries) is RunState.DONE:
            return  # All nodes were members again at that time.
        began = datetime.fromisoformat(run.header.started).timestamp()
        forced = effect_of(run).forces_quorum and _has_taken_effect(run)
        if forced and (last_seen is None or last_seen < began + _MAX_CLOCK_SKEW):
            yield f"run {run.header.id} by {run.header.owner}: {run.header.procedure}"


def _has_taken_effect(run: KnownRun) -> bool:
    """Check whether a run has acted. An undone run does not count: undo needs all nodes."""
    return bool(step_history(run.entries).acted) and run_state(run.entries) is not RunState.UNDONE


def last_lrm_update(cluster: Cluster, pve_name: str) -> int | None:
    """Return when a node last wrote to the cluster's /etc/pve, by its own clock, or None if that is unknown.

    Its LRM writes every few seconds, even without HA resources, but only while the node is a quorate member.
    """
    agents = [dict(files.lrms).get(pve_name) for files in cluster.answers(lambda node: node.ha_files).values()]
    return max((status.value.timestamp for status in agents if status and status.or_none), default=None)


# -- Replication would overwrite unreplicated data ---------------------------------------------------------------------


def _overwrite_findings(cluster: Cluster, entry: NodeEntry) -> Iterator[Finding]:
    """Yield the guests whose unreplicated data on the node a replication or an HA failback would overwrite."""
    unread: dict[str, list[str]] = {}
    at_risk = [guest for guest in displaced_guests(cluster, entry.name) if guest.at_risk]
    disable = disable_command(guest.job.id for guest in at_risk if guest.confirmed and not guest.job.disabled)
    for guest in at_risk:
        job = guest.job
        if not guest.confirmed:
            unread.setdefault(guest.owner, []).append(job.id)
            continue
        keep = (pvefleet_step("", disable, condition="To keep the data"),)
        if guest.moved_by_ha:
            keep = (
                pvefleet_step("", TaskCall("runbook.run lost-node --set node={node}"), condition="To keep the data"),
            )
        elif job.disabled:
            keep = (
                pvefleet_step(
                    "wait about two minutes for the run to fail",
                    TaskCall("replication.status"),
                    condition="To keep the data",
                ),
            )
        yield UNREPLICATED_DATA.finding(
            str(job.guest),
            f"powering on {entry.name} lets replication overwrite its unreplicated data of guest {job.guest}",
            [
                f"replication job {job.id} has never run from {guest.owner}",
                *([overwrite_cause(guest)] if guest.moved_by_ha or job.disabled else []),
            ],
            fix=(
                *keep,
                pvefleet_step(
                    "",
                    TaskCall("node.power {node} on").accepting("FOV-W-0020:{subject}"),
                    condition="To discard it",
                ),
            ),
            node=entry.name,
        )
    for name, jobs in unread.items():
        yield MEMBER_UNREACHABLE.finding(
            name,
            f"{name} could not be read: its replication jobs may overwrite unreplicated data on {entry.name}",
            [f"replication jobs to {entry.name}: {', '.join(jobs)}"],
            fix=(
                pvefleet_step("Find out why {subject} could not be read", TaskCall("cluster.nodes")),
                pvefleet_step(
                    "",
                    TaskCall("node.power {node} on").accepting("FOV-W-0024:{subject}"),
                    condition="To continue without this check",
                ),
            ),
            node=entry.name,
        )
