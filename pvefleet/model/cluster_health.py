"""Cluster health checks that procedures use as gates and wait for. A fact that was not read fails a check."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable

from pvefleet.core.report import LinkRow, LinkState
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.demand import if_polled
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.pve.database_error import DATABASE_ERROR
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.corosync import COROSYNC, COROSYNC_START
from pvefleet.model.ha.state import DRIFT_SECONDS, build_ha_model, is_disarmed_by_stopping
from pvefleet.model.membership import is_standalone_host, membership
from pvefleet.model.network.links import link_rows
from pvefleet.model.verdict import MET, Verdict, failed_permanently, unmet

HA_FRESH_SECONDS = 15.0
"""An LRM that holds its lock updates its status every 10 s. An older status means that it has missed a cycle."""

_MIN_FREE_DISK = 2**20
"""Minimum free disk space in bytes. A ring ID needs 8 bytes plus a file system block or two; a full disk has less."""
_MIN_FREE_SHM = 32 * 2**20
"""Minimum free bytes in /dev/shm.

Corosync needs 20 MiB with pmxcfs and one or two tools connected, and clients may still hold the old process's buffers.
"""


def all_nodes_responded(facts: ClusterFacts) -> Verdict:
    """Check that every node in hosts.toml and in the corosync nodelist was read."""
    unread = [node for node in facts.nodes if not node.responded]
    if unread:
        error = unread[0].error
        return unmet(f"{unread[0].name} could not be read: {error.message if error else 'no response'}")
    unlisted = [peer.name for peer in membership(facts).peers if not peer.listed]
    return unmet(f"cluster member {unlisted[0]} is not listed in hosts.toml") if unlisted else MET


def all_nodes_are_members(facts: ClusterFacts) -> Verdict:
    """Check that every node is quorate, sees the whole nodelist as members, and reports the same ring ID."""
    verdict = all_nodes_responded(facts)
    if not verdict.met:
        return verdict
    members = membership(facts)
    if not members.peers:
        return unmet("corosync.conf could not be read on any node")
    all_ids = {peer.nodeid for peer in members.peers}
    for node in facts.nodes:
        status = node.quorum.or_none
        if status is None:
            return unmet(f"corosync on {node.name} is not responding")
        missing = sorted(all_ids - {member.nodeid for member in status.members})
        if missing:
            names = ", ".join(members.name_of(nodeid) for nodeid in missing)
            return unmet(f"the corosync membership of {node.name} does not include {names}")
        if not status.quorate:
            return unmet(f"{node.name} is not quorate")
    rings = {node.quorum.value.ring_id for node in facts.nodes}
    if len(rings) == 1:
        return MET
    return unmet(f"the nodes report different corosync ring IDs: {', '.join(sorted(rings))}")


def is_complete_or_standalone(facts: ClusterFacts) -> Verdict:
    """Check :func:`all_nodes_are_members`, unless the only node is in no cluster."""
    return MET if is_standalone_host(facts) else all_nodes_are_members(facts)


def ring_ids(facts: ClusterFacts) -> Hashable:
    """Return each node's ring ID. The IDs change with every new membership, so they also reveal a brief one."""
    return tuple((node.name, node.quorum.value.ring_id if node.quorum.or_none else None) for node in facts.nodes)


def all_links_connected(facts: ClusterFacts, *, node: str = "") -> Verdict:
    """Check that all corosync links, or only those of *node*, are connected as seen from both ends."""
    return are_links_connected(
        row for row in link_rows(facts, membership(facts)) if node in ("", row.source, row.target)
    )


def are_links_connected(rows: Iterable[LinkRow]) -> Verdict:
    """Check that these links are connected. A link whose state is unknown fails the check."""
    for row in rows:
        if row.state is LinkState.DOWN:
            return unmet(f"corosync link {row.link} from {row.source} to {row.target} is down")
        if row.state is not LinkState.CONNECTED:
            return unmet(f"the state of corosync link {row.link} from {row.source} to {row.target} is unknown")
    return MET


def link_count(facts: ClusterFacts) -> int:
    """Return the smallest number of links that any node in the nodelist has."""
    return min((len(peer.addresses) for peer in membership(facts).peers), default=0)


