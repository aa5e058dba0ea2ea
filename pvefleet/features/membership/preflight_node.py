"""Pre-checks of a single candidate: standalone, without guests, with a valid hostname and the required addresses."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from parsers.storage_cfg import Storage
from pvefleet.core.finding import Finding
from pvefleet.core.findings.health import NTP_NOT_SYNCHRONIZED
from pvefleet.core.findings.joining import DO_NOT_DESTROY
from pvefleet.core.findings.preflight import (
    BRIDGE_MISSING,
    CLOCKS_DIFFER,
    CLUSTER_LEFTOVERS,
    COROSYNC_VERSION_MISMATCH,
    JOINING_NAME_RESOLVES_WRONG,
    JOINING_NODE_HAS_GUESTS,
    LINK_ADDRESS_INVALID,
    LOCAL_CONFIG_REPLACED,
    LOW_SPACE_FOR_PMXCFS,
    MAJOR_VERSION_MISMATCH,
    NODE_FACTS_UNREAD,
    PVE_VERSION_MISMATCH,
    STORAGE_MISSING,
    TASKS_RUNNING,
)
from pvefleet.core.formatting import count
from pvefleet.core.storage.types import local_location
from pvefleet.core.versions import node_with_oldest_version
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.storage.implied import IMPLIED
from pvefleet.features.membership.former_guests import former_guest_findings, overwritten_data_findings
from pvefleet.features.membership.preflight_records import Candidate
from pvefleet.features.membership.separated_guests import rejoin_steps
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import in_no_cluster
from pvefleet.model.network.addresses import find_own_address, own_addresses, parse_address
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.separated import has_kept_cluster_files
from pvefleet.model.nodes.standing import Standing

Links = Mapping[int, Mapping[str, str]]
"""Link addresses, by link number and then by node."""

MIN_FREE_BYTES = 256 * 2**20
"""Required free disk space. The pmxcfs database can reach 128 MiB, and a join keeps a backup of the old one."""


def candidate_findings(cluster: Cluster, candidate: Candidate, *, may_have_guests: bool = False) -> Iterator[Finding]:
    """Yield the findings for *candidate* that do not depend on the cluster that it joins.

    Set *may_have_guests* for a founder or a returning member, both of which keep their guests.
    """
    node = cluster.node(candidate.name)
    if not node.ssh_keys.was_polled:
        yield NODE_FACTS_UNREAD.finding(
            node.name, f"{node.name} could not be read", [node.error.message] if node.error else []
        )
        return
    unread = [f"{reading.source}: {reading.problem.message}" for reading in _required_facts(node) if reading.problem]
    if unread:
        message = f"some information that the pre-checks need could not be read from {node.name}"
        yield NODE_FACTS_UNREAD.finding(node.name, message, unread)
    yield from _leftover_findings(cluster, node)
    if not may_have_guests:
        yield from own_guest_findings(cluster, node)
    yield from _hostname_findings(node)
    yield from _address_findings(candidate, node)
    if node.is_synchronized.or_none is False:
        yield NTP_NOT_SYNCHRONIZED.finding(node.name, f"the clock of {node.name} is not synchronized by NTP")
    free = node.free_database_bytes.or_none
    if free is not None and free < MIN_FREE_BYTES:
        message = f"{node.name} has only {free // 2**20} MiB of free disk space for the pmxcfs database"
        yield LOW_SPACE_FOR_PMXCFS.finding(node.name, message)
    # A join that is still running has its own finding.
    tasks = [task.upid for task in node.tasks_blocking_a_join.or_else(())]
    if tasks:
        evidence = [f"{upid.type} {upid.id}".strip() for upid in tasks]
        yield TASKS_RUNNING.finding(node.name, f"Proxmox VE tasks are running on {node.name}", evidence)


def compatibility_findings(
    cluster: Cluster, joiner: Candidate, members: Sequence[ClusterNode], links: Links
) -> Iterator[Finding]:
    """Compare *joiner* with *members*: yield link problems, differences, and settings that it would lose."""
    node = cluster.node(joiner.name)
    yield from _link_findings(node, joiner, links)
    yield from former_guest_findings(cluster, node, members)
    yield from overwritten_data_findings(cluster, node)
    readable_members = [member for member in members if member.ssh_keys.was_polled]
    if not node.ssh_keys.was_polled or not readable_members:
        return
    yield from _pve_version_findings(node, readable_members)
    yield from _corosync_version_findings(node, readable_members)
    yield from _clock_findings(cluster, node, readable_members)
    yield from _replaced_config_findings(node, readable_members)
    yield from _storage_findings(node, readable_members)
    yield from _bridge_findings(node, readable_members)


def _required_facts(node: ClusterNode) -> tuple[Seen[Any], ...]:
    """Return the facts that the pre-checks require. A missing authkey is a valid result, not a read failure."""
    basics = (node.machine, node.version, node.pmxcfs, node.known_guests)
    keys = () if node.authkey.kind is ProblemKind.ABSENT else (node.authkey,)
    for_join = (node.name_lookups, node.link_interfaces, node.cluster_files, node.ssh_keys, node.own_storages)
    return (*basics, *for_join, *keys)


def _leftover_findings(cluster: Cluster, node: ClusterNode) -> Iterator[Finding]:
    state = cluster.standing_of(node.name)
    leftovers = []
    if state is Standing.REMOVED:
        leftovers.append(f"corosync.conf of cluster {cluster.name}, whose nodelist does not include {node.name}")
    if state in (Standing.ALONE, Standing.HALF_JOINED, Standing.REMOVED):
        leftovers += ["/etc/corosync/authkey"] if node.authkey.or_none else []
        leftovers += ["corosync is running"] if node.quorum.or_none else []
    if leftovers:
        yield CLUSTER_LEFTOVERS.finding(node.name, f"{node.name} has leftover cluster configuration", leftovers)


def own_guest_findings(cluster: Cluster, node: ClusterNode) -> Iterator[Finding]:
    """Yield a finding if the joining *node* has guest configurations, including copies from a former cluster."""
    guests = node.known_guests.or_else(())
    if guests:
        evidence = [f"{guest.vmid} ({guest.type}), /etc/pve/nodes/{guest.node}" for guest in guests]
        message = f"{node.name} has {count(len(guests), 'guest configuration')}, which a join would delete"
        has_copies = has_kept_cluster_files(cluster, node) or any(guest.node != node.pve_name for guest in guests)
        fix = tuple(rejoin_steps(cluster, node)) if has_copies and in_no_cluster(node) else ()
        if cluster.standing_of(node.name) is Standing.REMOVED:
            fix = (DO_NOT_DESTROY, *CLUSTER_LEFTOVERS.fix)
        yield JOINING_NODE_HAS_GUESTS.finding(node.name, message, evidence, fix=fix)


def _hostname_findings(node: ClusterNode) -> Iterator[Finding]:
    if not node.name_lookups.is_read or not node.link_interfaces.is_read:
        return
    hostname = node.name_lookups.value[0]
    loopback = any(address.is_loopback for text in hostname.addresses if (address := parse_address(text)))
    if loopback or find_own_address(node, hostname.name) is None:
        evidence = [f"{hostname.name} resolves to {', '.join(hostname.addresses) or 'no address'}"]
        yield JOINING_NAME_RESOLVES_WRONG.finding(
            node.name, f"hostname {hostname.name} does not resolve to a non-loopback address of {node.name}", evidence
        )


def _address_findings(candidate: Candidate, node: ClusterNode) -> Iterator[Finding]:
    if not candidate.links:
        message = f"no corosync link address is known for {candidate.name}"
        yield LINK_ADDRESS_INVALID.finding(candidate.name, message, node=candidate.name)
    if not node.link_interfaces.is_read:
        return
    for link, text in candidate.links:
        if find_own_address(node, text) is None:
            configured = ", ".join(str(address) for address in own_addresses(node) if not address.is_link_local)
            message = f"address {text} for link {link} is not configured on any interface of {candidate.name}"
            yield LINK_ADDRESS_INVALID.finding(
                f"{candidate.name}/link{link}",
                message,
                [f"configured addresses: {configured or 'none'}"],
                node=candidate.name,
            )


def _link_findings(node: ClusterNode, joiner: Candidate, links: Links) -> Iterator[Finding]:
    given = dict(joiner.links)

    def wrong(link: int, message: str) -> Finding:
        return LINK_ADDRESS_INVALID.finding(f"{joiner.name}/link{link}", message, node=joiner.name)

    for link in sorted(links.keys() - given.keys()):
        yield wrong(link, f"the cluster uses corosync link {link}, but {joiner.name} has no address for that link")
    for link in sorted(given.keys() - links.keys()):
        yield wrong(link, f"{joiner.name} has an address for corosync link {link}, which the cluster does not use")
    used = {parse_address(address): (name, link) for link, ends in links.items() for name, address in ends.items()}
    for link, text in joiner.links:
        address = parse_address(text)
        owner, owner_link = used.get(address, ("", 0)) if address else ("", 0)
        if owner not in ("", node.name, node.pve_name):
            yield wrong(link, f"address {text} is already used by {owner} on corosync link {owner_link}")


def _pve_version_findings(node: ClusterNode, members: Sequence[ClusterNode]) -> Iterator[Finding]:
    by_name = {member.name: member.version.value.version for member in members if member.version.or_none}
    own_version, member_versions = node.version.value.version if node.version.or_none else None, set(by_name.values())
    if own_version is None or not member_versions or member_versions == {own_version}:
        return
    evidence = [f"the cluster members run {', '.join(sorted(member_versions))}"]
    same_major = own_version.partition(".")[0] in {version.partition(".")[0] for version in member_versions}
    kind = PVE_VERSION_MISMATCH if same_major else MAJOR_VERSION_MISMATCH
    older = node_with_oldest_version({node.name: own_version, **by_name})
    message = f"{node.name} runs Proxmox VE {own_version}, which differs from the cluster members"
    yield kind.finding(node.name, message, evidence, node=older)


def _corosync_version_findings(node: ClusterNode, members: Sequence[ClusterNode]) -> Iterator[Finding]:
    by_name = {member.name: version for member in members if (version := member.corosync_version.or_none)}
    own_version = node.corosync_version.or_none
    if own_version is not None and set(by_name.values()) - {own_version}:
        evidence = [f"the cluster members run {', '.join(sorted(set(by_name.values())))}"]
        older = node_with_oldest_version({node.name: own_version, **by_name})
        message = f"{node.name} runs corosync {own_version}, which differs from the cluster members"
        yield COROSYNC_VERSION_MISMATCH.finding(node.name, message, evidence, node=older)


def _clock_findings(cluster: Cluster, node: ClusterNode, members: Sequence[ClusterNode]) -> Iterator[Finding]:
    """Yield a finding if clocks differ. Each offset was measured in its own round trip, so the uncertainties add up."""
    own_clock = node.machine.or_none
    offsets = [
        f"offset from {member.name}: {own_clock.clock_offset - member_clock.clock_offset:+.1f} s"
        for member in members
        if own_clock
        and (member_clock := member.machine.or_none)
        and abs(own_clock.clock_offset - member_clock.clock_offset)
        - own_clock.clock_uncertainty
        - member_clock.clock_uncertainty
        > cluster.clock_limit
    ]
    if offsets:
        yield CLOCKS_DIFFER.finding(node.name, f"the clock of {node.name} differs from the cluster members", offsets)


def _replaced_config_findings(node: ClusterNode, members: Sequence[ClusterNode]) -> Iterator[Finding]:
    lost = [f"/etc/pve/{name}" for name in node.cluster_files.value.configured] if node.cluster_files.or_none else []
    cluster_storages = {storage.id: storage for storage in _cluster_storages(members)}
    for own_storage in node.own_storages.or_else(()):
        if own_storage == IMPLIED:
            continue
        if own_storage.id not in cluster_storages:
            lost.append(f"storage {own_storage.id} ({own_storage.type})")
        elif difference := _storage_difference(own_storage, cluster_storages[own_storage.id], node.pve_name):
            lost.append(f"storage {own_storage.id} ({own_storage.type}): {difference}")
    if lost:
        yield LOCAL_CONFIG_REPLACED.finding(
            node.name, f"the join replaces the local configuration of {node.name} with the cluster's", lost
        )


def _storage_difference(own: Storage, cluster_storage: Storage, node: str) -> str:
    """Describe how the cluster's storage differs from the node's storage of the same name; empty if it does not."""
    if own.type != cluster_storage.type:
        return f"the cluster defines this storage with type {cluster_storage.type}"
    if cluster_storage.nodes and node not in cluster_storage.nodes:
        return f"the cluster restricts this storage to {', '.join(cluster_storage.nodes)}"
    own_options, cluster_options = _storage_definition(own), _storage_definition(cluster_storage)
    differ = sorted(
        key for key in own_options.keys() | cluster_options.keys() if own_options.get(key) != cluster_options.get(key)
    )
    return f"the cluster's definition differs in {', '.join(differ)}" if differ else ""


def _storage_definition(storage: Storage) -> dict[str, object]:
    """Return a storage's options in a form that does not depend on their order, without its node restriction."""
    normalized = {"content": frozenset(storage.content), "disable": storage.disabled, "shared": bool(storage.shared)}
    return {key: value for key, value in storage.options if key != "nodes"} | normalized


