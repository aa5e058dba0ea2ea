"""A node that is to be in a cluster: is it on its own, empty, well named, and has it the addresses it needs?"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from parsers.storage_cfg import Storage
from pvefleet.cluster.addresses import own_address, own_addresses, parsed
from pvefleet.cluster.preflight import Candidate, Standing
from pvefleet.cluster.standing_checks import standing
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.core.versions import oldest
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.implied_storage import IMPLIED
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.preflight import PreflightFacts
from pvefleet.findings.health import CLOCK_NOT_KEPT
from pvefleet.findings.preflight import (
    BRIDGE_MISSING,
    CLOCKS_DIFFER,
    CLUSTER_LEFTOVERS,
    GUESTS_OF_NAMESAKE,
    JOINING_NAME_RESOLVES_WRONG,
    JOINING_NODE_HAS_GUESTS,
    LINK_ADDRESS_DOES_NOT_FIT,
    LITTLE_ROOM_FOR_PMXCFS,
    NODE_SAYS_TOO_LITTLE,
    OTHER_COROSYNC_VERSION,
    OTHER_MAJOR_RELEASE,
    OTHER_PVE_VERSION,
    OWN_CONFIGURATION_REPLACED,
    STORAGE_MISSING,
    TASKS_RUNNING,
)

Links = Mapping[int, Mapping[str, str]]
"""Link number to node to address."""

FREE_BYTES = 256 * 2**20
"""The database of the cluster file system may have 128 MiB, and a join keeps a copy of the old one."""


def findings(facts: ClusterFacts, candidate: Candidate, *, may_have_guests: bool = False) -> Iterator[Finding]:
    """Yield what speaks against *candidate* by itself, whatever cluster it is for.

    It *may_have_guests* where it begins the cluster, or was in it: then it keeps them.
    """
    node = next(one for one in facts.nodes if one.name == candidate.name)
    if node.error is not None or node.preflight is None:
        yield NODE_SAYS_TOO_LITTLE.finding(
            node.name, f"{node.name} could not be read", [node.error.message] if node.error else []
        )
        return
    unseen = [f"{seen.source}: {seen.problem.message}" for seen in _needed(node, node.preflight) if seen.problem]
    if unseen:
        message = f"some information that the pre-checks need could not be read from {node.name}"
        yield NODE_SAYS_TOO_LITTLE.finding(node.name, message, unseen)
    yield from _on_its_own(facts, node, node.preflight)
    if not may_have_guests:
        yield from _empty(node)
    yield from _name(node, node.preflight)
    yield from _addresses(candidate, node, node.preflight)
    if node.preflight.synchronised.value is False:
        yield CLOCK_NOT_KEPT.finding(node.name, f"the clock of {node.name} is not synchronized by NTP")
    free = node.preflight.free.value
    if free is not None and free < FREE_BYTES:
        message = f"{node.name} has only {free // 2**20} MiB of free disk space for the pmxcfs database"
        yield LITTLE_ROOM_FOR_PMXCFS.finding(node.name, message)
    # A node that is still at its join is told of as such.
    tasks = [task.upid for task in node.preflight.tasks.value or () if task.upid.type != "clusterjoin"]
    if tasks:
        evidence = [f"{one.type} {one.id}".strip() for one in tasks]
        yield TASKS_RUNNING.finding(node.name, f"Proxmox VE tasks are running on {node.name}", evidence)


def beside(facts: ClusterFacts, joiner: Candidate, inside: Sequence[NodeFacts], links: Links) -> Iterator[Finding]:
    """Yield what speaks against *joiner* beside the nodes *inside*: its links, what differs, what it would lose."""
    node = next(one for one in facts.nodes if one.name == joiner.name)
    yield from _links(node, joiner, links)
    yield from _earlier_guests(node, inside)
    known = [one for one in inside if one.preflight is not None]
    if node.preflight is None or not known:
        return
    yield from _versions(node, known)
    yield from _corosync(node, node.preflight, known)
    yield from _clock(facts, node, known)
    yield from _replaced(node, node.preflight, known)
    yield from _storages(node, node.preflight, known)
    yield from _bridges(node, node.preflight, known)


def _needed(node: NodeFacts, brought: PreflightFacts) -> tuple[Seen[Any], ...]:
    """Return all without which a node cannot be judged; that it has no authkey is an answer."""
    mine = (node.machine, node.version, node.pmxcfs, node.guests_owned)
    keys = () if brought.authkey.kind is ProblemKind.ABSENT else (brought.authkey,)
    return (*mine, brought.names, brought.interfaces, brought.files, brought.keys, brought.storages, *keys)


def _on_its_own(facts: ClusterFacts, node: NodeFacts, brought: PreflightFacts) -> Iterator[Finding]:
    how = standing(facts, node.name)
    left = []
    if how is Standing.REMOVED:
        left.append(f"corosync.conf of cluster {facts.cluster}, whose nodelist does not include {node.name}")
    if how in (Standing.ALONE, Standing.HALF_JOINED, Standing.REMOVED):
        left += ["/etc/corosync/authkey"] if brought.authkey.value else []
        left += ["corosync is running"] if node.quorum.value else []
    if left:
        yield CLUSTER_LEFTOVERS.finding(node.name, f"{node.name} has leftover cluster configuration", left)


def _empty(node: NodeFacts) -> Iterator[Finding]:
    guests = node.guests_owned.value.guests if node.guests_owned.value else ()
    if guests:
        evidence = [f"{guest.vmid} ({guest.type}), /etc/pve/nodes/{guest.node}" for guest in guests]
        message = f"{node.name} has {count(len(guests), 'guest configuration')}, which a join would delete"
        yield JOINING_NODE_HAS_GUESTS.finding(node.name, message, evidence)


def _name(node: NodeFacts, brought: PreflightFacts) -> Iterator[Finding]:
    if brought.names.value is None or brought.interfaces.value is None:
        return
    own = brought.names.value[0]
    loopback = any(address.is_loopback for text in own.addresses if (address := parsed(text)))
    if loopback or own_address(node, own.name) is None:
        evidence = [f"{own.name} resolves to {', '.join(own.addresses) or 'no address'}"]
        yield JOINING_NAME_RESOLVES_WRONG.finding(
            node.name, f"hostname {own.name} does not resolve to a non-loopback address of {node.name}", evidence
        )


def _addresses(candidate: Candidate, node: NodeFacts, brought: PreflightFacts) -> Iterator[Finding]:
    if not candidate.links:
        message = f"no corosync link address is known for {candidate.name}"
        yield LINK_ADDRESS_DOES_NOT_FIT.finding(candidate.name, message, node=candidate.name)
    if brought.interfaces.value is None:
        return
    for link, text in candidate.links:
        if own_address(node, text) is None:
            has = ", ".join(str(one) for one in own_addresses(node) if not one.is_link_local)
            message = f"address {text} for link {link} is not configured on any interface of {candidate.name}"
            yield LINK_ADDRESS_DOES_NOT_FIT.finding(
                f"{candidate.name}/link{link}", message, [f"configured addresses: {has or 'none'}"], node=candidate.name
            )


def _links(node: NodeFacts, joiner: Candidate, links: Links) -> Iterator[Finding]:
    given = dict(joiner.links)

    def wrong(link: int, message: str) -> Finding:
        return LINK_ADDRESS_DOES_NOT_FIT.finding(f"{joiner.name}/link{link}", message, node=joiner.name)

    for link in sorted(links.keys() - given.keys()):
        yield wrong(link, f"the cluster uses corosync link {link}, but {joiner.name} has no address for that link")
    for link in sorted(given.keys() - links.keys()):
        yield wrong(link, f"{joiner.name} has an address for corosync link {link}, which the cluster does not use")
    used = {parsed(address): (name, link) for link, ends in links.items() for name, address in ends.items()}
    for link, text in joiner.links:
        address = parsed(text)
        owner, theirs = used.get(address, ("", 0)) if address else ("", 0)
        if owner not in ("", node.name, node.pve_name):
            yield wrong(link, f"address {text} is already used by {owner} on corosync link {theirs}")


def _earlier_guests(node: NodeFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    """A node of that name may have been in the cluster before; what is below its directory becomes the newcomer's."""
    for one in inside:
        owned = one.guests_owned.value.guests if one.guests_owned.value else ()
        mine = [f"{guest.vmid} ({guest.type})" for guest in owned if guest.node == node.pve_name]
        if mine:
            message = f"the cluster still has guest configurations of a former node named {node.pve_name}"
            yield GUESTS_OF_NAMESAKE.finding(node.name, message, [", ".join(mine)], member=one.name, name=node.pve_name)
            return


