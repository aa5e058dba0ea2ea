"""Build the evidence for a node from facts and probes: the vantage points, their results, and the watchdog state."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from parsers.corosync_cfgtool_s import CONNECTED
from parsers.lrm_status import LrmStatus
from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.evidence import (
    WORKSTATION,
    Evidence,
    FencingState,
    OperatorStatement,
    ProbeMethod,
    ProbeResult,
    ProbeSign,
    Vantage,
)
from pvefleet.core.inventory import Endpoint, NodeEntry
from pvefleet.core.node import VIA_LOCAL
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.corosync import ConfFile
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.model.evidence.checks import checked_reading
from pvefleet.model.evidence.probe_types import Observations, ProbeAddress, ProbeRound, Suspect
from pvefleet.model.membership import Membership, membership, newest_corosync_conf
from pvefleet.model.nodes.unreachable import HOST_RESPONDED_REASONS, SSH_RESPONDED_REASONS, is_unpinned
from pvefleet.model.quorum.departure import seconds_without_quorum

_SSH_PORT = 22
_MEMBER = ((ProbeMethod.MEMBER, ""),)
_DEVICE = -1
"""A pseudo node id for the QDevice among the voters."""

_MAJORITY_FLAGS = frozenset({"Quorate", "Qdevice", "WaitForAll"})
"""The votequorum flags under which quorum still requires a majority."""
_MINORITY_OPTIONS = ("two_node", "auto_tie_breaker", "last_man_standing", "allow_downscale")
"""The options of corosync.conf that allow quorum without a majority."""

_SILENT = frozenset({UnreachableReason.TIMEOUT, UnreachableReason.NO_ROUTE})
_THROUGH_PEERS = "connects only through other nodes, so its probes do not count"
_WITHOUT_LINK = "has no corosync link to any other node, so its probes do not count"
_NO_DIRECT_PEER = "reached no other node directly, so its probes do not count"
_BEHIND_PROXY = "connects through a ProxyJump or ProxyCommand, which may itself have failed, so its probes do not count"


def probe_targets(entry: NodeEntry, facts: ClusterFacts | None = None) -> Suspect:
    """Return the addresses at which to probe *entry*: all those in hosts.toml, and its links in corosync.conf.

    This host probes the links too, but their silence is not required, because it may have no route to those networks.
    Without *facts*, only hosts.toml is used.
    """
    stated = tuple(dict.fromkeys((entry.endpoint, *entry.alternatives)))
    forwarded = any(endpoint.is_loopback for endpoint in stated)
    port = _SSH_PORT if forwarded else entry.endpoint.port
    peer = membership(facts).by_name(entry.name) if facts else None
    addresses = dict.fromkeys(
        [*(address for _, address in entry.links), *(address for _, address in (peer.addresses if peer else ()))]
    )
    links = tuple(Endpoint(address, port) for address in addresses)
    direct = tuple(endpoint for endpoint in stated if not endpoint.is_loopback)
    if entry.may_use_proxy:
        # A host name may mean something only to the proxy.
        direct = tuple(endpoint for endpoint in direct if endpoint.is_ip)
    from_here = [ProbeAddress(endpoint) for endpoint in stated]
    if not forwarded:
        from_here += [ProbeAddress(link, needed=False) for link in links if link not in stated]
    return Suspect(
        name=entry.name,
        pve_name=entry.pve_name,
        from_here=tuple(from_here) if entry.is_probed_from_here else (),
        from_peers=tuple(ProbeAddress(endpoint) for endpoint in dict.fromkeys((*links, *direct))),
    )


def build_evidence(
    entry: NodeEntry,
    facts: ClusterFacts,
    observations: Observations,
    statement: OperatorStatement | None = None,
    other_nodes: Collection[str] = (),
) -> Evidence:
    """Return the evidence for one node, from *facts* and the probed *observations*.

    *other_nodes* are the host names by which a BMC would reveal that it belongs to another server.
    """
    members, probed = membership(facts), observations.probed
    target = probe_targets(entry, facts)
    peers = [node for node in facts.responding_nodes if node.name != entry.name]
    probes = [*_login(entry, facts)]
    vantages = []
    if not entry.direct:
        vantages.append(Vantage(WORKSTATION, ((ProbeMethod.LOGIN, ""),), _THROUGH_PEERS))
    elif entry.gateway:
        vantages.append(_behind_gateway(entry, peers))
    elif entry.may_use_proxy:
        vantages.append(Vantage(WORKSTATION, ((ProbeMethod.LOGIN, ""),), _BEHIND_PROXY))
    elif WORKSTATION in probed:
        vantages.append(_local_vantage(target, peers))
        probes += probed[WORKSTATION].results
    for peer in peers:
        vantages.append(_from_peer(target, peer, peers, members))
        probes += [*_corosync(entry, peer, members), *_pmxcfs(entry, peer)]
        if peer.name in probed:
            probes += [*probed[peer.name].results, *_lrm_activity(entry, peer, probed[peer.name])]
    powerless = certain_seconds_without_quorum(facts, entry.name)
    return Evidence(
        node=entry.name,
        vantages=tuple(vantages),
        probes=tuple(dict.fromkeys((*probes, *observations.signs))),
        fencing=tuple(_fencing(entry, peer, powerless) for peer in peers),
        power=tuple(checked_reading(reading, entry.pve_name, other_nodes) for reading in observations.power),
        statement=statement,
        survivor=_survivor(facts),
    )


def build_site_evidence(
    entry: NodeEntry,
    facts: ClusterFacts,
    observations: Observations,
    statement: OperatorStatement | None,
    other_nodes: Collection[str] = (),
) -> Evidence:
    """Return the evidence for a node of another cluster. *facts* are that cluster's, and the probes are this one's."""
    probes = [*(probe for probed in observations.probed.values() for probe in probed.results), *observations.signs]
    # An address behind a gateway or proxy may belong to another host in this cluster's network.
    probes = probes if entry.is_probed_from_here else []
    # Fabric does not connect to a node without a pinned host key, such as one that was listed only after the loss.
    is_tried = entry.openssh is not None or not is_unpinned(facts.node(entry.name))
    probes += _login(entry, facts) if is_tried else ()
    for peer in facts.responding_nodes:
        probes += [*_corosync(entry, peer, membership(facts)), *_pmxcfs(entry, peer)]
    return Evidence(
        node=entry.name,
        vantages=(),
        probes=tuple(dict.fromkeys(probes)),
        power=tuple(checked_reading(reading, entry.pve_name, other_nodes) for reading in observations.power),
        statement=statement,
    )


def _survivor(facts: ClusterFacts) -> str:
    """Return the local node if it is the only corosync member and no other node's sshd has responded; else empty."""
    here = next((node for node in facts.responding_nodes if node.via == VIA_LOCAL), None)
    if here is None or not here.quorum.is_read or len(here.quorum.value.members) > 1:
        return ""
    errors = [node.error for node in facts.nodes if node is not here]
    all_silent = all(
        isinstance(error, Unreachable) and error.reason not in SSH_RESPONDED_REASONS | HOST_RESPONDED_REASONS
        for error in errors
    )
    return here.name if all_silent else ""


