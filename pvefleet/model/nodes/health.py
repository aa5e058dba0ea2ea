"""Findings about single nodes: pmxcfs, clock, hostname, version, and sources that could not be read."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, fields
from typing import Any

from pvefleet.core.advice import Effect, Fix, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.config import CONF_FAILS_RESTART
from pvefleet.core.findings.health import CLOCK_OUT_OF_SYNC, PVE_VERSIONS_DIFFER
from pvefleet.core.findings.node import HOSTNAME_MISMATCH
from pvefleet.core.findings.output import OUTPUT_UNPARSABLE, SOURCE_NOT_RECORDED, SOURCE_UNREAD
from pvefleet.core.findings.pmxcfs import PMXCFS_DISCONNECTED, PMXCFS_HANGS, PMXCFS_NOT_RUNNING, PMXCFS_READ_ONLY
from pvefleet.core.findings.quorum import JUST_BOOTED
from pvefleet.core.formatting import listed
from pvefleet.core.node_name import node_name
from pvefleet.core.task_call import TaskCall
from pvefleet.core.versions import node_with_oldest_version
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.demand import if_polled
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.observation import NOT_KEPT, Problem, ProblemKind, Seen
from pvefleet.model.membership import in_no_cluster, may_be_standalone
from pvefleet.model.nodes.overload import describe_stall, is_unread_due_to_load, overload_findings
from pvefleet.model.services import may_be_booting

_RESTART_PMXCFS = (
    native_step(
        "Restart pmxcfs on {subject}", "systemctl restart pve-cluster", node="{subject}", effect=Effect.RESTARTS_UNIT
    ),
)
_WORKSTATION_FIX = (native_step("Check the time synchronization on this workstation", "date -u; timedatectl", node=""),)


def node_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield the findings about each responding node, and a finding if their Proxmox VE versions differ."""
    for node in facts.responding_nodes:
        yield from overload_findings(node)
        yield from _pmxcfs_findings(node)
        machine = node.machine.or_none
        if machine and not facts.here and node_name(machine.hostname) != node.expected_name:
            yield _wrong_hostname_finding(node, machine.hostname)
        yield from _source_findings(node)
    yield from clock_findings(facts)
    versions = {node.name: node.version.value.version for node in facts.responding_nodes if node.version.or_none}
    if len(set(versions.values())) > 1:
        evidence = [f"{name} {version}" for name, version in versions.items()]
        message = "the nodes run different versions of Proxmox VE"
        yield PVE_VERSIONS_DIFFER.finding(
            facts.cluster or "cluster", message, evidence, node=node_with_oldest_version(versions)
        )


_JOINING_SECONDS = 60.0
"""For so long after a boot, pmxcfs may not have noticed the quorum yet."""


def _pmxcfs_findings(node: NodeFacts) -> Iterator[Finding]:
    state = node.pmxcfs
    if state.kind is ProblemKind.TIMED_OUT and not is_unread_due_to_load(node, state):
        evidence, fix = describe_stall(node, "pmxcfs")
        message = f"pmxcfs on {node.name} is unresponsive"
        lines = ["reading /etc/pve timed out", *evidence]
        if evidence:
            yield PMXCFS_HANGS.finding(node.name, message, lines, fix=fix or _RESTART_PMXCFS)
        else:
            yield PMXCFS_HANGS.finding(node.name, message, lines).from_timeouts([state.source])
    elif state.or_none and not state.value.mounted:
        message = f"pmxcfs is not running on {node.name}"
        yield PMXCFS_NOT_RUNNING.finding(node.name, message, ["/etc/pve is not mounted"])
    elif state.or_none and not state.value.writable and node.is_known_quorate:
        if may_be_booting(node, "pve-cluster", _JOINING_SECONDS):
            yield JUST_BOOTED.finding(node.name, f"{node.name} has just booted, and cannot write to /etc/pve yet")
        else:
            message = f"/etc/pve on {node.name} is read-only although the node is quorate"
            yield PMXCFS_READ_ONLY.finding(node.name, message)


_CHECK_AGAIN = (pvefleet_step("Then check again", TaskCall("-H {subject} cluster.nodes")),)


def _wrong_hostname_finding(node: NodeFacts, host_name: str) -> Finding:
    """Return the finding that the hostname differs from hosts.toml. The node's nodelist shows which one is wrong."""
    file, actual_name = node.conf_running_file.or_none or node.conf_cluster_file.or_none, node_name(host_name)
    members = {entry.name for entry in file.conf.nodes} if file else set()
    match (actual_name in members, node.expected_name in members):
        case (True, True):
            fix: Fix = (
                manual_step("Correct the address of {subject} in hosts.toml, which is the address of {own}"),
                *_CHECK_AGAIN,
            )
        case (True, False):
            fix = (
                manual_step('Set pve_name = "{own}" for {subject} in hosts.toml, or correct its address'),
                *_CHECK_AGAIN,
            )
        case (False, True):
            fix = (
                remark("A cluster node cannot be renamed"),
                manual_step("reboot it after this fix", condition="If the node has booted with the new name"),
                native_step("Restore the hostname on {subject}", "hostnamectl set-hostname {name}", node="{subject}"),
            )
        case _:
            fix = ()
    message = f"the host at the address of {node.name} reports the hostname {host_name}"
    return HOSTNAME_MISMATCH.finding(node.name, message, fix=fix, own=actual_name, name=node.expected_name)