def _storage_findings(node: ClusterNode, members: Sequence[ClusterNode]) -> Iterator[Finding]:
    """Yield the cluster's local storages that *node* lacks, except disabled ones and those restricted to others."""
    if not node.own_storages.is_read:
        return
    own_storages = {own_storage.id: own_storage for own_storage in node.own_storages.value}
    places = {_storage_location(own_storage) for own_storage in own_storages.values()}
    for storage in _cluster_storages(members):
        place = _storage_location(storage)
        wanted = not storage.disabled and (not storage.nodes or node.pve_name in storage.nodes)
        if place and wanted and place not in places:
            evidence = [f"the cluster defines {' '.join(place)}"]
            if storage.id in own_storages:
                defined = " ".join(_storage_location(own_storages[storage.id]) or (own_storages[storage.id].type,))
                evidence.append(f"{node.name} defines {defined}")
            message = f"cluster storage {storage.id} is not configured on {node.name}"
            node_list = ",".join(storage.nodes or [member.pve_name for member in members])
            yield STORAGE_MISSING.finding(
                f"{node.name}/{storage.id}",
                message,
                evidence,
                member=members[0].name,
                storage=storage.id,
                nodes=node_list,
            )


def _bridge_findings(node: ClusterNode, members: Sequence[ClusterNode]) -> Iterator[Finding]:
    if not node.link_interfaces.is_read:
        return
    member_bridges = [_bridge_names(member) for member in members if member.link_interfaces.or_none]
    missing = sorted(set.intersection(*member_bridges) - _bridge_names(node)) if member_bridges else []
    if missing:
        message = f"{node.name} is missing a bridge that all cluster members have: {', '.join(missing)}"
        yield BRIDGE_MISSING.finding(node.name, message)


def _bridge_names(node: ClusterNode) -> set[str]:
    return {interface.name for interface in node.link_interfaces.value if interface.kind == "bridge"}


def _cluster_storages(members: Sequence[ClusterNode]) -> tuple[Storage, ...]:
    return Seen.first_read("storage.cfg", (member.own_storages for member in members)).or_else(())


def _storage_location(storage: Storage) -> tuple[str, str] | None:
    location = local_location(storage)
    return (storage.type, location) if location else None
