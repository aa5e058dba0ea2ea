"""Which sources a runbook's template values depend on, and which of those sources did not answer.

A value whose source failed is empty or false, and a template would silently omit the steps that depend on it. A node
that is offline is not such a failure: most runbooks are about one.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import chain
from typing import Any

from pvefleet.core.finding import Finding
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.runbooks import RUNBOOK_SAFETY_SOURCE_UNREAD, RUNBOOK_SOURCE_UNREAD
from pvefleet.facts.observation import NOT_KEPT, ProblemKind, Seen, observations_in, polled
from pvefleet.features.runbooks.runbook import ParameterKind, Runbook
from pvefleet.model.ceph.health import osd_hosts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.node import ClusterNode

_Failure = tuple[str, str]
"""A node's name, and a message that says what could not be read on that node."""
_Failures = Callable[[Cluster], Iterable[_Failure]]
_Source = Callable[[ClusterNode], Seen[Any]]

_JINJA = re.compile(r"\{\{.*?\}\}|\{%.*?%\}", re.DOTALL)
_NAME = re.compile(r"""(\bjob\.|[."'])?\b([a-z_]+)""")
_NO_ANSWER = (ProblemKind.TIMED_OUT, ProblemKind.NOT_READ)


def unread_findings(runbook: Runbook, given: Collection[str], cluster: Cluster) -> tuple[Finding, ...]:
    """Return a finding for each failed source that the runbook depends on. *given* are the parameters that are set."""
    used = _used_names(runbook, given)
    findings: dict[_Failure, Finding] = {}
    for kind, failures, names in _DEPENDENCIES:
        if cluster.responding_nodes and not used.isdisjoint(names.split()):
            for node, text in failures(cluster):
                findings.setdefault((node, text), kind.finding(node, text))
    return tuple(findings.values())


def timeout_findings(cluster: Cluster) -> tuple[Finding, ...]:
    """Return a finding for every source that timed out. Any of them may hide the finding that sets a parameter."""
    failures = (_failed(node, observations_in(node), (ProblemKind.TIMED_OUT,)) for node in cluster.responding_nodes)
    return tuple(RUNBOOK_SOURCE_UNREAD.finding(node, text) for node, text in dict.fromkeys(chain(*failures)))


def placement_failures(cluster: Cluster) -> Iterator[_Failure]:
    """Yield the failed sources that decide whether a node can take a guest."""
    for node in cluster.nodes:
        if node.error and cluster.membership.seen_by(node.name):
            yield node.name, f"{node.name} is a cluster member but could not be read: {node.error.message}"
        elif node.responded:
            yield from _failed(node, (node.quorum, node.pmxcfs, node.known_guests, node.version), _NO_ANSWER)
        if node.is_known_quorate:
            yield from _failed(node, (*node.zfs_failures, node.hardware, node.storage_states, node.device_mappings))
            details = (node.zfs_version, node.qemu_versions, node.local_files, node.host_paths)
            yield from _failed(node, details, _NO_ANSWER)


def _used_names(runbook: Runbook, given: Collection[str]) -> set[str]:
    """Return the names in the runbook's expressions. An attribute has a leading dot, also in ``selectattr("x")``."""
    templates = [runbook.title, runbook.then, *runbook.intro, *runbook.prerequisites]
    templates += [parameter.default for parameter in runbook.parameters if parameter.name not in given]
    expressions = [runbook.clusters.text, *(expression.text for _, expression in runbook.values)]
    for step in runbook.steps:
        templates += [step.title, step.ask, step.human, step.pvefleet, step.native, *step.prose, *step.conditions]
        templates += [step.expect, step.otherwise]
        expressions += [step.each.text, *(piece.text for piece in step.conditions if "`" not in piece.text)]
    expressions += [code for piece in templates for code in _JINJA.findall(piece.text)]
    # The target of a job comes from replication.cfg. Only the target of a guest depends on free capacity.
    names = {
        f".{name}" if prefix else name
        for code in expressions
        for prefix, name in _NAME.findall(code)
        if prefix + name != "job.target"
    }
    lists = {ParameterKind.GUEST: "guests", ParameterKind.RESTORABLE_GUEST: "guests", ParameterKind.JOB: "jobs"}
    return {"nodes", *names, *(lists[parameter.kind] for parameter in runbook.parameters if parameter.kind in lists)}


def _failed(
    node: ClusterNode, observations: Iterable[Seen[Any]], kinds: Collection[ProblemKind] = ()
) -> Iterator[_Failure]:
    """Yield the failures among *observations*, or only those of *kinds*.

    A source that does not exist on the node has answered. A black box never holds some sources; the page says so.
    """
    for seen in polled(*observations) if node.responded else observations:
        problem = seen.problem
        if problem is None or problem.kind is ProblemKind.ABSENT or problem.message == NOT_KEPT:
            continue
        if not kinds or problem.kind in kinds:
            source = "" if seen.source in problem.message else f"{seen.source}: "
            yield node.name, f"{node.name}: {source}{problem.message}"


def _on_every_node(source: _Source, kinds: Collection[ProblemKind] = ()) -> _Failures:
    """Return the failures of a source that each node has to provide for itself."""
    return lambda cluster: chain(*(_failed(node, (source(node),), kinds) for node in cluster.responding_nodes))


def _on_any_node(source: _Source) -> _Failures:
    """Return the failures of a file in /etc/pve. One copy from the main partition is enough."""

    def failures(cluster: Cluster) -> Iterable[_Failure]:
        main = cluster.membership.main
        nodes = [node for node in cluster.responding_nodes if main is None or node.name in main.viewers]
        if any(source(node).problem is None for node in nodes):
            return ()
        return [failure for node in nodes for failure in _failed(node, (source(node),))][:1]

    return failures


