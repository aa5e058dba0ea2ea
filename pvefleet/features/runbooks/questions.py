"""Answer the questions of built-in conditions from the model. Journals store the names of the questions."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace

from parsers.corosync_cfgtool_s import CONNECTED, LOCALHOST
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.host.services import UNIT_STATES
from pvefleet.facts.observation import Seen, Unread
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.section import Section
from pvefleet.features.runbooks.filled import Condition
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.failback import failback_enabled
from pvefleet.model.ha.state import HaModel
from pvefleet.model.node import ClusterNode
from pvefleet.model.quorum.votes import votes_left
from pvefleet.model.services import ServiceState

_SERVICE_STATES = {
    "active": (ServiceState.RUNNING,),
    "inactive": (ServiceState.STOPPED, ServiceState.FAILED),
    "down": (ServiceState.STOPPED, ServiceState.FAILED, ServiceState.RESTARTING),
}
_SECTIONS: dict[str, Section] = {
    **dict.fromkeys(_SERVICE_STATES, UNIT_STATES),
    "runs": GUESTS,
    "replication_disabled": REPLICATION_CONFIG,
    "failback_disabled": HA,
}
_NO_QUORUM_TEST = "corosync-quorumtool -s | grep -q '^Quorate: *No'"
_GONE_TEST = re.compile(r"corosync-quorumtool -l .* && ! corosync-quorumtool -l \| grep -qE ' (\S+)\( \|\$\)'")
"""Older journals have these shell tests instead of the questions ``no_quorum`` and ``gone``."""


def sections_for(conditions: Iterable[Condition]) -> set[Section]:
    """Return what a poll must read for the questions of *conditions*, in addition to the base section."""
    return {_SECTIONS[name] for condition in conditions for name in condition.question[:1] if name in _SECTIONS}


def is_met(condition: Condition, cluster: Cluster) -> bool:
    """Answer the question of *condition* as its node sees the cluster. Raise Unread if the answer is unknown."""
    node = cluster.node(condition.test.node)
    match condition.question:
        case ["quorum"]:
            # Either source can rule out quorum, even if the other was not read.
            answers = (node.quorum.map(lambda status: status.quorate), node.pmxcfs.map(lambda state: state.writable))
            return all(seen.or_else(True) for seen in answers) and all(seen.value for seen in answers)
        case ["writable"]:
            return node.pmxcfs.value.writable
        case ["no_quorum"]:
            return not node.quorum.value.quorate
        case ["quorum_without", pve_name]:
            return votes_left(node.quorum.value, _nodeid(cluster, pve_name).value).quorate
        case ["linked"]:
            return {peer.state for link in node.links.value.links for peer in link.peers} - {LOCALHOST} == {CONNECTED}
        case ["member" | "gone" as name, pve_name]:
            return _is_member(cluster, node, pve_name) == (name == "member")
        case ["active" | "inactive" | "down" as name, unit]:
            return node.service(unit).value in _SERVICE_STATES[name]
        case ["runs" | "located" as name, *subjects]:
            vmids = set(map(int, subjects))
            # The target of a migration has a process before it owns the guest.
            return vmids <= node.own_vmids.value and (name == "located" or vmids <= node.guest_processes.value.running)
        case ["any_located" | "moved_off" as name, pve_name, *subjects]:
            is_there = any(guest.node == pve_name and str(guest.vmid) in subjects for guest in node.known_guests.value)
            return is_there == (name == "any_located")
        case ["replication_disabled", *ids]:
            return all(job.disabled for job in node.replication_jobs.value.jobs if job.id in ids)
        case ["failback_disabled", *sids]:
            return not any(_fails_back(cluster.ha, sid) for sid in sids)
    raise Unread(Seen(f"the condition {condition.question[0]} of a newer version of pvefleet"))


def _nodeid(cluster: Cluster, pve_name: str) -> Seen[int]:
    peer = cluster.membership.by_name(cluster.names.in_inventory(pve_name))
    return Seen.derived(f"the corosync node ID of {pve_name}", peer.nodeid if peer else None)


def _is_member(cluster: Cluster, viewer: ClusterNode, pve_name: str) -> bool:
    """Check that *viewer* has the node as a member. A node without an ID is absent only if all members are known."""
    members, nodeid = {member.nodeid for member in viewer.quorum.value.members}, _nodeid(cluster, pve_name)
    if not nodeid.is_read and all(map(cluster.membership.by_id, members)):
        return False
    return nodeid.value in members


def _fails_back(ha: HaModel, sid: str) -> bool:
    resource = ha.resources.value.get(sid)
    if resource and resource.group and not ha.groups.is_read:
        raise Unread(ha.groups)
    return resource is not None and failback_enabled(ha, resource)


def for_step_selection(condition: Condition) -> Condition:
    """Return *condition* as ``if`` uses it. A service in a restart loop needs a repair, although it has not stopped."""
    if condition.question[:1] == ("inactive",):
        return replace(condition, question=("down", *condition.question[1:]))
    return condition


def with_outage_question(condition: Condition) -> Condition:
    """Update an outage of an older journal. Its shell test takes a stopped corosync for the end of the outage."""
    if match := _GONE_TEST.fullmatch(condition.test.line):
        return replace(condition, question=("gone", match[1]))
    return replace(condition, question=("no_quorum",)) if condition.test.line == _NO_QUORUM_TEST else condition
