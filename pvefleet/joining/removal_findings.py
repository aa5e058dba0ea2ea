"""Findings for ``cluster.remove``: its blockers, and the settings that still refer to the removed nodes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pvefleet.cluster import cluster_health, mentions, removal
from pvefleet.cluster import expected_votes as expected
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.preflight import Standing
from pvefleet.cluster.standing_checks import standing
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.findings.expected import AWAY_NODE_NOT_LOOKED_FOR
from pvefleet.findings.removal import (
    CEPH_MAY_NEED_NODE,
    CEPH_ON_LEAVING_NODE,
    CONFIGURATION_NAMES_NODE,
    DEAD_NODE_HAS_LAST_DATA,
    GUESTS_STAY_BEHIND,
    LEAVING_NODE_HAS_GUESTS,
    MUST_NOT_BOOT_AGAIN,
    NOBODY_LEFT,
    NODE_DOES_NOT_TAKE_PART,
    NODE_NOT_DEAD,
    NODE_WOULD_MISS_CHANGE,
    NOT_A_NODE_OF_CLUSTER,
    OFF_UNPROVABLE,
    QDEVICE_GOES_TOO,
    REPLICATION_TARGET_LEAVES,
    WATCHDOG_WOULD_FIRE,
)
from pvefleet.guests import last_copy
from pvefleet.guests.replication_jobs import copies_to
from pvefleet.guests.replication_view import replication_view

_MOVES = {
    ("qemu", True): "qm migrate $id {target} --online 1 --with-local-disks 1",
    ("qemu", False): "qm migrate $id {target}",
    ("lxc", True): "pct migrate $id {target} --restart 1",
    ("lxc", False): "pct migrate $id {target}",
}
"""The migration command for a guest, by guest type and whether the guest is running."""
_SIDS = {"qemu": "vm", "lxc": "ct"}


def removal_findings(facts: ClusterFacts, names: Sequence[str], *, dead: bool, provable: bool) -> Iterator[Finding]:
    """Yield the findings for removing the nodes *names*. See ``RemoveNode`` for *dead* and *provable*.

    *facts* must include HA, EVIDENCE, GUESTS, MENTIONS, REPLICATION, GUEST_CONFIGS and ZFS.
    """
    staying = tuple(name for name in expected.present(facts) if name not in names)
    if not staying:
        yield NOBODY_LEFT.finding(names[0], f"removing {', '.join(names)} would leave no online cluster member")
        return
    for node in (node for node in facts.nodes if node.name in names):
        if dead:
            yield from _dead(facts, node)
            yield from _ceph(facts, node, staying)
            yield from _last_data(facts, node, names)
        else:
            yield from _alive(facts, node, staying, provable=provable)
            yield from last_copy.findings(facts, last_copy.copies_on(facts, (node.name,)))
        yield from _left_over(facts, node, staying, dead=dead)
    yield from _away(facts, names, staying, dead=dead)
    runs = removal.runs(facts, names, dead=dead)
    device = removal.device_to_remove(facts, names, runs=runs)
    if device:
        offline = ", ".join(name for name in expected.absent(facts) if name not in names)
        timing = f"must be removed after {offline} is back online" if offline and not runs else "will also be removed"
        yield QDEVICE_GOES_TOO.finding(facts.cluster, f"the QDevice on {device} {timing}", server=device)


def _dead(facts: ClusterFacts, node: NodeFacts) -> Iterator[Finding]:
    if standing(facts, node.name) in (Standing.MEMBER, Standing.HALF_JOINED):
        yield NODE_NOT_DEAD.finding(node.name, f"cannot remove {node.name} with --dead: the node is still running")
    guests = removal.guests_of(facts, node.pve_name)
    if guests:
        numbers = ", ".join(str(vmid) for vmid, _ in guests)
        message = f"removing {node.name} would leave {count(len(guests), 'guest')} without a node: {numbers}"
        yield GUESTS_STAY_BEHIND.finding(node.name, message, tuple(_who_moves(facts, guests)))


def _last_data(facts: ClusterFacts, node: NodeFacts, names: Sequence[str]) -> Iterator[Finding]:
    """Yield a finding if the dead *node* may hold the only data of guests that belong to other nodes."""
    view = replication_view(facts, membership(facts))
    copied = {job.guest for job in view.jobs if copies_to(view, job) == node.name}
    dropped = [replica for replica in last_copy.copies_on(facts, names) if replica[0] in copied]
    lost = [f"{finding.subject}: {', '.join(finding.evidence)}" for finding in last_copy.findings(facts, dropped)]
    if lost:
        yield DEAD_NODE_HAS_LAST_DATA.finding(
            node.name, f"{node.name} may hold the only remaining data of {count(len(lost), 'guest')}", lost
        )


def _alive(facts: ClusterFacts, node: NodeFacts, staying: Sequence[str], *, provable: bool) -> Iterator[Finding]:
    state = standing(facts, node.name)
    if state is Standing.AWAY or (state is Standing.MEMBER and not node.responded):
        problem = "offline in corosync" if node.responded else "unreachable"
        yield NODE_DOES_NOT_TAKE_PART.finding(
            node.name, f"cannot shut down {node.name} for removal: the node is {problem}"
        )
        return
    empty = removal.empty(facts, node=node.name, pve_name=node.pve_name)
    if not empty.met:
        moves = tuple(_moves(facts, node, staying))
        yield LEAVING_NODE_HAS_GUESTS.finding(node.name, empty.why, moves, target=staying[0])
    services = node.ceph_services.value if node.ceph_services else None
    if services:
        message = f"{node.name} runs Ceph services: {', '.join(services)}"
        yield CEPH_ON_LEAVING_NODE.finding(node.name, message, name=node.pve_name)
    if state is Standing.MEMBER and not provable:
        message = f"no BMC is configured to confirm that {node.name} is powered off after its shutdown"
        yield OFF_UNPROVABLE.finding(node.name, message)


def _who_moves(facts: ClusterFacts, guests: Sequence[tuple[int, str]]) -> Iterator[str]:
    """Yield lines that list which of a dead node's guests HA recovers and which need manual recovery."""
    managed = ha_view(facts, membership(facts)).resources
    if managed is None:
        yield "could not determine which of these guests are HA resources"
        return
    recovered = {sid for sid, resource in managed.items() if resource.state not in ("disabled", "ignored")}
    by_ha = [str(vmid) for vmid, kind in guests if f"{_SIDS[kind]}:{vmid}" in recovered]
    others = [str(vmid) for vmid, kind in guests if f"{_SIDS[kind]}:{vmid}" not in recovered]
    if by_ha:
        yield f"guests that HA recovers: {', '.join(by_ha)}"
    if others:
        yield f"guests that need manual recovery: {', '.join(others)}"


