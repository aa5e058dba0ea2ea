"""A node that is separated from what it has of a cluster: may it be, and is it on its own then?"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from parsers.guest_conf import GuestConf
from parsers.pmxcfs_vmlist import VmListEntry
from pvefleet.cluster.detached_tasks import task_on
from pvefleet.cluster.membership import in_no_cluster
from pvefleet.cluster.preflight import Standing
from pvefleet.cluster.removal import quorate
from pvefleet.cluster.standing_checks import cluster_conf, standing
from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.core.node import LOCALLY
from pvefleet.engine.procedure import REFUSED
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.observation import ProblemKind
from pvefleet.findings.separation import (
    ARMED_WITHOUT_QUORUM,
    GUESTS_RUN_HERE,
    KEEPS_CLUSTER_CONFIGURATION,
    KEEPS_GUESTS,
    LAST_CONFIGURATIONS_WOULD_GO,
    NODE_UNREAD,
    NOTHING_TO_SEPARATE,
    STILL_A_MEMBER,
    STILL_LISTED,
)
from pvefleet.guests.guest_machines import same_guest
from pvefleet.guests.replication_cover import is_shared
from pvefleet.joining.checks import login_works

TASK = "reset"
"""Name of the detached task on the node."""
GONE = ("ha/resources.cfg", "ha/rules.cfg", "ha/groups.cfg", "replication.cfg")
"""What would act on the other nodes' guests, or on their copies."""
_ENABLE_STORAGE = (
    "When the cluster no longer uses a storage, enable it again on {subject}: `pvesm set {storage} --disable 0`"
)


def separation_findings(facts: ClusterFacts, name: str) -> Iterator[Finding]:
    """Yield what speaks against separating the node called *name* in hosts.toml.

    *facts* hold GUESTS, GUEST_CONFIGS, HA, PREFLIGHT and TASKS.
    """
    node = _node(facts, name)
    if (
        not node.responded
        or node.preflight is None
        or node.preflight.files.value is None
        or node.guests_owned.value is None
    ):
        unread = f"/etc/pve on {name}" if node.responded else name
        yield NODE_UNREAD.finding(name, f"{unread} could not be read")
        return
    if is_member(facts, name):
        yield STILL_A_MEMBER.finding(name, f"{name} is still a member of cluster {facts.cluster}")
        return
    if on_its_own(facts, node=name).met and standing(facts, name) is Standing.ALONE:
        yield NOTHING_TO_SEPARATE.finding(name, f"{name} is already standalone, with no leftover cluster configuration")
        return
    released = watchdog_released(facts, node=name)
    if not released.met:
        yield ARMED_WITHOUT_QUORUM.finding(name, released.why)
    yield from _nobody_elses(facts, node)
    if not last(facts, name):
        yield from _both_sides(node)
        if standing(facts, name) in (Standing.AWAY, Standing.HALF_JOINED) and not cut_off(facts, name):
            yield STILL_LISTED.finding(name, f"{name} is still in the corosync nodelist of cluster {facts.cluster}")
    files = node.preflight.files.value.configured
    changed = [f"/etc/pve/{file} will be deleted" for file in GONE if file in files]
    changed += [f"storage {storage} will be disabled" for storage in shared_storages(facts, name)]
    if changed:
        message = f"the reset deletes or disables part of the configuration on {name}"
        shared = shared_storages(facts, name)
        fix = _ENABLE_STORAGE if shared else ""
        yield KEEPS_CLUSTER_CONFIGURATION.finding(name, message, changed, fix=fix, storage=shared[:1])


def _nobody_elses(facts: ClusterFacts, node: NodeFacts) -> Iterator[Finding]:
    """Yield whose configuration was seen nowhere else, and stands in a directory that goes."""
    proven = proven_elsewhere(facts, node.name)
    lost = [one for one in _others(node) if one.vmid not in proven]
    if lost:
        evidence = [f"{one.vmid} ({one.type}), /etc/pve/nodes/{one.node}" for one in lost]
        folder = "lxc" if lost[0].type == "lxc" else "qemu-server"
        message = (
            f"resetting {node.name} would delete {count(len(lost), 'guest configuration')} not found on any other node"
        )
        yield LAST_CONFIGURATIONS_WOULD_GO.finding(
            node.name,
            message,
            evidence,
            file=f"/etc/pve/nodes/{lost[0].node}/{folder}/{lost[0].vmid}.conf",
            folder=f"/etc/pve/nodes/{node.pve_name}/{folder}/",
        )


def _others(node: NodeFacts) -> tuple[VmListEntry, ...]:
    """Return the guests of other nodes that the node has configurations of."""
    owned = node.guests_owned.value
    return tuple(one for one in owned.guests if one.node != node.pve_name) if owned else ()


def proven_elsewhere(facts: ClusterFacts, name: str) -> frozenset[int]:
    """Return the guests of other nodes whose configuration the cluster was seen to have, as well as this node.

    A number proves nothing: the node may come from another cluster.
    """
    node = _node(facts, name)
    ours, theirs = _confs(node), dict[tuple[int, str], GuestConf | None]()
    for other in facts.responding_nodes:
        if other.name != name and quorate(other) and not in_no_cluster(other):
            theirs |= _confs(other)
    return frozenset(
        one.vmid
        for one in _others(node)
        if (mine := ours.get((one.vmid, one.type)))
        and (known := theirs.get((one.vmid, one.type)))
        and same_guest(mine, known)
    )


def may_go(facts: ClusterFacts, name: str, accepted: Collection[str]) -> tuple[int, ...]:
    """Return the guests of other nodes whose configuration may go from the node. *accepted* are ``CODE:SUBJECT``."""
    if f"{LAST_CONFIGURATIONS_WOULD_GO}:{name}" in accepted:
        return tuple(sorted({one.vmid for one in _others(_node(facts, name))}))
    return tuple(sorted(proven_elsewhere(facts, name)))