def _local_vantage(target: Suspect, peers: Sequence[NodeFacts]) -> Vantage:
    paths = tuple(path for place in target.from_here if place.needed for path in place.paths)
    if same := next((peer.name for peer in peers if peer.via == VIA_LOCAL), ""):
        return Vantage(WORKSTATION, paths, f"same host as {same}, so it is counted only once")
    reached_peer = any(" via " not in peer.via for peer in peers)
    return Vantage(WORKSTATION, paths, "" if reached_peer else _NO_DIRECT_PEER)


def _behind_gateway(entry: NodeEntry, peers: Sequence[NodeFacts]) -> Vantage:
    """Return the gateway as a vantage point. It has tried to connect to every address of the node, without success."""
    reached_peer = any(peer.via.endswith(f" via {entry.gateway}") for peer in peers)
    unreliable_reason = "" if reached_peer else "reached no other node either, so its probes do not count"
    return Vantage(entry.gateway, ((ProbeMethod.LOGIN, ""),), unreliable_reason)


def _from_peer(target: Suspect, peer: NodeFacts, peers: Sequence[NodeFacts], known: Membership) -> Vantage:
    suspect_peer = known.by_name(target.name)
    links = tuple((ProbeMethod.LINK, str(number)) for number, _ in (suspect_peer.addresses if suspect_peer else ()))
    paths = (*_MEMBER, *links, *(path for place in target.from_peers for path in place.paths))
    others = {member.nodeid for node in peers if node.name != peer.name and (member := known.by_name(node.name))}
    status = peer.links.or_none
    has_link = status is not None and any(
        link_peer.nodeid in others and link_peer.state == CONNECTED for link in status.links for link_peer in link.peers
    )
    return Vantage(peer.name, paths, _WITHOUT_LINK if others and not has_link else "")


