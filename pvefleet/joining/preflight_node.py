"""Pre-checks of a single candidate: standalone, without guests, with a valid hostname and the required addresses."""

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
"""Link addresses, by link number and then by node."""

FREE_BYTES = 256 * 2**20
"""Required free disk space. The pmxcfs database can reach 128 MiB, and a join keeps a backup of the old one."""


def findings(facts: ClusterFacts, candidate: Candidate, *, may_have_guests: bool = False) -> Iterator[Finding]:
    """Yield the findings for *candidate* that do not depend on the cluster that it joins.

    Set *may_have_guests* for a founder or a returning member, both of which keep their guests.
    """
    node = next(other for other in facts.nodes if other.name == candidate.name)
    if node.error is not None or node.preflight is None:
        yield NODE_SAYS_TOO_LITTLE.finding(
            node.name, f"{node.name} could not be read", [node.error.message] if node.error else []
        )
        return
    unread = [
        f"{reading.source}: {reading.problem.message}" for reading in _needed(node, node.preflight) if reading.problem
    ]
    if unread:
        message = f"some information that the pre-checks need could not be read from {node.name}"
        yield NODE_SAYS_TOO_LITTLE.finding(node.name, message, unread)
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
    # A join that is still running has its own finding.
    tasks = [task.upid for task in node.preflight.tasks.value or () if task.upid.type != "clusterjoin"]
    if tasks:
        evidence = [f"{upid.type} {upid.id}".strip() for upid in tasks]
        yield TASKS_RUNNING.finding(node.name, f"Proxmox VE tasks are running on {node.name}", evidence)


def beside(facts: ClusterFacts, joiner: Candidate, inside: Sequence[NodeFacts], links: Links) -> Iterator[Finding]:
    """Compare *joiner* with the members *inside*: yield link problems, differences, and settings that it would lose."""
    node = next(other for other in facts.nodes if other.name == joiner.name)
    yield from _links(node, joiner, links)
    yield from _earlier_guests(node, inside)
    readable_members = [member for member in inside if member.preflight is not None]
    if node.preflight is None or not readable_members:
        return
    yield from _versions(node, readable_members)
    yield from _corosync(node, node.preflight, readable_members)
    yield from _clock(facts, node, readable_members)
    yield from _replaced(node, node.preflight, readable_members)
    yield from _storages(node, node.preflight, readable_members)
    yield from _bridges(node, node.preflight, readable_members)


def _needed(node: NodeFacts, brought: PreflightFacts) -> tuple[Seen[Any], ...]:
    """Return the facts that the pre-checks require. A missing authkey is a valid result, not a read failure."""
    basics = (node.machine, node.version, node.pmxcfs, node.guests_owned)
    keys = () if brought.authkey.kind is ProblemKind.ABSENT else (brought.authkey,)
    return (*basics, brought.names, brought.interfaces, brought.files, brought.keys, brought.storages, *keys)


def _on_its_own(facts: ClusterFacts, node: NodeFacts, brought: PreflightFacts) -> Iterator[Finding]:
    state = standing(facts, node.name)
    leftovers = []
    if state is Standing.REMOVED:
        leftovers.append(f"corosync.conf of cluster {facts.cluster}, whose nodelist does not include {node.name}")
    if state in (Standing.ALONE, Standing.HALF_JOINED, Standing.REMOVED):
        leftovers += ["/etc/corosync/authkey"] if brought.authkey.value else []
        leftovers += ["corosync is running"] if node.quorum.value else []
    if leftovers:
        yield CLUSTER_LEFTOVERS.finding(node.name, f"{node.name} has leftover cluster configuration", leftovers)


def _empty(node: NodeFacts) -> Iterator[Finding]:
    guests = node.guests_owned.value.guests if node.guests_owned.value else ()
    if guests:
        evidence = [f"{guest.vmid} ({guest.type}), /etc/pve/nodes/{guest.node}" for guest in guests]
        message = f"{node.name} has {count(len(guests), 'guest configuration')}, which a join would delete"
        yield JOINING_NODE_HAS_GUESTS.finding(node.name, message, evidence)


