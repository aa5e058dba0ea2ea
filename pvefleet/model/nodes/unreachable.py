"""Findings about nodes that could not be read: exactly one per node, chosen by the cause."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from pvefleet.core.advice import Effect, Fix, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.errors import NodeError, ProcessingFailure, Unreachable, UnreachableReason
from pvefleet.core.finding import Finding
from pvefleet.core.findings.config import REMOVE_FROM_INVENTORY
from pvefleet.core.findings.node import (
    FIND_CAUSE,
    GATEWAY_FAILED,
    HOST_KEY_CHANGED,
    HOST_KEY_UNTRUSTED,
    KEY_FILE_UNUSABLE,
    LOGIN_HANGS,
    LOGIN_NOT_ROOT,
    LOGIN_REFUSED,
    NODE_DOWN,
    NODE_STATE_UNKNOWN,
    NOT_MEMBER_BUT_RESPONDS,
    PROCESSING_FAILED,
    RESPONSE_INCOMPLETE,
    UNREACHABLE_BUT_MEMBER,
)
from pvefleet.core.findings.rescue import FAIL_OVER
from pvefleet.core.inventory import Endpoint
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.guests.ownership import reported_on
from pvefleet.model.ha.state import build_ha_model
from pvefleet.model.membership import Membership
from pvefleet.model.network.isolation import isolated_observers, with_reconnection_as_fix
from pvefleet.model.replicas.jobs import template_vmids
from pvefleet.model.replicas.unreplicated import (
    begins_with_protection,
    guests_awaiting_a_replica,
    is_recovery_under_way,
    protection_before_recovery,
    protection_fix,
)

_BY_REASON = {
    UnreachableReason.HOST_KEY_CHANGED: (HOST_KEY_CHANGED, "the SSH host key of {name} differs from the trusted key"),
    UnreachableReason.HOST_KEY_UNKNOWN: (HOST_KEY_UNTRUSTED, "the SSH host key of {name} is not trusted yet"),
    UnreachableReason.AUTH_REJECTED: (LOGIN_REFUSED, "{name} rejected the SSH key"),
    UnreachableReason.AUTH_TIMEOUT: (LOGIN_HANGS, "SSH authentication on {name} timed out"),
    UnreachableReason.KEY_FILE: (KEY_FILE_UNUSABLE, "the SSH private key for {name} cannot be used"),
    UnreachableReason.NOT_ROOT: (LOGIN_NOT_ROOT, "the login user on {name} does not have root privileges"),
    UnreachableReason.GATEWAY: (GATEWAY_FAILED, "the connection to the SSH gateway of {name} failed"),
}

_CHECK_THE_NODE = manual_step("Check the console, BMC and power supply of {subject}")
_THEN_CONFIRM = pvefleet_step("Then confirm that the node is down", TaskCall("node.evidence {subject}"))
_POWER_ON_NOW = manual_step("power it on", condition="If {subject} is off and can be started now")
_POWER_ON_AGAIN = manual_step("power it on", condition="When {subject} is repaired")
_REMOVE = pvefleet_step(
    "remove it from the cluster",
    TaskCall("cluster.remove {subject} --dead"),
    condition="If {subject} is permanently lost",
)
_FAIL_OVER_WITHOUT_HA = replace(FAIL_OVER, text="fail over those of its guests that are not HA resources")
_LEAVE_TO_HA = remark("All its guests are HA resources, so do not start them manually")
_WAIT_FOR_HA = pvefleet_step("Wait until HA has recovered them", TaskCall("cluster.status --watch 10"))
_CHECK_HA = pvefleet_step("Check their recovery", TaskCall("ha.status"))
_START_SSHD = (
    remark("Nothing listens on the SSH port, or a firewall rejects the connection"),
    native_step(
        "Start sshd at the console, on {subject}",
        "systemctl start ssh; journalctl -u ssh -n 50",
        node="{subject}",
        effect=Effect.STARTS_UNIT,
    ),
)
_GO_TO_A_CONSOLE = (
    remark("All nodes are unreachable at once, so the cluster itself may be healthy"),
    manual_step("Check your own network and VPN, and the site's power"),
    pvefleet_step(
        "suspect the firewall, and go to the console of any node",
        TaskCall("runbook.show firewall-lockout"),
        condition="If they work",
    ),
)

SSH_RESPONDED_REASONS = frozenset(
    {
        UnreachableReason.HOST_KEY_UNKNOWN,
        UnreachableReason.HOST_KEY_CHANGED,
        UnreachableReason.AUTH_REJECTED,
        UnreachableReason.AUTH_TIMEOUT,
        UnreachableReason.NO_SESSION,
        UnreachableReason.NOT_ROOT,
    }
)
"""Login failures which show that an SSH server responded at the node's address."""
HOST_RESPONDED_REASONS = frozenset({UnreachableReason.REFUSED, UnreachableReason.NO_BANNER, UnreachableReason.CLOSED})
"""Failures which show that a kernel responded. Behind a port forwarder, that may be only the forwarder's kernel."""


