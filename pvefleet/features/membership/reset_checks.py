"""Findings and gates for ``cluster.reset``: whether a node may be reset, and whether it is standalone afterwards."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from parsers.guest_conf import GuestConf
from parsers.pmxcfs_vmlist import VmListEntry
from pvefleet.core.advice import manual_step, native_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.separation import (
    ALREADY_STANDALONE,
    ARMED_WITHOUT_QUORUM,
    GUESTS_STILL_RUNNING,
    NODE_UNREAD,
    RESET_CHANGES_CONFIG,
    RESET_DELETES_LAST_CONFIGS,
    RESET_KEEPS_GUESTS,
    STILL_A_MEMBER,
    STILL_IN_NODELIST,
)
from pvefleet.core.formatting import count
from pvefleet.core.node import VIA_LOCAL
from pvefleet.core.storage.types import is_local
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.commands import REFUSED
from pvefleet.facts.observation import ProblemKind
from pvefleet.features.membership.join_checks import login_works
from pvefleet.features.membership.kept_guests import other_instances
from pvefleet.features.membership.separated_guests import guest_confs, shutdown_steps
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.outside import same_guest
from pvefleet.model.membership import in_no_cluster, own_conf
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.separated import separated_nodes
from pvefleet.model.nodes.standing import Standing, cluster_conf
from pvefleet.model.quorum.expected_votes import online_nodes
from pvefleet.model.runs.detached_tasks import task_on
from pvefleet.model.verdict import MET, Verdict, failed_permanently, unmet

RESET_TASK = "reset"
"""Name of the detached task on the node that is reset."""
DELETED_FILES = ("ha/resources.cfg", "ha/rules.cfg", "ha/groups.cfg", "replication.cfg")
"""Files in /etc/pve that a reset deletes, because they would affect the other nodes' guests or replicas."""
_JOIN_AGAIN = (
    pvefleet_step("", TaskCall("-H {subject} cluster.preflight"), condition="To join {subject} again instead"),
)
_KEEP_GUESTS = (
    manual_step("Make sure that the cluster does not run these guests: HA may have recovered them on another node"),
    pvefleet_step(
        "Then let {subject} keep them",
        TaskCall("-H {subject} cluster.reset --accept", f"{RESET_KEEPS_GUESTS}:{{subject}}=the node keeps its guests"),
    ),
)
_ENABLE_STORAGE = (
    native_step(
        "enable it again on {subject}",
        "pvesm set {storage} --disable 0",
        node="{subject}",
        condition="When the cluster no longer uses a storage",
    ),
)


def reset_findings(cluster: Cluster, name: str) -> Iterator[Finding]:
    """Yield the findings for resetting the node called *name* in hosts.toml."""
    node = cluster.node(name)
    if not node.cluster_files.is_read or not node.known_guests.is_read:
        unread = f"/etc/pve on {name}" if node.responded else name
        yield NODE_UNREAD.finding(name, f"{unread} could not be read")
        return
    if is_member(cluster, name):
        yield STILL_A_MEMBER.finding(name, f"{name} is still a member of cluster {cluster.name}")
        return
    if is_standalone(cluster, node=name).met and cluster.standing_of(name) is Standing.ALONE:
        yield ALREADY_STANDALONE.finding(name, f"{name} is already standalone, with no leftover cluster configuration")
        return
    released = watchdog_released(cluster, node=name)
    if not released.met:
        yield ARMED_WITHOUT_QUORUM.finding(name, released.why)
    yield from _last_config_findings(cluster, node)
    if not is_last_node(cluster, name):
        is_separated = name in separated_nodes(cluster)
        yield from _duplicate_guest_findings(cluster, node, is_separated=is_separated)
        if cluster.standing_of(name) in (Standing.AWAY, Standing.HALF_JOINED) and not is_isolated_local_node(
            cluster, name
        ):
            yield STILL_IN_NODELIST.finding(
                name,
                f"{name} is still in the corosync nodelist of cluster {cluster.name}",
                fix=_JOIN_AGAIN if is_separated else (),
            )
    files = node.cluster_files.value.configured
    changed = [f"/etc/pve/{file} will be deleted" for file in DELETED_FILES if file in files]
    shared = shared_storages(cluster, name)
    changed += [f"storage {storage} will be disabled" for storage in shared]
    if changed:
        message = f"the reset deletes or disables part of the configuration on {name}"
        fix = _ENABLE_STORAGE if shared else ()
        yield RESET_CHANGES_CONFIG.finding(name, message, changed, fix=fix, storage=shared[:1])