def _confs(node: NodeFacts) -> dict[tuple[int, str], GuestConf | None]:
    """Return the configurations that a node has, by number and type; None for one that is not understood."""
    files = node.guests.files.value if node.guests else None
    return {(file.vmid, file.type): file.conf for file in files.files} if files else {}


def _both_sides(node: NodeFacts) -> Iterator[Finding]:
    """Yield what both this node and the cluster could run."""
    quiet = nothing_runs(node)
    if not quiet.met:
        yield GUESTS_RUN_HERE.finding(node.name, quiet.why)
    owned = node.guests_owned.value.guests if node.guests_owned.value else ()
    mine = [str(guest.vmid) for guest in owned if guest.node == node.pve_name]
    if mine:
        message = f"{node.name} keeps guest configurations that the cluster may also have: {', '.join(mine)}"
        yield KEEPS_GUESTS.finding(node.name, message)


def last(facts: ClusterFacts, name: str) -> bool:
    """Is the node the only one in its own nodelist, so that nobody else can have anything of its?"""
    node = _node(facts, name)
    file = node.conf_cluster_file.value or node.conf_running_file.value
    record = cluster_conf(facts)
    return file is not None and len(file.conf.nodes) == 1 and (record is None or len(record.conf.nodes) == 1)


def shared_storages(facts: ClusterFacts, name: str) -> tuple[str, ...]:
    """Return the storages of the node that the rest of the cluster uses as well."""
    brought = _node(facts, name).preflight
    known = brought.storages.value if brought and brought.storages.value else ()
    return () if last(facts, name) else tuple(one.id for one in known if is_shared(one) and not one.disabled)


def is_member(facts: ClusterFacts, name: str) -> bool:
    """Is the node a member of a cluster that others are in as well?"""
    return standing(facts, name) is Standing.MEMBER and not last(facts, name) and not cut_off(facts, name)


def cut_off(facts: ClusterFacts, name: str) -> bool:
    """Do we stand on the node, reach no other, and is it seen to have neither quorum nor a member beside it?"""
    if [(one.name, one.via) for one in facts.responding_nodes] != [(name, LOCALLY)]:
        return False
    quorum = _node(facts, name).quorum
    if quorum.value is None:
        return quorum.kind is ProblemKind.FAILED
    return not quorum.value.quorate and len(quorum.value.members) == 1


def apart(facts: ClusterFacts, *, node: str) -> Verdict:
    """May it be separated: no member, by anybody's view, and nothing runs on it that the cluster could run, too?"""
    if is_member(facts, node):
        return unmet(f"{node} is still a member of cluster {facts.cluster}")
    return MET if last(facts, node) else nothing_runs(_node(facts, node))


def nothing_runs(node: NodeFacts) -> Verdict:
    """Is it known that no guest runs on the node?"""
    running = node.guest_processes.value if node.guest_processes else None
    if running is None:
        return unmet(f"could not determine which guests are running on {node.name}")
    found = sorted(running.vms | running.containers)
    return unmet(f"guests are running on {node.name}: {', '.join(map(str, found))}") if found else MET


def watchdog_released(facts: ClusterFacts, *, node: str) -> Verdict:
    """Can the node's HA agent be stopped? Without quorum, and with the watchdog armed, that resets the node."""
    seen = _node(facts, node)
    watchdog = seen.ha.watchdog.value if seen.ha else None
    if watchdog is None:
        return unmet(f"could not determine whether the HA watchdog of {node} is armed")
    if not watchdog.armed or in_no_cluster(seen) or (seen.quorum.value and seen.quorum.value.quorate):
        return MET
    lacks = "the node is not quorate" if seen.quorum.value else "the node's quorum status is unknown"
    return unmet(f"the HA watchdog of {node} is armed, and {lacks}")


def on_its_own(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is the node in no cluster, with nothing left that keeps it out of the next one, and a writable /etc/pve?"""
    seen = _node(facts, node)
    if not seen.responded or seen.preflight is None:
        return unmet(f"{node} could not be read: {seen.error.message if seen.error else 'no response'}")
    for what, file in (
        ("a corosync.conf", seen.conf_running_file),
        ("a corosync.conf", seen.conf_cluster_file),
        ("/etc/corosync/authkey", seen.preflight.authkey),
    ):
        if file.kind is not ProblemKind.ABSENT:
            still = f"{node} still has {what}"
            return unmet(f"could not determine whether {still}" if file.problem else still)
    files = seen.preflight.files.value
    if files is None:
        return unmet(f"/etc/pve/nodes on {node} could not be read")
    if files.nodes != (seen.pve_name,):
        return unmet(f"/etc/pve/nodes on {node} still has the other nodes' directories")
    state = seen.pmxcfs.value
    return MET if state is not None and state.writable else unmet(f"/etc/pve on {node} is not writable")


def ended(facts: ClusterFacts, *, node: str, storages: Collection[str]) -> Verdict:
    """Has the task come to its end, are these storages disabled, and can we still log in?"""
    task = task_on(facts, node=node, task=TASK)
    if task is not None and task.failure:
        return failed_permanently(f"{node}: {task.failure}", undone=task.exit == REFUSED)
    if task is not None and task.runs:
        return unmet(f"{node}: {task.said or 'the reset is running, no output yet'}")
    enabled = sorted(set(shared_storages(facts, node)) & set(storages))
    if enabled:
        return unmet(f"shared storage {enabled[0]} is still enabled on {node}")
    return login_works(facts, node=node)


def _node(facts: ClusterFacts, name: str) -> NodeFacts:
    return next(node for node in facts.nodes if node.name == name)
