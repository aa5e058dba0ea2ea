"""Test connectivity between all pairs of nodes. The test runs on all nodes at once, with one SSH command on each."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from pvefleet.core.errors import OutcomeUnknown
from pvefleet.core.node import Node, Outcome
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.core.report import LinkState
from pvefleet.features.corosync.link_edit import link_port
from pvefleet.features.membership.preflight_records import Candidate, LinkEnd, Pair, Pairs, Participant, Path
from pvefleet.model.cluster import Cluster
from pvefleet.model.network.addresses import find_own_address, own_addresses
from pvefleet.model.network.links import link_rows
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.ssh_trust import may_log_in
from pvefleet.model.nodes.standing import cluster_conf, restrict_to_nodelist
from pvefleet.model.quorum.expected_votes import offline_nodes

LISTEN_SECONDS = 8.0
"""Maximum time that a node listens for datagrams. It stops early once all datagrams have arrived and been confirmed."""
TEST_TIMEOUT = 16.0
"""Timeout of the complete test."""
MIN_OVERLAP_SECONDS = 2.0
"""Minimum time that two nodes must have listened simultaneously before a missing datagram counts as blocked."""
SSH_PORT, API_PORT = 22, 8006


@dataclass(frozen=True, slots=True)
class ProbeResult:
    """The test program's output on one node, and the local time at which it was received."""

    answer: Mapping[str, Any]
    ended: float


def probe_all_pairs(
    participants: Sequence[Participant],
    fan_out: Callable[[Callable[[Node], ProbeResult]], Sequence[Outcome[ProbeResult]]],
    *,
    nonce: str,
    clock: Callable[[], float],
) -> Pairs:
    """Test the connectivity from each participant (at most 255) to every other participant.

    *fan_out* runs a function on all participants. *nonce* is a hex string that distinguishes this test's datagrams
    from those of another test.
    """
    program = python_program("pvefleet.features.membership.pairs_program").encode()
    indexes = {participant.name: number for number, participant in enumerate(participants)}

    def ask(node: Node) -> ProbeResult:
        question = json.dumps(_probe_request(participants, indexes[node.name], nonce))
        result = node.run(("python3", "-I", "-S", "-", question), timeout=TEST_TIMEOUT + 2, stdin=program)
        try:
            return ProbeResult(json.loads(result.stdout), clock())
        except ValueError:
            error_lines = result.error_text.strip().splitlines()
            reason = error_lines[-1] if error_lines else f"exit code {result.exit}"
            raise OutcomeUnknown(
                node.name, f"the connectivity test on {node.name} returned no result: {reason}"
            ) from None

    outcomes = fan_out(ask)
    results = {outcome.node: outcome.value for outcome in outcomes if outcome.value}
    failures = tuple((outcome.node, outcome.error.message) for outcome in outcomes if outcome.error)
    pairs = tuple(
        _pair(source, target, indexes, results)
        for source in participants
        for target in participants
        if source is not target and source.name in results
    )
    return Pairs(pairs, failures)


def _probe_request(participants: Sequence[Participant], own_index: int, nonce: str) -> dict[str, Any]:
    local = participants[own_index]
    return {
        "me": own_index,
        "nonce": nonce,
        "seconds": TEST_TIMEOUT,
        "listen": LISTEN_SECONDS,
        "ports": [SSH_PORT, API_PORT],
        "links": {end.link: {"address": end.address, "mtu": end.mtu, "port": end.port} for end in local.ends},
        "peers": [
            {
                "at": number,
                "name": peer.pve_name,
                "host": peer.host,
                "links": {end.link: end.address for end in peer.ends},
                # Send no datagrams between members: corosync complains about member packets that it cannot parse.
                "listens": not (local.member and peer.member),
            }
            for number, peer in enumerate(participants)
            if number != own_index
        ],
    }


