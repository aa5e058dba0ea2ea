"""Is the cluster whole? The checks that procedures gate on and wait for. What was not seen never counts as well."""

from __future__ import annotations

from collections.abc import Hashable, Iterable

from pvefleet.cluster.ha_view import DRIFT_SECONDS, ha_view
from pvefleet.cluster.links import link_rows
from pvefleet.cluster.membership import membership
from pvefleet.cluster.status import LinkRow, LinkState
from pvefleet.cluster.stopped_agents import by_stopping
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.observation import ProblemKind

HA_FRESH_SECONDS = 15.0
"""An agent that holds its lock reports every 10 s; later than this it has missed a round."""

_LEAST_ROOM = 2**20
"""Bytes. A ring id takes eight, and the file system a block or two; a full disk has less than this."""
_LEAST_SHARED = 32 * 2**20
"""Bytes. Corosync takes 20 MiB with pmxcfs and a tool or two; what others still hold of the old one's comes on top."""


def everyone_read(facts: ClusterFacts) -> Verdict:
    """Was every node of hosts.toml and of the nodelist read?"""
    unread = [node for node in facts.nodes if not node.responded]
    if unread:
        error = unread[0].error
        return unmet(f"{unread[0].name} could not be read: {error.message if error else 'no response'}")
    unlisted = [peer.name for peer in membership(facts).peers if not peer.listed]
    return unmet(f"cluster member {unlisted[0]} is not listed in hosts.toml") if unlisted else MET


def all_nodes_are_members(facts: ClusterFacts) -> Verdict:
    """Does every node see every node of the nodelist as a member, with quorum, in one and the same ring?"""
    read = everyone_read(facts)
    if not read.met:
        return read
    members = membership(facts)
    if not members.peers:
        return unmet("corosync.conf could not be read on any node")
    everyone = {peer.nodeid for peer in members.peers}
    for node in facts.nodes:
        status = node.quorum.value
        if status is None:
            return unmet(f"corosync on {node.name} is not responding")
        away = sorted(everyone - {member.nodeid for member in status.members})
        if away:
            names = ", ".join(members.name_of(one) for one in away)
            return unmet(f"the corosync membership of {node.name} does not include {names}")
        if not status.quorate:
            return unmet(f"{node.name} is not quorate")
    rings = {node.quorum.value.ring_id for node in facts.nodes if node.quorum.value}
    if len(rings) == 1:
        return MET
    return unmet(f"the nodes report different corosync ring IDs: {', '.join(sorted(rings))}")


def ring_ids(facts: ClusterFacts) -> Hashable:
    """Return every node's ring id: they change with each new membership, also with one that is over already."""
    return tuple((node.name, node.quorum.value.ring_id if node.quorum.value else None) for node in facts.nodes)


def all_links_connected(facts: ClusterFacts, *, node: str = "") -> Verdict:
    """Is every link of every node, or of this one, connected to every other, by both ends' views?"""
    return all_connected(row for row in link_rows(facts, membership(facts)) if node in ("", row.source, row.target))


def all_connected(rows: Iterable[LinkRow]) -> Verdict:
    """Are these links connected? One that nobody speaks of is not."""
    for row in rows:
        if row.state is LinkState.DOWN:
            return unmet(f"corosync link {row.link} from {row.source} to {row.target} is down")
        if row.state is not LinkState.CONNECTED:
            return unmet(f"the state of corosync link {row.link} from {row.source} to {row.target} is unknown")
    return MET


def link_count(facts: ClusterFacts) -> int:
    """Return how many links every node of the nodelist has."""
    return min((len(peer.addresses) for peer in membership(facts).peers), default=0)


