"""Which sources a runbook's template values depend on, and which of those sources did not answer.

A value whose source failed is empty or false, and a template would silently omit the steps that depend on it. A node
that is offline is not such a failure: most runbooks are about one.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import fields, is_dataclass
from typing import Any

from pvefleet.core.finding import Finding
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.runbooks import RUNBOOK_SAFETY_SOURCE_UNREAD, RUNBOOK_SOURCE_UNREAD
from pvefleet.facts.backup.takeovers import TAKEOVERS
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.owed_starts import OWED_STARTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.observation import NOT_KEPT, ProblemKind, Seen
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.storage.ceph import CEPH
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.guests.sources.backups import BACKUPS
from pvefleet.features.runbooks.runbook import ParameterKind, Runbook
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.node import ClusterNode

_Failure = tuple[str, str]
"""A node's name, and a message that says what could not be read on that node."""
_Failures = Callable[[Cluster], Iterable[_Failure]]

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
    failures = (
        failure for node in cluster.responding_nodes for failure in _failed(node, _observations(node), _NO_ANSWER[:1])
    )
    return tuple(RUNBOOK_SOURCE_UNREAD.finding(node, text) for node, text in dict.fromkeys(failures))


def placement_failures(cluster: Cluster) -> Iterator[_Failure]:
    """Yield the failed sources that decide whether a node can take a guest."""
    members = cluster.membership
    for node in cluster.nodes:
        if not node.responded:
            if node.error and members.seen_by(node.name):
                yield node.name, f"{node.name} is a cluster member but could not be read: {node.error.message}"
            continue
        yield from _failed(node, (node.quorum, node.pmxcfs, node.known_guests, node.version), _NO_ANSWER)
        if node.is_known_quorate:
            pools = (node.zfs_datasets, node[ZFS].snapshots) if node.has(ZFS) else ()
            room = (node.hardware, node.storage_states, node[ROOM].mappings) if node.has(ROOM) else ()
            yield from _failed(node, (*pools, *room))
            yield from _failed(node, _observations(node.get(ZFS), node.get(ROOM)), _NO_ANSWER)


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


def _observations(*records: Any) -> Iterator[Seen[Any]]:
    for record in records:
        if isinstance(record, Seen):
            yield record
        elif is_dataclass(record):
            yield from _observations(*(getattr(record, field.name) for field in fields(record)))


def _failed(
    node: ClusterNode, observations: Iterable[Seen[Any] | None], kinds: Collection[ProblemKind] = ()
) -> Iterator[_Failure]:
    """Yield the failures among *observations*, or only those of *kinds*.

    A source that does not exist on the node has answered. A black box never holds some sources; the page says so.
    """
    for seen in observations:
        problem = seen.problem if seen else None
        if seen is None or problem is None or problem.kind is ProblemKind.ABSENT or NOT_KEPT in problem.message:
            continue
        if not kinds or problem.kind in kinds:
            source = "" if seen.source in problem.message else f"{seen.source}: "
            yield node.name, f"{node.name}: {source}{problem.message}"


def _on_every_node(source: Callable[[ClusterNode], Seen[Any] | None]) -> _Failures:
    """Return the failures of a source that each node has to provide for itself."""
    return lambda cluster: (failure for node in cluster.responding_nodes for failure in _failed(node, (source(node),)))


def _on_any_node(source: Callable[[ClusterNode], Seen[Any] | None]) -> _Failures:
    """Return the failures of a file in /etc/pve. One copy from the main partition is enough."""

    def failures(cluster: Cluster) -> Iterable[_Failure]:
        main = cluster.membership.main
        nodes = [node for node in cluster.responding_nodes if main is None or node.name in main.viewers]
        if any((seen := source(node)) and seen.problem is None for node in nodes):
            return ()
        return [failure for node in nodes for failure in _failed(node, (source(node),))][:1]

    return failures


def _ha_file(name: str) -> _Failures:
    def source(node: ClusterNode) -> Seen[Any] | None:
        files = node[HA].files if node.has(HA) else None
        return getattr(files.value, name) if files and files.or_none else files

    return _on_any_node(source)


def _quorum_states(cluster: Cluster) -> Iterator[_Failure]:
    for node in cluster.responding_nodes:
        yield from _failed(node, (node.quorum,), _NO_ANSWER)


def _membership(cluster: Cluster) -> Iterable[_Failure]:
    return () if cluster.membership.partitions else _quorum_states(cluster)


def _corosync_conf(cluster: Cluster) -> Iterator[_Failure]:
    if cluster.corosync_conf is None:
        for node in cluster.responding_nodes:
            yield from _failed(node, (node.conf_cluster_file, node.conf_running_file))


def _single_configs(cluster: Cluster) -> Iterator[_Failure]:
    for guest in cluster.guests:
        if guest.conf is None and guest.problem:
            yield guest.node, f"cannot read the configuration of guest {guest.vmid}: {guest.problem}"


def _guest_states(cluster: Cluster) -> Iterator[_Failure]:
    guests = cluster.guests
    owners = {guest.node for guest in guests if guest.state is GuestState.UNKNOWN and not guest.owner_down}
    for node in cluster.nodes:
        if node.name in owners:
            yield from _failed(node, (node.local_guests, node.guest_processes))