def _last_config_findings(cluster: Cluster, node: ClusterNode) -> Iterator[Finding]:
    """Yield a finding if the reset would delete guest configurations that were not found on any other node."""
    proven = guests_found_elsewhere(cluster, node.name)
    lost = [guest for guest in _foreign_guests(node) if guest.vmid not in proven]
    if lost:
        evidence = [f"{guest.vmid} ({guest.type}), /etc/pve/nodes/{guest.node}" for guest in lost]
        directory = "lxc" if lost[0].type == "lxc" else "qemu-server"
        message = (
            f"resetting {node.name} would delete {count(len(lost), 'guest configuration')} not found on any other node"
        )
        yield RESET_DELETES_LAST_CONFIGS.finding(
            node.name,
            message,
            evidence,
            file=f"/etc/pve/nodes/{lost[0].node}/{directory}/{lost[0].vmid}.conf",
            folder=f"/etc/pve/nodes/{node.pve_name}/{directory}/",
        )


def _foreign_guests(node: ClusterNode) -> tuple[VmListEntry, ...]:
    """Return the guests of other nodes for which *node* has a configuration."""
    return tuple(guest for guest in node.known_guests.or_else(()) if guest.node != node.pve_name)


def guests_found_elsewhere(cluster: Cluster, name: str) -> frozenset[int]:
    """Return the guests of other nodes whose configuration was found both on the node *name* and in the cluster.

    A matching VMID is not sufficient, because the node may come from another cluster.
    """
    node = cluster.node(name)
    own_confs, cluster_confs = guest_confs(node), dict[tuple[int, str], GuestConf | None]()
    # A separation can cost the members their quorum. Their files are still the cluster's, and the node's are stale.
    members = online_nodes(cluster) if name in separated_nodes(cluster) else ()
    for other in cluster.responding_nodes:
        if other.name != name and (other.is_known_quorate or other.name in members) and not in_no_cluster(other):
            cluster_confs |= guest_confs(other)
    return frozenset(
        guest.vmid
        for guest in _foreign_guests(node)
        if (conf := own_confs.get((guest.vmid, guest.type)))
        and (other_conf := cluster_confs.get((guest.vmid, guest.type)))
        and same_guest(conf, other_conf)
    )


def deletable_guests(cluster: Cluster, name: str, accepted: Collection[str]) -> tuple[int, ...]:
    """Return other nodes' guests whose configuration the reset may delete. *accepted* entries are ``CODE:SUBJECT``."""
    if f"{RESET_DELETES_LAST_CONFIGS}:{name}" in accepted:
        return tuple(sorted({guest.vmid for guest in _foreign_guests(cluster.node(name))}))
    return tuple(sorted(guests_found_elsewhere(cluster, name)))


def _duplicate_guest_findings(cluster: Cluster, node: ClusterNode, *, is_separated: bool) -> Iterator[Finding]:
    """Yield findings for guests that both this node and the cluster could run."""
    no_guests = no_guest_running(node)
    if not no_guests.met:
        fix = tuple(shutdown_steps(node)) if is_separated else ()
        yield GUESTS_STILL_RUNNING.finding(node.name, no_guests.why, fix=fix)
    own_guests = [str(vmid) for vmid in sorted(node.own_vmids.or_else(()))]
    if own_guests:
        message = f"{node.name} keeps guest configurations that the cluster may also have: {', '.join(own_guests)}"
        evidence = [f"guest {vmid}: {where}" for vmid, where in other_instances(cluster, node.name).items()]
        yield RESET_KEEPS_GUESTS.finding(node.name, message, evidence, fix=_KEEP_GUESTS if is_separated else ())


def is_last_node(cluster: Cluster, name: str) -> bool:
    """Return whether the node is alone in its nodelist, so that no other node can share its guests or storages."""
    file, record = own_conf(cluster.node(name)), cluster_conf(cluster)
    return file is not None and len(file.conf.nodes) == 1 and (record is None or len(record.conf.nodes) == 1)


