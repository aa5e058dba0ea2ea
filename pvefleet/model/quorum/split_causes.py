"""Find out why responding nodes are outside the main corosync partition: their files, or the network between them.

A cause has the form of a finding, but is not reported itself. It supplies the fix for the findings that it explains.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from math import inf

from pvefleet.core.advice import Effect, manual_step, native_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.config import AUTHKEYS_DIFFER, CONF_FAILS_RESTART, CONF_VERSIONS_DIFFER
from pvefleet.core.findings.quorum import CLUSTER_PARTITIONED
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.isolation import probe_of
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.model.membership import Partition
from pvefleet.model.network.interfaces import node_network
from pvefleet.model.network.split_paths import LinkPath, link_paths, static_neighbour_findings
from pvefleet.model.quorum.config_consistency import running_config_version

_AUTHKEY, _CONF = "/etc/corosync/authkey", "/etc/corosync/corosync.conf"
_CRYPTO_ERROR = re.compile("decrypt|digest", re.IGNORECASE)
_RESTART = "systemctl reset-failed corosync; systemctl restart corosync"
_REFRESH = TaskCall("cluster.refresh-node {subject}")
_COPY_KEY = native_step(
    "Copy the authkey from {member}, on {subject}",
    f"cp --backup=numbered {_AUTHKEY} /root/; scp {{source}} /etc/corosync/",
    node="{subject}",
    effect=Effect.COPIES_FROM_NODE,
)
_THEN_REFRESH = pvefleet_step("Then restart corosync", _REFRESH)
_THEN_RESTART = native_step(
    "Then restart corosync on {subject}", _RESTART, node="{subject}", effect=Effect.RESTARTS_UNIT
)
_COPY_CONF = (
    native_step(
        "Copy corosync.conf from {member} and restart corosync, on {subject}",
        f"cp -b {_CONF} /root/ && scp {{source}} /etc/corosync/ && {_RESTART.replace(';', ' &&')}",
        node="{subject}",
        effect=Effect.COPIES_FROM_NODE,
    ),
)
_READ_LOG = (
    manual_step("Compare corosync's log with that of {member}"),
    native_step(
        "Show the links and the log on {subject}", "corosync-cfgtool -s; journalctl -u corosync -n 50", node="{subject}"
    ),
)


def find_causes(main: Partition, inside: Sequence[NodeFacts], outside: Sequence[NodeFacts]) -> list[Finding]:
    """Return the causes in the order in which to repair them. *inside* are the nodes that report *main*.

    The network comes first, because the files are copied over it and a restart is verified through it.
    """
    nodes, running = [*inside, *outside], [node for node in outside if node.quorum.or_none]
    # Without quorum, no side is the cluster, and the wrong file may be on any node.
    sources, targets = (inside, outside) if main.quorate else (nodes, nodes)
    networks = {node.name: network for node in nodes if (network := node_network(node))}
    peer = networks.get(inside[0].name)
    paths = {node.name: link_paths(networks[node.name], peer) for node in outside if peer and node.name in networks}
    errors = _logged_errors((*running, *inside) if running else ())
    # Packets that corosync cannot decrypt have arrived, so a lost ping means nothing.
    suspected_paths = [] if any(map(_CRYPTO_ERROR.search, errors)) else [paths.get(node.name, []) for node in running]
    causes = [
        *static_neighbour_findings(list(networks.values())),
        *(cause for links in paths.values() if (cause := _fault_of_all_links(links))),
        *_key_findings(main, sources, targets),
        *_conf_findings(main, sources, targets),
        *_unloaded_key_findings(targets if running else ()),
        *(cause for links in suspected_paths if (cause := _probable_fault(links))),
    ]
    names = [node.name for node in inside if _has_old_key(node)]
    old_keys = [f"the authkey file was changed after corosync had started on {listed(names)}"] if names else []
    for node in running:
        message = f"{node.name} responds, but its corosync does not join that of {inside[0].name}"
        causes.append(CLUSTER_PARTITIONED.finding(node.name, message, old_keys, fix=_READ_LOG, member=inside[0].name))
    return [replace(cause, evidence=(*cause.evidence, *errors)) for cause in causes]


def _logged_errors(nodes: Sequence[NodeFacts]) -> list[str]:
    """Return the errors of the first node that has any. Both sides usually log the same errors."""
    for node in nodes:
        if (probe := probe_of(node)) and probe.errors:
            return [f"corosync on {node.name} logs: {line}" for line in probe.errors]
    return []


def _fault_of_all_links(links: Sequence[LinkPath]) -> Finding | None:
    faults = [fault for link in links if (fault := link.certain_fault())]
    return _merged(faults) if faults and len(faults) == len(links) else None


def _probable_fault(links: Sequence[LinkPath]) -> Finding | None:
    """Return the first fault. If any link is connected, the links that are down do not explain the split."""
    relevant = [link for link in links if link.is_connected] or links
    faults = [fault for link in relevant if (fault := link.certain_fault() or link.probable_fault())]
    return _merged(faults) if faults else None


def _merged(faults: Sequence[Finding]) -> Finding:
    others = (line for fault in faults[1:] for line in (fault.message, *fault.evidence))
    return replace(faults[0], evidence=tuple(dict.fromkeys((*faults[0].evidence, *others))))


def _key_findings(main: Partition, sources: Sequence[NodeFacts], targets: Sequence[NodeFacts]) -> Iterator[Finding]:
    """Yield a finding for each target without the most common key that is in use. In a tie, the oldest file wins."""
    holders = [node for node in sources if node.fingerprint.authkey and node.quorum.or_none and not _has_old_key(node)]
    copies = Counter(node.fingerprint.authkey for node in holders)

    def rank(node: NodeFacts) -> tuple[int, float]:
        probe = probe_of(node)
        return -copies[node.fingerprint.authkey], (probe and probe.key_changed_at) or inf

    source = min(holders, key=rank, default=None)
    for node in targets:
        key, probe = node.fingerprint.authkey, probe_of(node)
        if source and key != source.fingerprint.authkey and (key or (probe and probe.is_key_missing)):
            problem = f"a different corosync authkey than {source.name}" if key else "no corosync authkey"
            evidence = [f"{end.name}: {end.fingerprint}" for end in (node, source) if end.fingerprint.authkey]
            fix = (_COPY_KEY, _THEN_REFRESH if _can_refresh(main, sources) else _THEN_RESTART)
            message, remote = f"{node.name} has {problem}", _remote_file(source, _AUTHKEY)
            yield AUTHKEYS_DIFFER.finding(node.name, message, evidence, fix=fix, member=source.name, source=remote)


def _can_refresh(main: Partition, sources: Sequence[NodeFacts]) -> bool:
    """Check that cluster.refresh-node has quorate nodes that run one version, and that no run holds the lease.

    An open run may itself be waiting for the absent node.
    """
    if len({running_config_version(node) for node in sources}) > 1:
        return False
    return main.quorate and not any(node[RUNS].or_none for node in sources)


def _has_old_key(node: NodeFacts) -> bool:
    """Check that corosync is running, and was started before the last change of its authkey file."""
    probe = probe_of(node)
    return bool(node.quorum.or_none and probe and probe.is_key_unloaded)


def _unloaded_key_findings(targets: Sequence[NodeFacts]) -> Iterator[Finding]:
    for node in filter(_has_old_key, targets):
        message = f"corosync on {node.name} was not restarted after its authkey had been changed"
        restart = replace(_THEN_RESTART, text="Restart corosync on {subject}")
        yield AUTHKEYS_DIFFER.finding(node.name, message, fix=(restart,))


def _conf_findings(main: Partition, sources: Sequence[NodeFacts], targets: Sequence[NodeFacts]) -> Iterator[Finding]:
    """Yield a finding for each target that lacks the newest corosync.conf that a source runs and has in /etc/pve."""
    current = [
        (node, file)
        for node in sources
        if (file := node.conf_running_file.or_none) and file == node.conf_cluster_file.or_none
        if file.conf.config_version == running_config_version(node)
    ]
    if not current:
        return
    source, wanted = max(current, key=lambda pair: pair[1].conf.config_version or 0)
    version = wanted.conf.config_version
    refresh = pvefleet_step("Copy the cluster's corosync.conf to {subject}", _REFRESH)
    fix = (refresh,) if _can_refresh(main, sources) else _COPY_CONF
    for node in targets:
        file, loaded = node.conf_running_file.or_none, running_config_version(node)
        remote = _remote_file(source, _CONF)
        if file is None and loaded is None and node.conf_running_file.kind is ProblemKind.NOT_UNDERSTOOD:
            message = f"{_CONF} on {node.name} has a syntax error"
            yield CONF_FAILS_RESTART.finding(node.name, message, fix=fix, member=source.name, source=remote)
        if file is None or (file.digest == wanted.digest and loaded in (None, version)):
            continue
        own = file.conf.config_version if loaded in (None, version) else loaded
        message = f"{node.name} has version {own} of corosync.conf, but {source.name} has version {version}"
        if own == version:
            message = (
                f"corosync.conf on {node.name} differs from that on {source.name}, although both are version {own}"
            )
        yield CONF_VERSIONS_DIFFER.finding(node.name, message, fix=fix, member=source.name, source=remote)


def _remote_file(node: NodeFacts, path: str) -> tuple[str, ...]:
    """Return the arguments with which scp on another node reads *path* from *node*, whose name may not resolve."""
    name, file = node.pve_name, node.conf_running_file.or_none
    members = node.members.value.nodes if node.members.or_none else ()
    entries = (entry for entry in (file.conf.nodes if file else ()) if entry.name == name)
    addresses = [member.ip for member in members if member.name == name]
    addresses += [address for entry in entries for _, address in entry.addresses]
    host = next(filter(None, addresses), name)
    options = (f"-oHostKeyAlias={name}", f"-oUserKnownHostsFile=/etc/pve/nodes/{name}/ssh_known_hosts")
    return (*options, f"root@{f'[{host}]' if ':' in host else host}:{path}")