def _ceph_in_use(cluster: Cluster) -> Iterable[_Failure]:
    daemons = (node[CEPH].daemons.or_none for node in cluster.responding_nodes if node.has(CEPH))
    return () if any(node_daemons and node_daemons.osds for node_daemons in daemons) else _ceph_daemons(cluster)


def _ceph_tree(cluster: Cluster) -> Iterable[_Failure]:
    """Only the CRUSH map has the OSDs of an offline node. Without monitor quorum, a finding reports the silence."""
    queried = [(node, node[CEPH]) for node in cluster.responding_nodes if node.has(CEPH) and node[CEPH].status]
    if any(ceph.hosts and ceph.hosts.is_read for _, ceph in queried):
        return ()
    # Without /etc/pve, Ceph is not queried at all.
    unexplained = (
        (node, ceph.hosts)
        for node, ceph in queried
        if ceph.status and (ceph.status.or_none or ceph.status.kind is ProblemKind.SKIPPED)
    )
    return [failure for node, hosts in unexplained for failure in _failed(node, (hosts,))][:1]


def _backups(cluster: Cluster) -> Iterator[_Failure]:
    for node in cluster.responding_nodes:
        yield from _failed(node, (node.get(BACKUPS),))
        for storage in node[BACKUPS].value.unread if node[BACKUPS].or_none else ():
            yield node.name, f"cannot list the backups on storage {storage} from {node.name}"


def _job_states(cluster: Cluster) -> Iterator[_Failure]:
    for node in cluster.responding_nodes:
        if node.has(REPLICATION):
            yield from _failed(node, (node[REPLICATION].states, node[REPLICATION].held))


_ceph_daemons = _on_every_node(lambda node: node[CEPH].daemons if node.has(CEPH) else None)
_PLACED = ".target .refuge .destinations .unreplicated .failing_back .failover_starts rescue_of"
_CONFIGURED = (
    f".onboot .startup_rank .shutdown_timeout .datasets .parents .storage .unsaved .half_snapshots .lock .stopped "
    f".taken_over {_PLACED}"
)
_HA = f".ha .failback .ha_group {_PLACED}"
_REPLICATED = f"jobs .jobs .displaced .rescued {_PLACED}"
_REQUIRED, _OPTIONAL = RUNBOOK_SAFETY_SOURCE_UNREAD, RUNBOOK_SOURCE_UNREAD

_DEPENDENCIES: tuple[tuple[Kind, _Failures, str], ...] = (
    (_REQUIRED, _on_any_node(lambda node: node.known_guests), f"guests .guests .taken_over {_REPLICATED}"),
    (_REQUIRED, _on_any_node(lambda node: node[GUEST_CONFIGS].files if node.has(GUEST_CONFIGS) else None), _CONFIGURED),
    (_REQUIRED, _on_any_node(lambda node: node[REPLICATION].storages if node.has(REPLICATION) else None), _CONFIGURED),
    (_REQUIRED, _on_any_node(lambda node: node.replication_jobs if node.has(REPLICATION) else None), _REPLICATED),
    (_REQUIRED, _ha_file("resources"), _HA),
    (_REQUIRED, _ha_file("groups"), ".failback .ha_group .failing_back rescue_of .ha_rules"),
    (_REQUIRED, _ha_file("rules"), ".failing_back rescue_of .ha_rules"),
    (_REQUIRED, _on_any_node(lambda node: node.get(TAKEOVERS)), ".taken_over"),
    (_REQUIRED, _on_any_node(lambda node: node.get(HELD_GUESTS)), ".taken_over"),
    (_REQUIRED, _ceph_in_use, "ceph"),
    (_OPTIONAL, _membership, "nodes"),
    (_OPTIONAL, _quorum_states, ".quorate .side rescue_of"),
    (_OPTIONAL, _corosync_conf, "links votes qdevice .links .votes .address .ssh .link_options"),
    (_OPTIONAL, _single_configs, _CONFIGURED),
    (_OPTIONAL, placement_failures, _PLACED),
    (_OPTIONAL, _ha_file("rules"), ".refuge"),
    (_OPTIONAL, _guest_states, ".taken_over .running .stopped .was_running .failover_starts rescue_of"),
    (_OPTIONAL, _job_states, ".displaced .rescued .unreplicated .failing_back rescue_of"),
    (_OPTIONAL, _on_any_node(lambda node: node.get(OWED_STARTS)), ".rescue_stage .failed_over .left_volumes rescue_of"),
    (_OPTIONAL, _ceph_daemons, ".osds .monitors ceph_without"),
    (_OPTIONAL, _ceph_tree, ".osds ceph_without"),
    (_OPTIONAL, _on_every_node(lambda node: node.zfs_datasets if node.has(ZFS) else None), ".volumes"),
    (_OPTIONAL, _backups, ".backup .backup_node"),
    (_OPTIONAL, _on_every_node(lambda node: node.version), "release .failback .failing_back rescue_of"),
)
"""The finding, the function that lists failed sources, and the template values that depend on those sources."""