def is_unpinned(node: NodeFacts) -> bool:
    """Return whether *node* was not read because its SSH host key is not pinned."""
    return isinstance(node.error, Unreachable) and node.error.reason is UnreachableReason.HOST_KEY_UNKNOWN


def has_answered_login(node: NodeFacts) -> bool:
    """Return whether an SSH server has answered for *node*, or may have, even if the node could not be read."""
    return not isinstance(node.error, Unreachable) or node.error.reason in SSH_RESPONDED_REASONS


def unreachable_node_findings(facts: ClusterFacts, membership: Membership) -> Iterator[Finding]:
    """Yield one finding for each node that was not read."""
    for node in facts.nodes:
        if node.error is not None:
            yield _unreachable_finding(facts, node, node.error, membership)


def _unreachable_finding(facts: ClusterFacts, node: NodeFacts, error: NodeError, membership: Membership) -> Finding:
    if isinstance(error, ProcessingFailure):
        message = f"a bug in pvefleet prevented it from processing the response from {node.name}"
        return PROCESSING_FAILED.finding(node.name, message, [error.message])
    seen_by = membership.seen_by(node.name)
    guests = reported_on(facts, node.name)
    evidence = _evidence(node, error, membership, guests)
    if not isinstance(error, Unreachable):
        return RESPONSE_INCOMPLETE.finding(node.name, f"the response from {node.name} was incomplete", evidence)
    if error.reason in _BY_REASON:
        code, message = _BY_REASON[error.reason]
        return code.finding(node.name, message.format(name=node.name), evidence)
    if seen_by:
        message = f"{node.name} is unreachable over SSH, but other nodes see it as a corosync member"
        is_sshd_down = error.reason is UnreachableReason.REFUSED and did_host_respond(error)
        fix: Fix = _START_SSHD if is_sshd_down else ()
        return UNREACHABLE_BUT_MEMBER.finding(
            node.name, message, evidence, fix=fix, peer=seen_by[0], name=node.pve_name
        )
    if membership.partitions and did_host_respond(error):
        message = f"{node.name} responds on the network, but SSH fails and no other node sees it as a corosync member"
        return NOT_MEMBER_BUT_RESPONDS.finding(node.name, message, evidence)
    if isolated_observers(facts):
        message = f"the state of {node.name} is unknown: no reachable node is connected to the cluster"
        return with_reconnection_as_fix(facts, NODE_STATE_UNKNOWN.finding(node.name, message, evidence))
    if membership.partitions:
        message = f"{node.name} appears to be down: unreachable over SSH and offline in corosync"
        fix = _node_down_fix(with_advice_facts(facts), membership, node, set(guests))
        return NODE_DOWN.finding(node.name, message, evidence, fix=fix)
    message = f"the state of {node.name} is unknown: it is unreachable, and no node reported the corosync membership"
    all_silent = len(facts.nodes) > 1 and not facts.responding_nodes
    return NODE_STATE_UNKNOWN.finding(node.name, message, evidence, fix=_GO_TO_A_CONSOLE if all_silent else ())


def _evidence(node: NodeFacts, error: NodeError, membership: Membership, guests: Mapping[int, str]) -> list[str]:
    """Return the error, the addresses that were tried, the other nodes' view of the node, and its guests."""
    evidence = [error.message]
    if isinstance(error, Unreachable) and error.tried and not _lists_addresses(error):
        evidence.append("addresses tried: " + ", ".join(error.tried))
    if seen_by := membership.seen_by(node.name):
        evidence.append("in the corosync membership of " + ", ".join(seen_by))
    elif membership.partitions:
        viewers = ", ".join(name for part in membership.partitions for name in part.viewers)
        evidence.append(f"not in the corosync membership of {viewers}")
    if guests:
        labels = ", ".join(f"{vmid} ({kind})" for vmid, kind in guests.items())
        evidence.append(f"guests on {node.name}: {labels}")
    return evidence


def _lists_addresses(error: Unreachable) -> bool:
    """Return whether the error's message lists the addresses that were tried.

    It does if there were several, unless the reason is the same at every address.
    """
    return len(set(error.tried)) > 1 and error.reason not in _BY_REASON