def _source_findings(node: NodeFacts) -> Iterator[Finding]:
    """Yield a finding for each source that could not be read, unless a finding about its daemon explains that."""
    # A failed probe, for example of the stale mount of a crashed pmxcfs, has no finding of its own.
    explained = set() if node.pmxcfs.kind is ProblemKind.FAILED else {node.pmxcfs.source}
    if node.quorum.problem:
        by_corosync = (node.quorum, node.links, node.reach, node.cmap)
        explained |= {seen.source for seen in by_corosync if seen is not None}
    if node.qdevice and (node.quorum.problem or node.qdevice.kind in (ProblemKind.FAILED, ProblemKind.ABSENT)):
        explained.add(node.qdevice.source)
    if in_no_cluster(node) or may_be_standalone(node):
        explained |= {node.conf_cluster_file.source, node.conf_running_file.source}
    observations = (
        value for value in node.parts() if isinstance(value, Seen) and not is_unread_due_to_load(node, value)
    )
    yield from unread_source_findings(node, observations, explained)


_RESTORE_CONF = (
    remark("Do not restart corosync with this file"),
    pvefleet_step(
        "Replace it with a correct copy", TaskCall("runbook.show corosync-will-not-start --set node={subject}")
    ),
)


@if_polled()
def invalid_conf_files(node: NodeFacts) -> list[Seen[Any]]:
    """Return the copies of corosync.conf that cannot be parsed, unless corosync is known to accept them."""
    local, shared = node.conf_running_file, node.conf_cluster_file
    verdict = node[HEALTH].conf_test.or_none
    accepted = local.problem if verdict and verdict.valid else None
    return [file for file in (local, shared) if file.kind is ProblemKind.NOT_UNDERSTOOD and file.problem != accepted]


def unread_source_findings(
    node: NodeFacts, observations: Iterable[Seen[Any]], explained: Collection[str] = ()
) -> Iterator[Finding]:
    """Yield a finding for each source that could not be read or parsed.

    A read failure of a source in *explained* is skipped, because another finding reports its cause. Timeouts on an
    overloaded node yield the overload finding instead.
    """
    reported: set[tuple[str, Problem]] = set()
    starved = False
    for seen in observations:
        problem = seen.problem
        # Several observations may come from one source. Report its failure once.
        if problem is None or (seen.source, problem) in reported:
            continue
        reported.add((seen.source, problem))
        if is_unread_due_to_load(node, seen):
            starved = True
        elif any(seen is file for file in invalid_conf_files(node)):
            # pmxcfs copies the cluster's file to the local one, so one mistake usually shows in both.
            is_shared = problem == node.conf_cluster_file.problem
            reported |= {(file.source, problem) for file in invalid_conf_files(node)}
            path = node.conf_cluster_file.source if is_shared else seen.source
            message = f"{path} on {node.name} has a syntax error"
            yield CONF_FAILS_RESTART.finding(
                node.name, message, [problem.message], fix=() if is_shared else _RESTORE_CONF
            )
        elif problem.kind is ProblemKind.NOT_UNDERSTOOD:
            message = f"the output of {seen.source} on {node.name} could not be parsed"
            yield OUTPUT_UNPARSABLE.finding(node.name, message, [problem.message])
        elif problem.message == NOT_KEPT:
            message = "the saved file does not contain all the data that this report needs"
            yield SOURCE_NOT_RECORDED.finding("file", message, [seen.source])
        elif problem.kind is not ProblemKind.SKIPPED and seen.source not in explained:
            message = f"could not read {seen.source} on {node.name}: {problem.message}"
            timed_out = [seen.source] if problem.kind is ProblemKind.TIMED_OUT else []
            yield SOURCE_UNREAD.finding(node.name, message).from_timeouts(timed_out)
    if starved:
        yield from overload_findings(node)