def _moves(facts: ClusterFacts, node: NodeFacts, staying: Sequence[str]) -> Iterator[str]:
    """Yield the commands that migrate a node's guests: one per HA resource, and one loop per kind of non-HA guest."""
    target = next(peer.pve_name for peer in facts.nodes if peer.name == staying[0])
    managed = ha_view(facts, membership(facts)).resources or {}
    running = node.guest_processes.value if node.guest_processes else None
    others: dict[tuple[str, bool], list[str]] = {}
    for vmid, kind in removal.guests_of(facts, node.pve_name):
        sid = f"{_SIDS[kind]}:{vmid}"
        if sid in managed:
            yield f"ha-manager crm-command migrate {sid} {target}"
        else:
            others.setdefault((kind, running is not None and vmid in running.of(kind)), []).append(str(vmid))
    for kinds, numbers in others.items():
        yield f"on {node.name}: for id in {' '.join(numbers)}; do {_MOVES[kinds].format(target=target)}; done"


def _ceph(facts: ClusterFacts, node: NodeFacts, staying: Sequence[str]) -> Iterator[Finding]:
    """Yield a finding if the cluster uses Ceph. The dead node cannot report its services, and Ceph is not queried."""
    name = node.pve_name
    if not any(
        peer.ceph_services and peer.ceph_services.value for peer in facts.responding_nodes if peer.name in staying
    ):
        return
    commands = [
        f"ceph osd out $(ceph osd ls-tree {name})  # then wait for HEALTH_OK",
        f"for id in $(ceph osd ls-tree {name}); do ceph osd purge $id --yes-i-really-mean-it; done",
        f"ceph osd crush remove {name}",
    ]
    if mentions.has_monitor(mentions.mentions(facts, name, staying), name):
        commands.insert(0, f"ceph mon remove {name}  # then delete its section from /etc/pve/ceph.conf")
    message = f"Ceph may still have OSDs or a monitor registered on {node.name}"
    yield CEPH_MAY_NEED_NODE.finding(node.name, message, commands, node=staying[0])