def all_run_same_config(facts: ClusterFacts) -> Verdict:
    """Check that both copies of corosync.conf are identical on all nodes, and that every corosync runs that version."""
    versions: dict[str, int | None] = {}
    for node in facts.nodes:
        local_file, cluster_file, cmap = node.conf_running_file.value, node.conf_cluster_file.value, node.cmap.value
        if local_file.digest != cluster_file.digest:
            return unmet(f"{node.conf_running_file.source} on {node.name} differs from /etc/pve/corosync.conf")
        running = cmap.int("totem.config_version")
        if running != local_file.conf.config_version:
            written = local_file.conf.config_version
            return unmet(f"corosync on {node.name} runs config version {running}, but corosync.conf has {written}")
        versions[node.name] = running
    if len({node.conf_running_file.value.digest for node in facts.nodes}) == 1:
        return MET
    details = ", ".join(f"version {version} on {name}" for name, version in versions.items())
    return unmet(f"corosync.conf differs between nodes: {details}")


def all_configs_valid(facts: ClusterFacts) -> Verdict:
    """Check that corosync.conf is valid on every node. A node with an invalid file could not apply the next one."""
    verdicts = (is_config_valid(facts, node=node.name) for node in facts.nodes)
    return next((verdict for verdict in verdicts if not verdict.met), MET)