def did_host_respond(error: Unreachable) -> bool:
    """Return whether the host itself responded, even though no command could be run on it."""
    if error.reason is UnreachableReason.NO_SESSION:
        return True
    hosts = [endpoint.rpartition(":")[0].strip("[]") for endpoint in error.tried if " via " not in endpoint]
    return error.reason in HOST_RESPONDED_REASONS and not any(Endpoint(host, 0).is_loopback for host in hosts)


def _node_down_fix(facts: ClusterFacts, membership: Membership, node: NodeFacts, vmids: set[int]) -> Fix:
    """Return the fix for a node that is down and still owns the guests *vmids*."""
    if membership.peers and membership.by_name(node.name) is None:
        return REMOVE_FROM_INVENTORY
    # No guest can be started without quorum. Restoring quorum comes first and has its own finding.
    if not any(part.quorate for part in membership.partitions):
        return _CHECK_THE_NODE, _THEN_CONFIRM, FIND_CAUSE
    protection = protection_fix(facts, node.name)
    if not begins_with_protection(protection):
        protection = protection_before_recovery(facts, node.name) or protection
    # A node that returns to a cluster with lowered votes may overwrite /etc/pve.
    must_stay_off = bool(protection) or _is_quorum_forced(facts, membership)
    vmids = vmids - template_vmids(facts)
    if not vmids:
        return _empty_node_fix(protection, must_stay_off=must_stay_off)
    recovery = _recovery_fix(facts, node.name, vmids, must_stay_off=must_stay_off)
    # The protection takes seconds and cannot wait, whereas the recovery may be refused or may never end.
    if begins_with_protection(protection):
        return *protection, *recovery, FIND_CAUSE
    return *recovery, *protection, FIND_CAUSE


def _recovery_fix(facts: ClusterFacts, node: str, vmids: set[int], *, must_stay_off: bool) -> Fix:
    """Return the steps that get the guests *vmids* of a dead node running again."""
    # The failover checks for signs of life, and asks whether the node is off.
    recovered_by_ha = vmids_recovered_by_ha(facts)
    if recovered_by_ha is None:
        return (_FAIL_OVER_WITHOUT_HA,)
    if vmids <= recovered_by_ha:
        return _ha_recovery_fix(facts, node)
    # HA may recover a guest while the node boots, and replication would then overwrite the guest's old volumes.
    has_ha_guests = not vmids.isdisjoint(recovered_by_ha)
    if must_stay_off or has_ha_guests:
        return (FAIL_OVER,)
    return FAIL_OVER, _POWER_ON_NOW


def _empty_node_fix(protection: Fix, *, must_stay_off: bool) -> Fix:
    """Return the fix for a node that is down and has no guest to recover. *protection* keeps its unreplicated data."""
    if protection:
        return *protection, FIND_CAUSE, _REMOVE
    if must_stay_off:
        return _CHECK_THE_NODE, FIND_CAUSE, _REMOVE
    return _CHECK_THE_NODE, _POWER_ON_AGAIN, FIND_CAUSE, _REMOVE


def _ha_recovery_fix(facts: ClusterFacts, node: str) -> Fix:
    """Return the fix for a node whose guests are all recovered by HA."""
    if is_recovery_under_way(build_ha_model(facts), node):
        return _LEAVE_TO_HA, _WAIT_FOR_HA, _CHECK_HA
    return _LEAVE_TO_HA, _CHECK_HA


def vmids_recovered_by_ha(facts: ClusterFacts) -> set[int] | None:
    """Return the guests that HA recovers when their node fails, or None if the HA resources were not read.

    HA recovers nothing while it is disarmed. It leaves a resource that is disabled, frozen or in error where it is,
    and also one that finds no node because those with its replicas are down.
    """
    ha = build_ha_model(facts)
    stuck = {sid for sid, service in ha.services.items() if service.state in ("error", "freeze")}
    for sid, service in ha.services.items():
        if service.state == "recovery" and int(sid.partition(":")[2]) in guests_awaiting_a_replica(facts, service.node):
            stuck.add(sid)
    if not ha.resources.is_read:
        return None
    if ha.known_disarm and ha.known_disarm.state == "disarmed":
        return set()
    managed = [resource for resource in ha.resources.value.values() if resource.state not in ("ignored", "disabled")]
    return {resource.vmid for resource in managed if resource.sid not in stuck}


def _is_quorum_forced(facts: ClusterFacts, membership: Membership) -> bool:
    """Check that expected votes were lowered. A node that returns may then overwrite the cluster's /etc/pve."""
    votes = sum(peer.votes for peer in membership.peers)
    return any(peer.quorum.or_none and peer.quorum.value.expected_votes < votes for peer in facts.responding_nodes)