def _pair(
    source: Participant, target: Participant, indexes: Mapping[str, int], results: Mapping[str, ProbeResult]
) -> Pair:
    answer, peer = results[source.name].answer, indexes[target.name]
    names = {number: tuple(addresses) for number, addresses in answer["names"]}
    ports = {(number, port): is_open for number, port, is_open in answer["ports"]}
    pings = {(number, link): tuple(measurement) for number, link, *measurement in answer["pings"]}
    target_addresses = {end.link: end.address for end in target.ends}
    paths = []
    for end in source.ends:
        if end.link in target_addresses:
            latency, unfragmented, replies, sent = pings.get((peer, end.link), (None, False, 0, 0))
            arrived = _datagram_arrived(source, target, indexes[source.name], end.link, results)
            mtu_ok = unfragmented if latency is not None else None
            paths.append(
                Path(end.link, target_addresses[end.link], latency, end.mtu, mtu_ok, arrived, sent - replies, sent)
            )
    return Pair(
        source=source.name,
        target=target.name,
        resolves=names.get(peer),
        ssh=ports.get((peer, SSH_PORT)),
        api=ports.get((peer, API_PORT)),
        trusted=None,
        paths=tuple(paths),
    )


def _datagram_arrived(
    source: Participant, target: Participant, source_index: int, link: int, results: Mapping[str, ProbeResult]
) -> bool | None:
    """Return whether *target* received the datagrams of *source* on *link*, or None if that is unknown.

    A missing datagram counts only if both nodes were listening simultaneously for long enough.
    """
    if target.name not in results or (source.member and target.member):
        return None
    if [source_index, link] in results[target.name].answer["heard"]:
        return True
    both = results[source.name], results[target.name]
    began = max(result.ended - result.answer["seconds"] for result in both)
    ended = min(result.ended - result.answer["seconds"] + result.answer["listened"] for result in both)
    return False if ended - began >= MIN_OVERLAP_SECONDS else None


def select_participants(cluster: Cluster, candidates: Sequence[Candidate]) -> tuple[Participant, ...]:
    """Return each responding member or candidate, with those of its link addresses that are configured on it."""
    record = cluster_conf(cluster)
    links = {node.name: node.addresses for node in record.conf.nodes if node.name} if record else {}
    cluster_nodes = {node.name for node in restrict_to_nodelist(cluster).nodes}
    offline = offline_nodes(restrict_to_nodelist(cluster))
    chosen = {candidate.name: candidate.links for candidate in candidates}
    found = []
    for node in cluster.responding_nodes:
        node_links = links.get(node.pve_name, ()) if node.name in cluster_nodes else chosen.get(node.name, ())
        mtu_by_address = own_addresses(node)
        ends = tuple(
            LinkEnd(link, str(address), mtu_by_address[address], link_port(record.conf if record else None, link))
            for link, text in node_links
            if (address := find_own_address(node, text)) is not None
        )
        if ends:
            host = str(find_own_address(node, node.pve_name) or ends[0].address)
            member = node.name in cluster_nodes and node.name not in offline
            found.append(Participant(node.name, node.pve_name, host, ends, member))
    return tuple(found)


def supplement_from_facts(cluster: Cluster, pairs: Pairs) -> Pairs:
    """Return *pairs* with SSH trust added from the key files, and the state of links between members from corosync."""
    up = {
        (row.source, row.target, row.link): row.state is LinkState.CONNECTED
        for row in link_rows(cluster, restrict_to_nodelist(cluster).membership)
        if row.state is not LinkState.UNKNOWN
    }
    # The corosync link state of an offline node says nothing about the network.
    offline = frozenset(offline_nodes(restrict_to_nodelist(cluster)))

    def complete(pair: Pair) -> Pair:
        paths = pair.paths
        if not {pair.source, pair.target} & offline:
            paths = tuple(
                # Whether a link delivers packets is reported by the receiving node.
                replace(path, heard=up.get((pair.target, pair.source, path.link))) if path.heard is None else path
                for path in paths
            )
        return replace(
            pair, trusted=_ssh_trusted(cluster.node(pair.source), cluster.node(pair.target), pair), paths=paths
        )

    return replace(pairs, all=tuple(complete(pair) for pair in pairs.all))


def _ssh_trusted(source: ClusterNode, target: ClusterNode, pair: Pair) -> bool | None:
    source_keys = source.ssh_keys.or_none
    target_keys = target.ssh_keys.or_none
    if source_keys is None or target_keys is None:
        return None
    host = find_own_address(target, target.pve_name)
    return may_log_in(source_keys, target_keys, (target.pve_name, str(host), *(path.address for path in pair.paths)))
