"""Checks that only ``cluster.check`` runs: keys, name resolution, services, links, and logins without pmxcfs."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from pvefleet.core.finding import Finding
from pvefleet.core.findings.config import CONF_FAILS_RESTART
from pvefleet.core.findings.health import (
    COROSYNC_VERSIONS_DIFFER,
    HA_SERVICES_STOPPED,
    HOSTNAME_RESOLVES_WRONG,
    LOGINS_DEPEND_ON_PMXCFS,
    NAME_RESOLVES_DIFFERENTLY,
    NTP_NOT_SYNCHRONIZED,
)
from pvefleet.core.findings.links import LINK_FLAPPED, LINK_HIGH_LATENCY, LINK_LOW_MTU, RETRANSMITS
from pvefleet.core.formatting import count
from pvefleet.core.versions import node_with_oldest_version
from pvefleet.features.diagnosis.host_health.services import OPTIONAL_WITHOUT_HA, is_ha_unused
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import in_no_cluster
from pvefleet.model.network.addresses import parse_address
from pvefleet.model.network.links import count_link_flaps
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.health import invalid_conf_files, unread_health_findings
from pvefleet.model.nodes.ssh_trust import host_key_findings
from pvefleet.model.quorum.authkeys import authkey_findings
from pvefleet.model.services import ServiceState, may_be_booting

_SLOW_US = 5000
_DISCOVERY_SECONDS = 120.0
_SMALL_MTU = 469
"""The MTU that knet uses until path MTU discovery has finished."""
_INSIDE_PVE = (".ssh/", "/root/.ssh/", "%h/.ssh/")


def health_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the health problems of each node, and the differences between the nodes."""
    yield from _differences(cluster)
    if off := _stopped_ha_units(cluster):
        evidence = [f"{unit} is inactive on {name}" for name, units in off.items() for unit in sorted(units)]
        message = "the HA services are stopped, and no HA resources are configured"
        yield HA_SERVICES_STOPPED.finding(cluster.subject, message, evidence, nodes=",".join(off))
    for node in cluster.responding_nodes:
        if not node.corosync_conf_test.was_polled:
            continue
        yield from _configuration(node)
        yield from _own_name(node)
        yield from _links(cluster, node)
        yield from _logins(node)
        yield from host_key_findings(node)
        if node.is_member_synchronized.or_none is False:
            yield NTP_NOT_SYNCHRONIZED.finding(node.name, f"the clock on {node.name} is not synchronized by NTP")
    for node in cluster.responding_nodes:
        yield from unread_health_findings(node)


def _differences(cluster: Cluster) -> Iterator[Finding]:
    by_node = cluster.corosync_versions
    if len(set(by_node.values())) > 1:
        evidence = [f"{name} {version}" for name, version in by_node.items()]
        message = "the nodes run different versions of corosync"
        yield COROSYNC_VERSIONS_DIFFER.finding(
            cluster.subject, message, evidence, node=node_with_oldest_version(by_node)
        )
    yield from authkey_findings(cluster.subject, cluster.authkeys)
    yield from _name_resolution_findings(cluster)