def is_config_valid(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that corosync on *node* would start with its current corosync.conf."""
    start = facts.node(node).get(COROSYNC_START)
    test = start.conf_test.or_none if start else None
    if test is None:
        reason = f": {start.conf_test.problem.message}" if start and start.conf_test.problem else ""
        return unmet(f"could not validate corosync.conf on {node} with corosync -t{reason}")
    return MET if test.valid else failed_permanently(f"corosync on {node} would fail to restart: {test.error}")


def has_space_for_corosync(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that corosync on *node* has the disk space and shared memory that it needs to start.

    Corosync exits if it cannot write the ID of a new ring, and pmxcfs then refuses writes. If ``/dev/shm`` is full,
    corosync starts and joins the cluster, but no local client can connect: neither its tools, nor pmxcfs, nor the LRM.
    """
    start = facts.node(node)[COROSYNC_START]
    if start.free_disk.value < _MIN_FREE_DISK:
        return failed_permanently(f"the disk of {node} is full, so corosync could not write its state files")
    if start.free_shm.value < _MIN_FREE_SHM:
        return failed_permanently(
            f"/dev/shm on {node} is full, so pmxcfs and other local clients could not connect to corosync"
        )
    return MET


def has_cluster_authkey(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that the authkey file on *node* matches the file on every other node.

    A running corosync keeps its key in memory, so a lost or replaced file has no effect until the next start. The
    check also passes if no node has a key: the cluster then runs without one.
    """
    keys = {member.name: member[COROSYNC_START].authkey for member in facts.nodes if member.has(COROSYNC_START)}
    own_key = keys.get(node)
    if own_key is None or (own_key.problem and own_key.kind is not ProblemKind.ABSENT):
        return unmet(f"/etc/corosync/authkey on {node} could not be read")
    for name, key in keys.items():
        if key.problem and key.kind is not ProblemKind.ABSENT:
            return unmet(f"/etc/corosync/authkey on {name} could not be read")
        if key.or_none != own_key.or_none:
            missing_on = node if not own_key.is_read else name if not key.is_read else ""
            problem = f"is missing on {missing_on}" if missing_on else f"differs between {node} and {name}"
            return failed_permanently(
                f"/etc/corosync/authkey {problem}: {node} could not rejoin the cluster after a corosync restart"
            )
    return MET


def has_corosync_restarted(facts: ClusterFacts, *, node: str, since: str) -> Verdict:
    """Check that corosync on *node* was restarted after :func:`corosync_start_id` returned *since*."""
    current = corosync_start_id(facts, node).or_none
    if current is None:
        return unmet(f"corosync is not running on {node}")
    return MET if current != since else unmet(f"corosync on {node} has not been restarted")


def corosync_start_id(facts: ClusterFacts, node: str) -> Seen[str]:
    """Return an ID of the corosync process on *node*, made of boot ID and start tick."""
    machine, started = facts.node(node).machine, facts.node(node)[COROSYNC].started
    if machine.problem:
        return machine.map(lambda found: found.boot_id)
    return started.map(lambda tick: f"{machine.value.boot_id} {tick}")


def is_pmxcfs_writable(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that /etc/pve on *node* is mounted and writable. Only the poll of a plan reads a database error."""
    if not node:
        return unmet("no reachable node is quorate, so /etc/pve is read-only")
    pmxcfs = facts.node(node).pmxcfs
    state = pmxcfs.or_none
    if pmxcfs.kind is ProblemKind.TIMED_OUT:
        # A busy node may respond at the next poll.
        return Verdict(False, f"reading /etc/pve on {node} timed out", transient=True)
    if state is None:
        return unmet(f"/etc/pve on {node} could not be read")
    if not state.mounted:
        return unmet(f"/etc/pve is not mounted on {node}")
    with if_polled():
        error = facts.node(node)[DATABASE_ERROR].or_none
    if error:
        return unmet(f"pmxcfs on {node} rejects all writes until it is restarted ({error})")
    return MET if state.writable else unmet(f"/etc/pve on {node} is read-only")


def is_ha_settled(facts: ClusterFacts, *, except_nodes: Collection[str] = ()) -> Verdict:
    """Check that the CRM sees every node as online and that every LRM status is recent. Passes if HA is not used.

    After a node returns, the CRM needs up to 9 s longer than the rest of the cluster to notice.
    """
    view = build_ha_model(facts)
    if view.files is None:
        return unmet("the HA files in /etc/pve could not be read on any node")
    if (not view.has_resources and not view.node_states) or is_disarmed_by_stopping(view):
        return MET
    if view.has_resources and not view.has_active_master:
        return unmet("the HA manager (CRM) is not updating its status")
    for lrm in (lrm for lrm in view.lrms if lrm.name not in except_nodes):
        if lrm.name not in view.node_states and view.has_resources:
            return unmet(f"{lrm.name} is not listed in the HA manager status")
        if (state := view.crm_state_of(lrm.name)) not in ("online", "maintenance"):
            return unmet(f"the HA manager reports {lrm.name} in state {state}")
        if lrm.status is None and view.has_resources:
            return unmet(f"the status of the HA LRM on {lrm.name} could not be read")
        if lrm.status is not None and lrm.status.state == "lost_agent_lock":
            return unmet(f"the HA LRM on {lrm.name} has lost its agent lock")
        if lrm.status is not None and lrm.age is None:
            return unmet(f"the time of the last status update by the HA LRM on {lrm.name} is unknown")
        if lrm.age is not None and lrm.age > HA_FRESH_SECONDS:
            return unmet(f"the HA LRM on {lrm.name} has not updated its status for {lrm.age:.0f} s")
        if lrm.age is not None and lrm.age < -DRIFT_SECONDS:
            return unmet(f"the HA LRM status of {lrm.name} has a future timestamp: the node's clock was set back")
    return MET


def is_ha_disarmed(facts: ClusterFacts, *, offline: Collection[str] = ()) -> Verdict:
    """Check that HA is disarmed according to both the manager status and the watchdog marker on every node.

    The nodes in *offline* are skipped for as long as they are offline.
    """
    disarm = build_ha_model(facts).known_disarm
    if disarm is None or disarm.state != "disarmed":
        return unmet(f"HA is {disarm.state}" if disarm else "HA is not disarmed")
    skipped = set(offline).intersection(offline_and_unreachable(facts)) if offline else ()
    armed = [name for name in armed_nodes(facts) if name not in skipped]
    return unmet(describe_watchdog(facts, armed[0])) if armed else MET


def offline_and_unreachable(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the cluster nodes that do not respond and are in no node's membership. They may only be isolated."""
    members, responding = membership(facts), {node.name for node in facts.responding_nodes}
    return tuple(peer.name for peer in members.peers if peer.name not in responding and not members.seen_by(peer.name))


def armed_nodes(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes whose watchdog is armed or whose watchdog state is unknown."""
    released = nodes_with_released_watchdog(facts)
    return tuple(node.name for node in facts.nodes if node.name not in released)


def describe_watchdog(facts: ClusterFacts, name: str) -> str:
    """Describe the watchdog state of a node that :func:`armed_nodes` returned."""
    watchdog = facts.node(name)[HA].watchdog.or_none
    return f"the HA watchdog on {name} is armed" if watchdog else f"the state of the HA watchdog on {name} is unknown"


def nodes_with_released_watchdog(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes that report their own watchdog as not armed."""
    return tuple(node.name for node in facts.nodes if node[HA].watchdog.or_none and not node[HA].watchdog.value.armed)