def _left_over(facts: ClusterFacts, node: NodeFacts, staying: Sequence[str], *, dead: bool) -> Iterator[Finding]:
    """Yield the settings that refer to *node*, and the consequences of its former membership."""
    lines = mentions.mentions(facts, node.pve_name, staying)
    jobs = mentions.replication_targets(lines, node.pve_name)
    if jobs and not dead:
        commands = tuple(f"pvesr delete {job}" for job in jobs)
        message = f"{node.name} is the target of {count(len(jobs), 'replication job')}"
        yield REPLICATION_TARGET_LEAVES.finding(node.name, message, commands, job=jobs[0])
    if not dead:
        lines = tuple(line for line in lines if line.file != mentions.JOBS or line.text.startswith("source "))
    other = next(peer.pve_name for peer in facts.nodes if peer.name == staying[0])
    settings = [
        mentions.advice(line, node.pve_name, other, dead=dead)
        for line in lines
        if not mentions.is_key(line, node.pve_name)
    ]
    if settings:
        message = f"{node.name} is referenced by {count(len(settings), 'setting')} in /etc/pve"
        yield CONFIGURATION_NAMES_NODE.finding(node.name, message, settings, node=staying[0], name=node.pve_name)
    if standing(facts, node.name) in (Standing.MEMBER, Standing.AWAY):
        message = f"after its removal, {node.name} must never boot on this network with its current installation"
        yield MUST_NOT_BOOT_AGAIN.finding(node.name, message)
    if not removal.listed(facts, node.name) and removal.tidy(facts, pve_name=node.pve_name, staying=staying).met:
        message = f"{node.name} is not in the cluster and has no leftover files in /etc/pve"
        yield NOT_A_NODE_OF_CLUSTER.finding(node.name, message)


def _away(facts: ClusterFacts, names: Sequence[str], staying: Sequence[str], *, dead: bool) -> Iterator[Finding]:
    """Yield the findings for offline nodes, and for a temporary loss of quorum during the removal."""
    lowered_votes = removal.votes_to_expect(facts, names, device=not removal.runs(facts, names, dead=dead))
    proofs = {proof.node: proof for proof in facts.proofs}
    for name in expected.absent(facts):
        if name not in names and not lowered_votes:
            yield NODE_WOULD_MISS_CHANGE.finding(
                name, f"{name} is offline and would not rejoin the cluster automatically after the nodelist changes"
            )
        elif not removal.out(facts, names=(name,)).met and (dead or name not in names):
            if name in proofs:
                yield from proofs[name].findings
            else:
                message = f"{name} is offline and has not been checked for signs of life"
                yield AWAY_NODE_NOT_LOOKED_FOR.finding(name, message)
    status = expected.view(facts)
    if lowered_votes and not dead and status is not None and status.quorate and not cluster_health.disarmed(facts).met:
        for name in cluster_health.armed_nodes(removal.among(facts, staying)):
            message = f"{name} would temporarily lose quorum while its HA watchdog is armed"
            yield WATCHDOG_WOULD_FIRE.finding(name, message)