def _login(entry: NodeEntry, facts: ClusterFacts) -> Iterator[ProbeResult]:
    """Yield the result of the SSH login with which every command starts."""
    node = facts.find_node(entry.name)
    if node is None:
        return
    if node.error is None:
        sign, why = ProbeSign.ALIVE, f"ran commands at {node.via}"
    elif not isinstance(node.error, Unreachable):
        sign, why = ProbeSign.ALIVE, f"the SSH login succeeded: {node.error.message}"
    elif node.error.reason in SSH_RESPONDED_REASONS:
        sign, why = ProbeSign.ALIVE, f"an SSH server responded: {node.error.message}"
    elif node.error.reason in HOST_RESPONDED_REASONS and not entry.endpoint.is_loopback:
        sign, why = ProbeSign.ALIVE, f"the host responded to TCP: {node.error.message}"
    else:
        sign, why = ProbeSign.SILENT if node.error.reason in _SILENT else ProbeSign.UNKNOWN, node.error.message
    yield ProbeResult(entry.gateway or WORKSTATION, ProbeMethod.LOGIN, "", sign, why)


def _corosync(entry: NodeEntry, peer: NodeFacts, known: Membership) -> Iterator[ProbeResult]:
    """Yield what a peer's corosync reports about the node: its membership and each link."""
    suspect_peer = known.by_name(entry.name)
    if suspect_peer is None:
        yield ProbeResult(peer.name, ProbeMethod.MEMBER, "", ProbeSign.UNKNOWN, "not listed in corosync.conf")
        return
    quorum, links, reach = peer.quorum.or_none, peer.links.or_none, peer.reach.or_none if peer.reach else None
    if quorum is None:
        sign, why = ProbeSign.UNKNOWN, f"{peer.quorum.source} could not be read"
    elif any(member.nodeid == suspect_peer.nodeid for member in quorum.members):
        sign, why = ProbeSign.ALIVE, "corosync member"
    else:
        sign, why = ProbeSign.SILENT, "not a corosync member"
    yield ProbeResult(peer.name, ProbeMethod.MEMBER, "", sign, why)
    for link in links.links if links else ():
        for link_peer in link.peers:
            if link_peer.nodeid == suspect_peer.nodeid:
                sign = ProbeSign.ALIVE if link_peer.state == CONNECTED else ProbeSign.SILENT
                yield ProbeResult(peer.name, ProbeMethod.LINK, str(link.number), sign, link_peer.state)
    for other in reach.peers if reach else ():
        for peer_link in other.links:
            if other.nodeid == suspect_peer.nodeid and peer_link.connected:
                why = f"connected to {peer_link.target}"
                yield ProbeResult(peer.name, ProbeMethod.LINK, str(peer_link.number), ProbeSign.ALIVE, why)