def _name(node: NodeFacts, brought: PreflightFacts) -> Iterator[Finding]:
    if brought.names.value is None or brought.interfaces.value is None:
        return
    hostname = brought.names.value[0]
    loopback = any(address.is_loopback for text in hostname.addresses if (address := parsed(text)))
    if loopback or own_address(node, hostname.name) is None:
        evidence = [f"{hostname.name} resolves to {', '.join(hostname.addresses) or 'no address'}"]
        yield JOINING_NAME_RESOLVES_WRONG.finding(
            node.name, f"hostname {hostname.name} does not resolve to a non-loopback address of {node.name}", evidence
        )


def _addresses(candidate: Candidate, node: NodeFacts, brought: PreflightFacts) -> Iterator[Finding]:
    if not candidate.links:
        message = f"no corosync link address is known for {candidate.name}"
        yield LINK_ADDRESS_DOES_NOT_FIT.finding(candidate.name, message, node=candidate.name)
    if brought.interfaces.value is None:
        return
    for link, text in candidate.links:
        if own_address(node, text) is None:
            configured = ", ".join(str(address) for address in own_addresses(node) if not address.is_link_local)
            message = f"address {text} for link {link} is not configured on any interface of {candidate.name}"
            yield LINK_ADDRESS_DOES_NOT_FIT.finding(
                f"{candidate.name}/link{link}",
                message,
                [f"configured addresses: {configured or 'none'}"],
                node=candidate.name,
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
        owner, owner_link = used.get(address, ("", 0)) if address else ("", 0)
        if owner not in ("", node.name, node.pve_name):
            yield wrong(link, f"address {text} is already used by {owner} on corosync link {owner_link}")


def _earlier_guests(node: NodeFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    """Yield a finding if a former node of the same name left guests, which the newcomer would inherit."""
    for member in inside:
        owned = member.guests_owned.value.guests if member.guests_owned.value else ()
        former_guests = [f"{guest.vmid} ({guest.type})" for guest in owned if guest.node == node.pve_name]
        if former_guests:
            message = f"the cluster still has guest configurations of a former node named {node.pve_name}"
            yield GUESTS_OF_NAMESAKE.finding(
                node.name, message, [", ".join(former_guests)], member=member.name, name=node.pve_name
            )
            return


def _versions(node: NodeFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    by_name = {member.name: member.version.value.version for member in inside if member.version.value}
    own_version, member_versions = node.version.value.version if node.version.value else None, set(by_name.values())
    if own_version is None or not member_versions or member_versions == {own_version}:
        return
    evidence = [f"the cluster members run {', '.join(sorted(member_versions))}"]
    same_major = own_version.partition(".")[0] in {version.partition(".")[0] for version in member_versions}
    kind = OTHER_PVE_VERSION if same_major else OTHER_MAJOR_RELEASE
    older = oldest({node.name: own_version, **by_name})
    message = f"{node.name} runs Proxmox VE {own_version}, which differs from the cluster members"
    yield kind.finding(node.name, message, evidence, node=older)


def _corosync(node: NodeFacts, brought: PreflightFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    versions = {member.name: member.preflight.corosync_version.value for member in inside if member.preflight}
    by_name, own_version = (
        {name: version for name, version in versions.items() if version},
        brought.corosync_version.value,
    )
    if own_version is not None and set(by_name.values()) - {own_version}:
        evidence = [f"the cluster members run {', '.join(sorted(set(by_name.values())))}"]
        older = oldest({node.name: own_version, **by_name})
        message = f"{node.name} runs corosync {own_version}, which differs from the cluster members"
        yield OTHER_COROSYNC_VERSION.finding(node.name, message, evidence, node=older)


def _clock(facts: ClusterFacts, node: NodeFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    """Yield a finding if clocks differ. Each offset was measured in its own round trip, so the uncertainties add up."""
    own_clock = node.machine.value
    offsets = [
        f"offset from {member.name}: {own_clock.clock_offset - member_clock.clock_offset:+.1f} s"
        for member in inside
        if own_clock
        and (member_clock := member.machine.value)
        and abs(own_clock.clock_offset - member_clock.clock_offset) - own_clock.clock_doubt - member_clock.clock_doubt
        > facts.clock_limit
    ]
    if offsets:
        yield CLOCKS_DIFFER.finding(node.name, f"the clock of {node.name} differs from the cluster members", offsets)


def _replaced(node: NodeFacts, brought: PreflightFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    lost = [f"/etc/pve/{name}" for name in brought.files.value.configured] if brought.files.value else []
    cluster_storages = {storage.id: storage for storage in _theirs(inside)}
    for own_storage in brought.storages.value or ():
        if own_storage == IMPLIED:
            continue
        if own_storage.id not in cluster_storages:
            lost.append(f"storage {own_storage.id} ({own_storage.type})")
        elif difference := _instead(own_storage, cluster_storages[own_storage.id], node.pve_name):
            lost.append(f"storage {own_storage.id} ({own_storage.type}): {difference}")
    if lost:
        yield OWN_CONFIGURATION_REPLACED.finding(
            node.name, f"the join replaces the local configuration of {node.name} with the cluster's", lost
        )


def _instead(own: Storage, theirs: Storage, node: str) -> str:
    """Describe how the cluster's storage differs from the node's storage of the same name; empty if it does not."""
    if own.type != theirs.type:
        return f"the cluster defines this storage with type {theirs.type}"
    if theirs.nodes and node not in theirs.nodes:
        return f"the cluster restricts this storage to {', '.join(theirs.nodes)}"
    own_options, cluster_options = _defined(own), _defined(theirs)
    differ = sorted(
        key for key in own_options.keys() | cluster_options.keys() if own_options.get(key) != cluster_options.get(key)
    )
    return f"the cluster's definition differs in {', '.join(differ)}" if differ else ""


def _defined(storage: Storage) -> dict[str, object]:
    """Return a storage's options in a form that does not depend on their order, without its node restriction."""
    normalized = {"content": frozenset(storage.content), "disable": storage.disabled, "shared": bool(storage.shared)}
    return {key: value for key, value in storage.options if key != "nodes"} | normalized


def _storages(node: NodeFacts, brought: PreflightFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    """Yield the cluster's local storages that *node* lacks, except disabled ones and those restricted to others."""
    if brought.storages.value is None:
        return
    own_storages = {own_storage.id: own_storage for own_storage in brought.storages.value}
    places = {_place(own_storage) for own_storage in own_storages.values()}
    for storage in _theirs(inside):
        place = _place(storage)
        wanted = not storage.disabled and (not storage.nodes or node.pve_name in storage.nodes)
        if place and wanted and place not in places:
            evidence = [f"the cluster defines {' '.join(place)}"]
            if storage.id in own_storages:
                defined = " ".join(_place(own_storages[storage.id]) or (own_storages[storage.id].type,))
                evidence.append(f"{node.name} defines {defined}")
            message = f"cluster storage {storage.id} is not configured on {node.name}"
            node_list = ",".join(storage.nodes or [member.pve_name for member in inside])
            yield STORAGE_MISSING.finding(
                f"{node.name}/{storage.id}",
                message,
                evidence,
                member=inside[0].name,
                storage=storage.id,
                nodes=node_list,
            )


def _bridges(node: NodeFacts, brought: PreflightFacts, inside: Sequence[NodeFacts]) -> Iterator[Finding]:
    if brought.interfaces.value is None:
        return
    member_bridges = [
        _bridge_names(member.preflight) for member in inside if member.preflight and member.preflight.interfaces.value
    ]
    missing = sorted(set.intersection(*member_bridges) - _bridge_names(brought)) if member_bridges else []
    if missing:
        message = f"{node.name} is missing a bridge that all cluster members have: {', '.join(missing)}"
        yield BRIDGE_MISSING.finding(node.name, message)


def _bridge_names(brought: PreflightFacts) -> set[str]:
    return {interface.name for interface in brought.interfaces.value or () if interface.kind == "bridge"}


def _theirs(inside: Sequence[NodeFacts]) -> tuple[Storage, ...]:
    copies = (member.preflight.storages.value for member in inside if member.preflight)
    return next((copy for copy in copies if copy is not None), ())


_PLACES = {"dir": "path", "zfspool": "pool", "lvm": "vgname", "lvmthin": "thinpool", "btrfs": "path"}
"""Storage types that use a node's local disks, each with the option that gives its location."""


def _place(storage: Storage) -> tuple[str, str] | None:
    key = _PLACES.get(storage.type)
    location = storage.get(key) if key and not storage.shared else None
    return (
        (storage.type, f"{storage.get('vgname')}/{location}" if storage.type == "lvmthin" else location)
        if location
        else None
    )