def _ha_file(name: str) -> _Failures:
    return _on_any_node(lambda node: getattr(node.ha_files.value, name) if node.ha_files.is_read else node.ha_files)


def _corosync_conf(cluster: Cluster) -> Iterator[_Failure]:
    for node in () if cluster.corosync_conf else cluster.responding_nodes:
        yield from _failed(node, (node.conf_cluster_file, node.conf_running_file))


def _single_configs(cluster: Cluster) -> Iterator[_Failure]:
    for guest in cluster.guests:
        if guest.conf is None and guest.problem:
            yield guest.node, f"cannot read the configuration of guest {guest.vmid}: {guest.problem}"


def _guest_states(cluster: Cluster) -> Iterator[_Failure]:
    owners = {guest.node for guest in cluster.guests if guest.state is GuestState.UNKNOWN and not guest.owner_down}
    for node in cluster.nodes:
        if node.name in owners:
            yield from _failed(node, (node.local_guests, node.guest_processes))


def _ceph_tree(cluster: Cluster) -> Iterable[_Failure]:
    """Only the CRUSH map has the OSDs of an offline node. Without monitor quorum, a finding reports the silence."""
    failures: list[_Failure] = []
    for node in cluster.responding_nodes:
        status, hosts = node.ceph.status, node.ceph.hosts
        if hosts and hosts.is_read:
            return ()
        # Without /etc/pve, Ceph is not queried at all.
        if hosts and status and (status.is_read or status.kind is ProblemKind.SKIPPED):
            failures += _failed(node, (hosts,))
    return failures[:1]


def _backups(cluster: Cluster) -> Iterator[_Failure]:
    for node in cluster.responding_nodes:
        yield from _failed(node, (node.newest_backups,))
        for storage in node.newest_backups.value.unread if node.newest_backups.or_none else ():
            yield node.name, f"cannot list the backups on storage {storage} from {node.name}"


_quorum_states = _on_every_node(lambda node: node.quorum, _NO_ANSWER)
_ceph_daemons = _on_every_node(lambda node: node.ceph.daemons)
_PLACED = ".target .refuge .destinations .unreplicated .failing_back .failover_starts rescue_of"
_CONFIGURED = (
    f".onboot .startup_rank .shutdown_timeout .datasets .parents .storage .unsaved .half_snapshots .lock .stopped "
    f".taken_over {_PLACED}"
)
_DISPLACED = ".displaced .rescued .unreplicated .failing_back rescue_of"
_HA = f".ha .failback .ha_group {_PLACED}"
_REPLICATED = f"jobs .jobs .displaced .rescued {_PLACED}"
_REQUIRED, _OPTIONAL = RUNBOOK_SAFETY_SOURCE_UNREAD, RUNBOOK_SOURCE_UNREAD

_DEPENDENCIES: tuple[tuple[Kind, _Failures, str], ...] = (
    (_REQUIRED, _on_any_node(lambda node: node.known_guests), f"guests .guests .taken_over {_REPLICATED}"),
    (_REQUIRED, _on_any_node(lambda node: node.config_files), _CONFIGURED),
    (_REQUIRED, _on_any_node(lambda node: node.defined_storages), _CONFIGURED),
    (_REQUIRED, _on_any_node(lambda node: node.replication_jobs), _REPLICATED),
    (_REQUIRED, _ha_file("resources"), _HA),
    (_REQUIRED, _ha_file("groups"), ".failback .ha_group .failing_back rescue_of .ha_rules"),
    (_REQUIRED, _ha_file("rules"), ".failing_back rescue_of .ha_rules"),
    (_REQUIRED, _on_any_node(lambda node: node.taken_over_guests), ".taken_over"),
    (_REQUIRED, _on_any_node(lambda node: node.held_guests), ".taken_over"),
    (_REQUIRED, lambda cluster: () if osd_hosts(cluster) else _ceph_daemons(cluster), "ceph"),
    (_OPTIONAL, lambda cluster: () if cluster.membership.partitions else _quorum_states(cluster), "nodes"),
    (_OPTIONAL, _quorum_states, ".quorate .side rescue_of"),
    (_OPTIONAL, _corosync_conf, "links votes qdevice .links .votes .address .ssh .link_options"),
    (_OPTIONAL, _single_configs, _CONFIGURED),
    (_OPTIONAL, placement_failures, _PLACED),
    (_OPTIONAL, _ha_file("rules"), ".refuge"),
    (_OPTIONAL, _guest_states, ".taken_over .running .stopped .was_running .failover_starts rescue_of"),
    (_OPTIONAL, _on_every_node(lambda node: node.replication_states), _DISPLACED),
    (_OPTIONAL, _on_every_node(lambda node: node.replication_snapshots), _DISPLACED),
    (_OPTIONAL, _on_any_node(lambda node: node.owed_starts), ".rescue_stage .failed_over .left_volumes rescue_of"),
    (_OPTIONAL, _ceph_daemons, ".osds .monitors ceph_without"),
    (_OPTIONAL, _ceph_tree, ".osds ceph_without"),
    (_OPTIONAL, _on_every_node(lambda node: node.zfs_datasets), ".volumes"),
    (_OPTIONAL, _backups, ".backup .backup_node"),
    (_OPTIONAL, _on_every_node(lambda node: node.version), "release .failback .failing_back rescue_of"),
)
"""The finding, the function that lists failed sources, and the template values that depend on those sources."""