def _name_resolution_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each node name that resolves to different addresses.

    The installer puts only the node's own name into /etc/hosts, and nodes connect to each other by address. Another
    node's name therefore has to resolve only if corosync.conf uses it as a link address.
    """
    link_addresses = {address for peer in cluster.membership.peers for _, address in peer.addresses}
    seen: dict[str, dict[frozenset[str], list[str]]] = {}
    for node in cluster.responding_nodes:
        for resolved in node.member_lookups.or_else(()):
            if not resolved.addresses and resolved.name not in link_addresses:
                continue
            answers = frozenset(address for address in resolved.addresses if not _loopback(address))
            if not answers and resolved.name == node.pve_name:
                continue  # _own_name reports that a node cannot resolve itself.
            seen.setdefault(resolved.name, {}).setdefault(answers, []).append(node.name)
    for name, views in seen.items():
        if len(views) > 1:
            evidence = [
                f"resolves to {', '.join(sorted(ips)) or 'no address'} on {', '.join(nodes)}"
                for ips, nodes in views.items()
            ]
            message = f"{name} does not resolve to the same address on all nodes"
            asked = ",".join(node.name for node in cluster.responding_nodes)
            yield NAME_RESOLVES_DIFFERENTLY.finding(name, message, evidence, nodes=asked)


def _own_name(node: ClusterNode) -> Iterator[Finding]:
    names = node.member_lookups.or_none
    if not names:
        return
    own = names[0]
    if not own.addresses:
        yield HOSTNAME_RESOLVES_WRONG.finding(node.name, f"{node.name} cannot resolve its own hostname {own.name}")
    elif any(_loopback(address) for address in own.addresses):
        message = f"{node.name} resolves its own hostname {own.name} to a loopback address"
        yield HOSTNAME_RESOLVES_WRONG.finding(node.name, message, [", ".join(own.addresses)])


def _loopback(address: str) -> bool:
    parsed = parse_address(address.partition("%")[0])
    return parsed is not None and parsed.is_loopback


def _configuration(node: ClusterNode) -> Iterator[Finding]:
    verdict = node.corosync_conf_test.or_none
    # A file that cannot be parsed has the same finding, with the line.
    if (
        verdict
        and not verdict.valid
        and not in_no_cluster(node)
        and node.conf_running_file not in invalid_conf_files(node)
    ):
        message = f"corosync.conf on {node.name} is invalid, so corosync would fail to restart"
        yield CONF_FAILS_RESTART.finding(node.name, message, [verdict.error])


def _stopped_ha_units(cluster: Cluster) -> Mapping[str, Collection[str]]:
    """Return the cleanly stopped HA units of each node, but only if it is known that there are no HA resources."""
    stopped = {
        node.name: [unit for unit in OPTIONAL_WITHOUT_HA if node.service(unit).or_none is ServiceState.STOPPED]
        for node in cluster.responding_nodes
        if node.corosync_conf_test.was_polled and is_ha_unused(cluster)
    }
    return {name: units for name, units in stopped.items() if units}


def _links(cluster: Cluster, node: ClusterNode) -> Iterator[Finding]:
    trouble = node.link_trouble.or_none
    if trouble is not None:
        for (peer, link), times in sorted(count_link_flaps(cluster, node, trouble, cluster.membership).items()):
            name = cluster.membership.name_of(peer)
            often = "once" if times == 1 else f"{times} times"
            message = f"corosync link {link} from {node.name} to {name} went down {often} in the last hour"
            yield LINK_FLAPPED.finding(f"{node.name}-{name}/link{link}", message, nodes=f"{node.name},{name}")
        if trouble.retransmits:
            message = f"corosync on {node.name} logged {count(trouble.retransmits, 'retransmit')} in the last hour"
            yield RETRANSMITS.finding(node.name, message)
    for stats in node.knet_links.or_else(()):
        if not stats.connected or (node.quorum.or_none and stats.nodeid == node.quorum.value.nodeid):
            continue
        name = cluster.membership.name_of(stats.nodeid)
        subject = f"{node.name}-{name}/link{stats.link}"
        path = f"corosync link {stats.link} from {node.name} to {name}"
        if stats.latency_ave > _SLOW_US:
            message = f"{path} has an average latency of {stats.latency_ave / 1000:.1f} ms"
            yield LINK_HIGH_LATENCY.finding(subject, message, [f"maximum latency: {stats.latency_max / 1000:.1f} ms"])
        # Path MTU discovery starts from a low value.
        is_discovering = any(may_be_booting(end, "corosync", _DISCOVERY_SECONDS) for end in (node, cluster.node(name)))
        if stats.mtu <= _SMALL_MTU and not is_discovering:
            yield LINK_LOW_MTU.finding(subject, f"{path} has an MTU of only {stats.mtu} bytes")


def _logins(node: ClusterNode) -> Iterator[Finding]:
    files = node.authorized_key_files.or_none
    if files is not None and (not files or files[0].startswith(_INSIDE_PVE)):
        evidence = [f"sshd AuthorizedKeysFile: {', '.join(files) or 'none'}"]
        yield LOGINS_DEPEND_ON_PMXCFS.finding(node.name, f"SSH key login to {node.name} depends on pmxcfs", evidence)