def pmxcfs_connection_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for each node that is a corosync member but is offline for the pmxcfs of other nodes.

    Only quorate nodes count as observers, because only they keep /etc/pve/.members up to date. Only nodes whose own
    pmxcfs responds are checked. If two nodes miss each other, only the one that more nodes miss is reported.
    """
    views = {node.name: node for node in facts.responding_nodes if _has_current_member_list(node)}
    # A pmxcfs that lists its own node as offline misses all nodes, and says nothing about them.
    cut_off = {name for name, node in views.items() if _lists_as_offline(node, node)}
    missed = {
        node.name: [name for name in views if node.name in cut_off and name != node.name]
        or [name for name in views if name not in cut_off and _lists_as_offline(views[name], node)]
        for node in facts.responding_nodes
        if _is_pmxcfs_responding(node)
    }
    reported: set[str] = set()
    for name, missed_by in sorted(missed.items(), key=lambda item: -len(item[1])):
        others = [viewer for viewer in missed_by if viewer not in reported]
        if others:
            reported.add(name)
            message = f"pmxcfs on {name} is disconnected from pmxcfs on {', '.join(others)}"
            viewers = [name] if name in cut_off else others
            evidence = [f"{viewer}: /etc/pve/.members lists {name} as offline" for viewer in viewers]
            yield PMXCFS_DISCONNECTED.finding(name, message, evidence)


def _is_pmxcfs_responding(node: NodeFacts) -> bool:
    return bool(node.pmxcfs.or_none and node.pmxcfs.value.mounted and node.quorum.or_none)


def _has_current_member_list(node: NodeFacts) -> bool:
    return _is_pmxcfs_responding(node) and node.is_known_quorate and bool(node.members.or_none)


def _lists_as_offline(viewer: NodeFacts, node: NodeFacts) -> bool:
    """Return whether *node* is offline for the viewer's pmxcfs although it is a member for the viewer's corosync."""
    quorum, own = viewer.quorum.value, node.quorum.value
    offline = {member.nodeid for member in viewer.members.value.nodes if not member.online}
    return own.nodeid in offline and own.nodeid in {member.nodeid for member in quorum.members}


@dataclass(frozen=True, slots=True)
class _Clock:
    """A clock's offset from the workstation's clock, and the maximum error of that offset, in seconds."""

    offset: float
    uncertainty: float = 0.0

    def agrees_with(self, other: _Clock, limit: float) -> bool:
        return abs(self.offset - other.offset) - self.uncertainty - other.uncertainty <= limit

    def describe_difference(self, other: _Clock) -> str:
        return f"{abs(self.offset - other.offset):.1f} s {'ahead of' if self.offset > other.offset else 'behind'}"


_WORKSTATION = _Clock(0.0)


def clock_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for each clock that differs from the clocks of most nodes."""
    limit = facts.clock_limit
    clocks = {
        node.name: _Clock(machine.clock_offset, machine.clock_uncertainty)
        for node in facts.responding_nodes
        if (machine := node.machine.or_none)
    }
    reference = _reference_clock(clocks, limit)
    wrong = {name: clock for name, clock in clocks.items() if not clock.agrees_with(reference, limit)}
    majority = f"the clocks of {listed([name for name in clocks if name not in wrong])}"
    others = "this host's clock" if reference is _WORKSTATION else majority
    for name, clock in wrong.items():
        message = f"the clock on {name} is {clock.describe_difference(reference)} {others}"
        yield CLOCK_OUT_OF_SYNC.finding(name, message, [_describe_accuracy(clock, reference)])
    # If the local clock agrees with a wrong node, pvefleet probably runs on that node.
    if not any(_WORKSTATION.agrees_with(clock, limit) for clock in (reference, *wrong.values())):
        message = f"the clock on this workstation is {_WORKSTATION.describe_difference(reference)} {majority}"
        evidence = [_describe_accuracy(_WORKSTATION, reference)]
        yield CLOCK_OUT_OF_SYNC.finding("workstation", message, evidence, fix=_WORKSTATION_FIX)


def _reference_clock(clocks: Mapping[str, _Clock], limit: float) -> _Clock:
    """Return the clock with which most nodes agree. The workstation's wins a tie, and if no two nodes agree."""

    def count_agreeing(candidate: _Clock) -> int:
        # Without its own uncertainty: an imprecise measurement would agree with every clock.
        return max(1, sum(clock.agrees_with(_Clock(candidate.offset), limit) for clock in clocks.values()))

    return max((_WORKSTATION, *sorted(clocks.values(), key=lambda clock: clock.uncertainty)), key=count_agreeing)


def _describe_accuracy(clock: _Clock, reference: _Clock) -> str:
    return f"measured over one SSH round trip, accurate to within {clock.uncertainty + reference.uncertainty:.1f} s"


def unread_health_findings(node: NodeFacts) -> Iterator[Finding]:
    """Yield a finding for each health source that could not be read, unless a finding about its daemon covers it."""
    health = node.get(HEALTH)
    if health is None:
        return
    daemons = {health.knet.source} if node.quorum.problem else set()
    if in_no_cluster(node):
        daemons |= {health.authkey.source, health.conf_test.source}
    observations = [getattr(health, field.name) for field in fields(health)]
    observations += [node.host_key_known] if node.host_key_known else []
    yield from unread_source_findings(node, observations, daemons)
