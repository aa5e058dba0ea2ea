"""What speaks against taking nodes out of the cluster, and the inventory of all that names them."""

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
"""Type of a guest and whether it runs, to the command that moves it."""
_SIDS = {"qemu": "vm", "lxc": "ct"}


def removal_findings(facts: ClusterFacts, names: Sequence[str], *, dead: bool, provable: bool) -> Iterator[Finding]:
    """Yield the findings of a removal, whose options are those of ``RemoveNode``.

    *facts* hold HA, EVIDENCE, GUESTS, MENTIONS, REPLICATION, GUEST_CONFIGS and ZFS.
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
        away = ", ".join(name for name in expected.absent(facts) if name not in names)
        how = f"must be removed after {away} is back online" if away and not runs else "will also be removed"
        yield QDEVICE_GOES_TOO.finding(facts.cluster, f"the QDevice on {device} {how}", server=device)


def _dead(facts: ClusterFacts, node: NodeFacts) -> Iterator[Finding]:
    if standing(facts, node.name) in (Standing.MEMBER, Standing.HALF_JOINED):
        yield NODE_NOT_DEAD.finding(node.name, f"cannot remove {node.name} with --dead: the node is still running")
    guests = removal.guests_of(facts, node.pve_name)
    if guests:
        numbers = ", ".join(str(vmid) for vmid, _ in guests)
        message = f"removing {node.name} would leave {count(len(guests), 'guest')} without a node: {numbers}"
        yield GUESTS_STAY_BEHIND.finding(node.name, message, tuple(_who_moves(facts, guests)))


def _last_data(facts: ClusterFacts, node: NodeFacts, names: Sequence[str]) -> Iterator[Finding]:
    """Yield the guests of others whose data may be on a dead node's disks alone."""
    view = replication_view(facts, membership(facts))
    copied = {job.guest for job in view.jobs if copies_to(view, job) == node.name}
    going = [one for one in last_copy.copies_on(facts, names) if one[0] in copied]
    lost = [f"{one.subject}: {', '.join(one.evidence)}" for one in last_copy.findings(facts, going)]
    if lost:
        yield DEAD_NODE_HAS_LAST_DATA.finding(
            node.name, f"{node.name} may hold the only remaining data of {count(len(lost), 'guest')}", lost
        )


def _alive(facts: ClusterFacts, node: NodeFacts, staying: Sequence[str], *, provable: bool) -> Iterator[Finding]:
    place = standing(facts, node.name)
    if place is Standing.AWAY or (place is Standing.MEMBER and not node.responded):
        how = "offline in corosync" if node.responded else "unreachable"
        yield NODE_DOES_NOT_TAKE_PART.finding(node.name, f"cannot shut down {node.name} for removal: the node is {how}")
        return
    empty = removal.empty(facts, node=node.name, pve_name=node.pve_name)
    if not empty.met:
        moves = tuple(_moves(facts, node, staying))
        yield LEAVING_NODE_HAS_GUESTS.finding(node.name, empty.why, moves, target=staying[0])
    services = node.ceph_services.value if node.ceph_services else None
    if services:
        message = f"{node.name} runs Ceph services: {', '.join(services)}"
        yield CEPH_ON_LEAVING_NODE.finding(node.name, message, name=node.pve_name)
    if place is Standing.MEMBER and not provable:
        message = f"no BMC is configured to confirm that {node.name} is powered off after its shutdown"
        yield OFF_UNPROVABLE.finding(node.name, message)


def _who_moves(facts: ClusterFacts, guests: Sequence[tuple[int, str]]) -> Iterator[str]:
    """Yield which of a dead node's guests HA has, and which are left to the operator."""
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
    """Yield the commands that move a node's guests away: one for each that HA has, one for each kind of the others."""
    target = next(one.pve_name for one in facts.nodes if one.name == staying[0])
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
    """A dead node does not say what it had of Ceph, and Ceph itself is not asked: it may have had some."""
    name = node.pve_name
    if not any(one.ceph_services and one.ceph_services.value for one in facts.responding_nodes if one.name in staying):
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
    """Yield what names the node, and what it means that it once was here."""
    lines = mentions.mentions(facts, node.pve_name, staying)
    jobs = mentions.replication_targets(lines, node.pve_name)
    if jobs and not dead:
        commands = tuple(f"pvesr delete {job}" for job in jobs)
        message = f"{node.name} is the target of {count(len(jobs), 'replication job')}"
        yield REPLICATION_TARGET_LEAVES.finding(node.name, message, commands, job=jobs[0])
    if not dead:
        lines = tuple(line for line in lines if line.file != mentions.JOBS or line.text.startswith("source "))
    other = next(one.pve_name for one in facts.nodes if one.name == staying[0])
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
    """Yield what speaks against it in the nodes that are away, and in votes that are missing meanwhile."""
    fewer = removal.votes_to_expect(facts, names, device=not removal.runs(facts, names, dead=dead))
    proofs = {proof.node: proof for proof in facts.proofs}
    for name in expected.absent(facts):
        if name not in names and not fewer:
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
    if fewer and not dead and status is not None and status.quorate and not cluster_health.disarmed(facts).met:
        for name in cluster_health.armed_nodes(removal.among(facts, staying)):
            message = f"{name} would temporarily lose quorum while its HA watchdog is armed"
            yield WATCHDOG_WOULD_FIRE.finding(name, message)