def _pmxcfs(entry: NodeEntry, peer: NodeFacts) -> Iterator[ProbeResult]:
    for node in peer.members.value.nodes if peer.members.or_none else ():
        if node.name == entry.pve_name:
            sign = ProbeSign.ALIVE if node.online else ProbeSign.SILENT
            yield ProbeResult(peer.name, ProbeMethod.PMXCFS, "", sign, "online" if node.online else "offline")


def _first_lrm_status(entry: NodeEntry, peer: NodeFacts) -> LrmStatus | None:
    files = peer[HA].files.or_none
    seen = dict(files.lrms).get(entry.pve_name) if files else None
    return seen.or_none if seen else None


def _lrm_activity(entry: NodeEntry, peer: NodeFacts, probed: ProbeRound) -> Iterator[ProbeResult]:
    """Yield whether the node's LRM updated its status between two reads, in whichever order they were made.

    Both timestamps are by the node's own clock.
    """
    first = _first_lrm_status(entry, peer)
    second = probed.lrm_status.or_none if probed.lrm_status else None
    if first is not None and second is not None:
        moved = abs(second.timestamp - first.timestamp)
        why = f"status timestamp advanced by {moved} s" if moved else "no status update"
        yield ProbeResult(peer.name, ProbeMethod.LRM, "", ProbeSign.ALIVE if moved else ProbeSign.SILENT, why)


def _fencing(entry: NodeEntry, peer: NodeFacts, powerless: float | None) -> FencingState:
    report = _first_lrm_status(entry, peer)
    files = peer[HA].files.or_none
    manager = files.manager.or_none if files else None
    return FencingState(
        peer=peer.name,
        state=report.state if report else None,
        mode=report.mode if report else None,
        disarmed=None if manager is None else manager.disarm is not None,
        seconds_without_quorum=powerless,
        seconds_since_lrm_round=files.clock - report.timestamp if files and report else None,
    )


def certain_seconds_without_quorum(facts: ClusterFacts, node: str) -> float | None:
    """Return the seconds for which the node cannot have had quorum, or None if that is unknown.

    Only the configured votes are used, because lowered expected votes would hide a majority on the other side.
    """
    record, members = newest_corosync_conf(facts), membership(facts)
    suspect_peer, peers = members.by_name(node), [peer for peer in facts.responding_nodes if peer.name != node]
    device = record.conf.qdevice if record else None
    if suspect_peer is None or (device is not None and device.votes is None):
        return None
    if _allows_minority_quorum(peers, record):
        return 0.0
    votes = {peer.nodeid: peer.votes for peer in members.peers}
    if device is not None and device.votes:
        votes[_DEVICE] = device.votes
    histories = []
    for peer in peers:
        formed = peer[EVIDENCE].or_none
        if peer.machine.or_none and formed:
            if _has_qdevice_vote(peer, sum(votes.values())):
                # The QDevice's vote can be dated only for the latest membership, which corosync logs again when that
                # vote brings quorum.
                formed = (*formed[:-1], replace(formed[-1], members=formed[-1].members | {_DEVICE}))
            histories.append((peer.machine.value.clock, formed))
    return seconds_without_quorum(histories, suspect_peer.nodeid, votes) if histories else None


def _allows_minority_quorum(peers: Sequence[NodeFacts], record: ConfFile | None) -> bool:
    """Check whether quorum is possible without a majority, by the running flags or by corosync.conf on disk."""
    options = record.conf.find("quorum") if record else None
    configured = options is not None and any((options.get(key) or "0") != "0" for key in _MINORITY_OPTIONS)
    return configured or any(
        not _MAJORITY_FLAGS.issuperset(peer.quorum.value.flags) for peer in peers if peer.quorum.or_none
    )


def _has_qdevice_vote(peer: NodeFacts, votes: int) -> bool:
    """Check that the QDevice votes for the peer's partition and that expected votes have not been lowered."""
    quorum = peer.quorum.or_none
    if quorum is None or quorum.expected_votes < votes:
        return False
    return quorum.total_votes > sum(member.votes for member in quorum.members)