def one_config(facts: ClusterFacts) -> Verdict:
    """Do all nodes run the version that both of their copies of corosync.conf hold, and are all copies the same?"""
    digests: dict[str, str] = {}
    versions: dict[str, int | None] = {}
    for node in facts.nodes:
        local, record, cmap = node.conf_running_file.value, node.conf_cluster_file.value, node.cmap.value
        if local is None or record is None:
            lacking = node.conf_running_file if local is None else node.conf_cluster_file
            return unmet(f"{lacking.source} on {node.name} could not be read")
        if cmap is None:
            return unmet(f"the running corosync configuration on {node.name} could not be read")
        if local.digest != record.digest:
            return unmet(f"{node.conf_running_file.source} on {node.name} differs from /etc/pve/corosync.conf")
        running = cmap.int("totem.config_version")
        if running != local.conf.config_version:
            written = local.conf.config_version
            return unmet(f"corosync on {node.name} runs config version {running}, but corosync.conf has {written}")
        digests[node.name], versions[node.name] = local.digest, running
    if len(set(digests.values())) == 1:
        return MET
    found = ", ".join(f"version {version} on {name}" for name, version in versions.items())
    return unmet(f"corosync.conf differs between nodes: {found}")


def confs_accepted(facts: ClusterFacts) -> Verdict:
    """Would corosync start with the file it has, on every node? Whoever does not could not follow the next one."""
    verdicts = (conf_accepted(facts, node=node.name) for node in facts.nodes)
    return next((verdict for verdict in verdicts if not verdict.met), MET)


def conf_accepted(facts: ClusterFacts, *, node: str) -> Verdict:
    """Would corosync on *node* start with the file it has?"""
    process = _node(facts, node)
    seen = process.corosync_start.conf_test if process and process.corosync_start else None
    test = seen.value if seen else None
    if test is None:
        said = f": {seen.problem.message}" if seen and seen.problem else ""
        return unmet(f"could not validate corosync.conf on {node} with corosync -t{said}")
    return MET if test.valid else unmet(f"corosync on {node} would fail to restart: {test.said}")


def room_to_start(facts: ClusterFacts, *, node: str) -> Verdict:
    """Could corosync on *node* write the id of a new ring, and talk to others?

    It ends where it cannot write, and pmxcfs then refuses writes. Without room in ``/dev/shm`` it starts, and is a
    member, and nobody on the node reaches it: no tool, no pmxcfs, no HA agent.
    """
    process = _node(facts, node)
    start = process.corosync_start if process else None
    if start is None or start.room.value is None or start.shared.value is None:
        return unmet(f"the free space on the disk or in /dev/shm of {node} is unknown")
    if start.room.value < _LEAST_ROOM:
        return unmet(f"the disk of {node} is full, so corosync could not write its state files")
    if start.shared.value < _LEAST_SHARED:
        return unmet(f"/dev/shm on {node} is full, so pmxcfs and other local clients could not connect to corosync")
    return MET


def key_shared(facts: ClusterFacts, *, node: str) -> Verdict:
    """Would corosync on *node* start with the key that every other node would start with?

    The running ones keep theirs in memory: a key that was lost or replaced shows at the next start alone. Where no node
    has one, the cluster runs without.
    """
    keys = {seen.name: seen.corosync_start.authkey for seen in facts.nodes if seen.corosync_start}
    mine = keys.get(node)
    if mine is None or (mine.problem and mine.kind is not ProblemKind.ABSENT):
        return unmet(f"/etc/corosync/authkey on {node} could not be read")
    for name, key in keys.items():
        if key.problem and key.kind is not ProblemKind.ABSENT:
            return unmet(f"/etc/corosync/authkey on {name} could not be read")
        if key.value != mine.value:
            lacks = node if mine.value is None else name if key.value is None else ""
            how = f"is missing on {lacks}" if lacks else f"differs between {node} and {name}"
            return unmet(f"/etc/corosync/authkey {how}: {node} could not rejoin the cluster after a corosync restart")
    return MET


def restarted(facts: ClusterFacts, *, node: str, since: str) -> Verdict:
    """Does another corosync run on *node* than when :func:`corosync_start` was *since*?"""
    now = corosync_start(facts, node)
    if now is None:
        return unmet(f"corosync is not running on {node}")
    return MET if now != since else unmet(f"corosync on {node} has not been restarted")


def corosync_start(facts: ClusterFacts, node: str) -> str | None:
    """Return what tells one start of *node*'s corosync from any other: boot and start tick; None where it is unseen."""
    seen = _node(facts, node)
    machine = seen.machine.value if seen else None
    start = seen.corosync.started.value if seen and seen.corosync else None
    return f"{machine.boot_id} {start}" if machine and start is not None else None