def _versions(node: NodeFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    by_name = {one.name: one.version.value.version for one in inside if one.version.value}
    own, theirs = node.version.value.version if node.version.value else None, set(by_name.values())
    if own is None or not theirs or theirs == {own}:
        return
    evidence = [f"the cluster members run {', '.join(sorted(theirs))}"]
    same = own.partition(".")[0] in {version.partition(".")[0] for version in theirs}
    kind = OTHER_PVE_VERSION if same else OTHER_MAJOR_RELEASE
    older = oldest({node.name: own, **by_name})
    message = f"{node.name} runs Proxmox VE {own}, which differs from the cluster members"
    yield kind.finding(node.name, message, evidence, node=older)


def _corosync(node: NodeFacts, brought: PreflightFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    versions = {one.name: one.preflight.corosync_version.value for one in inside if one.preflight}
    by_name, own = {name: one for name, one in versions.items() if one}, brought.corosync_version.value
    if own is not None and set(by_name.values()) - {own}:
        evidence = [f"the cluster members run {', '.join(sorted(set(by_name.values())))}"]
        older = oldest({node.name: own, **by_name})
        message = f"{node.name} runs corosync {own}, which differs from the cluster members"
        yield OTHER_COROSYNC_VERSION.finding(node.name, message, evidence, node=older)


def _clock(facts: ClusterFacts, node: NodeFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    """Both clocks were compared with ours, each over a round trip of its own: both doubts count."""
    own = node.machine.value
    far = [
        f"offset from {one.name}: {own.clock_offset - their.clock_offset:+.1f} s"
        for one in inside
        if own
        and (their := one.machine.value)
        and abs(own.clock_offset - their.clock_offset) - own.clock_doubt - their.clock_doubt > facts.clock_limit
    ]
    if far:
        yield CLOCKS_DIFFER.finding(node.name, f"the clock of {node.name} differs from the cluster members", far)


def _replaced(node: NodeFacts, brought: PreflightFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    lost = [f"/etc/pve/{name}" for name in brought.files.value.configured] if brought.files.value else []
    theirs = {storage.id: storage for storage in _theirs(inside)}
    for one in brought.storages.value or ():
        if one == IMPLIED:
            continue
        if one.id not in theirs:
            lost.append(f"storage {one.id} ({one.type})")
        elif how := _instead(one, theirs[one.id], node.pve_name):
            lost.append(f"storage {one.id} ({one.type}): {how}")
    if lost:
        yield OWN_CONFIGURATION_REPLACED.finding(
            node.name, f"the join replaces the local configuration of {node.name} with the cluster's", lost
        )


def _instead(own: Storage, theirs: Storage, node: str) -> str:
    """Say what a node gets instead of a storage of its own where the cluster has one of that name; empty: the same."""
    if own.type != theirs.type:
        return f"the cluster defines this storage with type {theirs.type}"
    if theirs.nodes and node not in theirs.nodes:
        return f"the cluster restricts this storage to {', '.join(theirs.nodes)}"
    mine, other = _defined(own), _defined(theirs)
    differ = sorted(key for key in mine.keys() | other.keys() if mine.get(key) != other.get(key))
    return f"the cluster's definition differs in {', '.join(differ)}" if differ else ""


def _defined(storage: Storage) -> dict[str, object]:
    """Return what a storage is, in whatever order it is written; which nodes have it is no part of that."""
    read = {"content": frozenset(storage.content), "disable": storage.disabled, "shared": bool(storage.shared)}
    return {key: value for key, value in storage.options if key != "nodes"} | read


def _storages(node: NodeFacts, brought: PreflightFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    """A local storage of the cluster has to be on every node, unless it names its nodes."""
    if brought.storages.value is None:
        return
    own = {one.id: one for one in brought.storages.value}
    places = {_place(one) for one in own.values()}
    for storage in _theirs(inside):
        place = _place(storage)
        wanted = not storage.disabled and (not storage.nodes or node.pve_name in storage.nodes)
        if place and wanted and place not in places:
            evidence = [f"the cluster defines {' '.join(place)}"]
            if storage.id in own:
                defined = " ".join(_place(own[storage.id]) or (own[storage.id].type,))
                evidence.append(f"{node.name} defines {defined}")
            message = f"cluster storage {storage.id} is not configured on {node.name}"
            having = ",".join(storage.nodes or [one.pve_name for one in inside])
            yield STORAGE_MISSING.finding(
                f"{node.name}/{storage.id}", message, evidence, member=inside[0].name, storage=storage.id, nodes=having
            )


def _bridges(node: NodeFacts, brought: PreflightFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    if brought.interfaces.value is None:
        return
    seen = [_bridge_names(one.preflight) for one in inside if one.preflight and one.preflight.interfaces.value]
    missing = sorted(set.intersection(*seen) - _bridge_names(brought)) if seen else []
    if missing:
        message = f"{node.name} is missing a bridge that all cluster members have: {', '.join(missing)}"
        yield BRIDGE_MISSING.finding(node.name, message)


def _bridge_names(brought: PreflightFacts) -> set[str]:
    return {one.name for one in brought.interfaces.value or () if one.kind == "bridge"}


def _theirs(inside: Sequence[NodeFacts]) -> tuple[Storage, ...]:
    copies = (one.preflight.storages.value for one in inside if one.preflight)
    return next((copy for copy in copies if copy is not None), ())


_PLACES = {"dir": "path", "zfspool": "pool", "lvm": "vgname", "lvmthin": "thinpool", "btrfs": "path"}
"""Types of storages that are on a node's own disks, and the option that says where."""


def _place(storage: Storage) -> tuple[str, str] | None:
    key = _PLACES.get(storage.type)
    where = storage.get(key) if key and not storage.shared else None
    return (storage.type, f"{storage.get('vgname')}/{where}" if storage.type == "lvmthin" else where) if where else None