def shared_storages(cluster: Cluster, name: str) -> tuple[str, ...]:
    """Return the node's enabled storages that the rest of the cluster may also use."""
    storages = () if is_last_node(cluster, name) else cluster.node(name).own_storages.or_else(())
    return tuple(storage.id for storage in storages if not is_local(storage) and not storage.disabled)


def is_member(cluster: Cluster, name: str) -> bool:
    """Return whether the node is a member of a cluster that also has other nodes."""
    return (
        cluster.standing_of(name) is Standing.MEMBER
        and not is_last_node(cluster, name)
        and not is_isolated_local_node(cluster, name)
    )


def is_isolated_local_node(cluster: Cluster, name: str) -> bool:
    """Return whether pvefleet runs on the node, reaches no other node, and the node has neither quorum nor peers."""
    if [(node.name, node.via) for node in cluster.responding_nodes] != [(name, VIA_LOCAL)]:
        return False
    quorum = cluster.node(name).quorum
    if not quorum.is_read:
        return quorum.kind is ProblemKind.FAILED
    return not quorum.value.quorate and len(quorum.value.members) == 1


def is_safe_to_reset(cluster: Cluster, *, node: str) -> Verdict:
    """Check that no node sees *node* as a member, and that it runs no guest that the cluster could also run."""
    if is_member(cluster, node):
        return unmet(f"{node} is still a member of cluster {cluster.name}")
    return MET if is_last_node(cluster, node) else no_guest_running(cluster.node(node))


def no_guest_running(node: ClusterNode) -> Verdict:
    """Check that no guest is running on *node*. Fail if that is unknown."""
    running = node.guest_processes.or_none
    if running is None:
        return unmet(f"could not determine which guests are running on {node.name}")
    vmids = sorted(running.vms | running.containers)
    return unmet(f"guests are running on {node.name}: {', '.join(map(str, vmids))}") if vmids else MET


def watchdog_released(cluster: Cluster, *, node: str) -> Verdict:
    """Check that the LRM can be stopped. With an armed watchdog and no quorum, stopping it would fence the node."""
    node_facts = cluster.node(node)
    watchdog = node_facts.watchdog.or_none
    if watchdog is None:
        return unmet(f"could not determine whether the HA watchdog of {node} is armed")
    if not watchdog.armed or in_no_cluster(node_facts) or node_facts.is_known_quorate:
        return MET
    reason = "the node is not quorate" if node_facts.quorum.or_none else "the node's quorum status is unknown"
    return unmet(f"the HA watchdog of {node} is armed, and {reason}")


def is_standalone(cluster: Cluster, *, node: str) -> Verdict:
    """Check that *node* is in no cluster, has no leftovers that would block a join, and has a writable /etc/pve."""
    node_facts = cluster.node(node)
    if not node_facts.authkey.was_polled:
        return unmet(f"{node} could not be read: {node_facts.error.message if node_facts.error else 'no response'}")
    for label, file in (
        ("a corosync.conf", node_facts.conf_running_file),
        ("a corosync.conf", node_facts.conf_cluster_file),
        ("/etc/corosync/authkey", node_facts.authkey),
    ):
        if file.kind is not ProblemKind.ABSENT:
            still = f"{node} still has {label}"
            return unmet(f"could not determine whether {still}" if file.problem else still)
    if node_facts.cluster_files.value.nodes != (node_facts.pve_name,):
        return unmet(f"/etc/pve/nodes on {node} still has the other nodes' directories")
    state = node_facts.pmxcfs.or_none
    return MET if state is not None and state.writable else unmet(f"/etc/pve on {node} is not writable")


def reset_has_finished(cluster: Cluster, *, node: str, storages: Collection[str]) -> Verdict:
    """Check that the reset task has finished, that *storages* are disabled, and that a new SSH login succeeds."""
    task = task_on(cluster, node=node, task=RESET_TASK)
    if task is not None and task.failure:
        return failed_permanently(f"{node}: {task.failure}", undone=task.exit == REFUSED)
    if task is not None and task.running:
        return unmet(f"{node}: {task.last_line or 'the reset is running, no output yet'}")
    enabled = sorted(set(shared_storages(cluster, node)) & set(storages))
    if enabled:
        return unmet(f"shared storage {enabled[0]} is still enabled on {node}")
    return login_works(cluster, node=node)