def start_unseen(facts: ClusterFacts, node: str) -> str:
    """Return why :func:`corosync_start` has nothing to say of *node*."""
    seen = _node(facts, node)
    asked = (seen.machine, seen.corosync.started) if seen and seen.corosync else ()
    problem = next((one.problem for one in asked if one.problem), None)
    return f"the start time of corosync on {node} is unknown: {problem.message if problem else 'it could not be read'}"


def pmxcfs_writable(facts: ClusterFacts, *, node: str) -> Verdict:
    """Does pmxcfs on *node* take writes?"""
    seen = _node(facts, node)
    state = seen.pmxcfs.value if seen else None
    if seen and seen.pmxcfs.kind is ProblemKind.TIMED_OUT:
        # A node that has much to do may answer a moment later.
        return Verdict(False, f"reading /etc/pve on {node} timed out", transient=True)
    if state is None:
        return unmet(f"/etc/pve on {node} could not be read")
    if not state.mounted:
        return unmet(f"/etc/pve is not mounted on {node}")
    return MET if state.writable else unmet(f"/etc/pve on {node} is read-only")


def ha_settled(facts: ClusterFacts) -> Verdict:
    """Does the HA manager see every node online, with every agent's report fresh? Where HA is not used, it is settled.

    The manager needs up to 9 s longer than the rest after a node has come back.
    """
    view = ha_view(facts, membership(facts))
    if view.files is None:
        return unmet("the HA files in /etc/pve could not be read on any node")
    if (not view.used and not view.node_states) or by_stopping(view):
        return MET
    if view.used and not view.managed:
        return unmet("the HA manager (CRM) is not updating its status")
    for agent in view.agents:
        state = view.node_states.get(agent.name)
        if state is None and view.used:
            return unmet(f"{agent.name} is not listed in the HA manager status")
        if state is not None and state not in ("online", "maintenance"):
            return unmet(f"the HA manager reports {agent.name} in state {state}")
        if agent.status is None and view.used:
            return unmet(f"the status of the HA LRM on {agent.name} could not be read")
        if agent.status is not None and agent.status.state == "lost_agent_lock":
            return unmet(f"the HA LRM on {agent.name} has lost its agent lock")
        if agent.status is not None and agent.age is None:
            return unmet(f"the time of the last status update by the HA LRM on {agent.name} is unknown")
        if agent.status is not None and agent.age is not None and agent.age > HA_FRESH_SECONDS:
            return unmet(f"the HA LRM on {agent.name} has not updated its status for {agent.age:.0f} s")
        if agent.age is not None and agent.age < -DRIFT_SECONDS:
            return unmet(f"the HA LRM status of {agent.name} has a future timestamp: the node's clock was set back")
    return MET


def disarmed(facts: ClusterFacts) -> Verdict:
    """Is HA disarmed, by the manager's word and by the watchdog's marker on every node?"""
    view = ha_view(facts, membership(facts))
    disarm = view.manager.disarm if view.manager else None
    if disarm is None or disarm.state != "disarmed":
        return unmet(f"HA is {disarm.state}" if disarm else "HA is not disarmed")
    armed = armed_nodes(facts)
    return unmet(watchdog_said(facts, armed[0])) if armed else MET


def armed_nodes(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes whose watchdog is armed, or was not seen."""
    released = released_nodes(facts)
    return tuple(node.name for node in facts.nodes if node.name not in released)


def watchdog_said(facts: ClusterFacts, name: str) -> str:
    """Return what is known of the watchdog of one of those, a clause."""
    node = _node(facts, name)
    seen = node.ha.watchdog.value if node and node.ha else None
    return f"the HA watchdog on {name} is armed" if seen else f"the state of the HA watchdog on {name} is unknown"


def released_nodes(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes whose watchdog nobody holds, by their own word."""
    return tuple(
        node.name for node in facts.nodes if node.ha and node.ha.watchdog.value and not node.ha.watchdog.value.armed
    )


def _node(facts: ClusterFacts, name: str) -> NodeFacts | None:
    return next((node for node in facts.nodes if node.name == name), None)
