"""Findings about guests: disputed owners, differing configurations, stale locks and missing configurations."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from typing import Any

from pvefleet.core.advice import Fix, manual_step, native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guests import (
    GUEST_CONF_INVALID,
    GUEST_CONFS_DIFFER,
    GUEST_CONFS_UNREAD,
    GUEST_RUNS_OUTSIDE_CLUSTER,
    GUEST_WITHOUT_CONF,
    GUESTS_CHANGED_DURING_POLL,
    GUESTS_OF_FORMER_NODE,
    GUESTS_OUTSIDE_CLUSTER,
    GUESTS_SKIPPED_BY_UNKNOWN_TERM,
    GUESTS_SKIPPED_OUTSIDE_CLUSTER,
    OWNER_DISPUTED,
    RUNS_ON_SEVERAL_NODES,
    RUNS_WITHOUT_CONF,
)
from pvefleet.core.findings.joining import NODE_REINSTALLED, NODE_SEPARATED
from pvefleet.core.formatting import count, listed, selector_for
from pvefleet.core.grouping import grouped
from pvefleet.core.node_runtime.allow_list.lines import without_digits
from pvefleet.facts.demand import if_polled
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.observation import ProblemKind, Seen, polled
from pvefleet.features.guests.locks.findings import lock_findings
from pvefleet.features.guests.selector import Selection
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import CONFIG_DIRECTORIES, Guest, GuestInventory, GuestState
from pvefleet.model.membership import Membership
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.health import node_findings, unread_source_findings
from pvefleet.model.nodes.outside_hosts import STANDING_DESCRIPTIONS
from pvefleet.model.nodes.separated import separated_nodes
from pvefleet.model.nodes.standing import Standing
from pvefleet.model.nodes.unreachable import unreachable_node_findings

_MAX_LISTED = 40
"""The maximum number of guests in the evidence of one finding."""
_EXCERPT = 200
_ADOPT_GUESTS: Fix = (
    manual_step(
        "move each guest's configuration file from /etc/pve/nodes/{subject} to the same place in /etc/pve/nodes/{own}",
        condition="If {node} was called {subject} before",
    ),
    manual_step("do not move them, because it may be running the guests", condition="If {subject} is another host"),
    native_step("List the files on {node}", "find /etc/pve/nodes/{subject} -name '*.conf'", node="{node}"),
)


def reading_findings(cluster: Cluster, members: Membership) -> Iterator[Finding]:
    """Yield findings for what could not be read: nodes, pmxcfs, and the sources of guest data."""
    yield from unreachable_node_findings(cluster, members)
    yield from (finding for finding in node_findings(cluster) if finding.code.startswith("PMX"))
    for node in cluster.responding_nodes:
        yield from unread_source_findings(node, _observations(node))


def has_unparsable_output(cluster: Cluster) -> bool:
    """Return whether the output of any source of guest data could not be parsed."""
    return any(
        seen.kind is ProblemKind.NOT_UNDERSTOOD for node in cluster.responding_nodes for seen in _observations(node)
    )


def guest_findings(
    facts: Cluster, members: Membership, inventory: GuestInventory, chosen: Sequence[Guest]
) -> Iterator[Finding]:
    """Yield the problems of the guests in *chosen* and of the cluster's guests as a whole."""
    cluster = facts.cluster or "cluster"
    vmids = {guest.vmid for guest in chosen}
    views = {dispute.vmid: dispute.views for dispute in inventory.owner_disputes}
    known = {guest.vmid: guest.node for guest in inventory.guests}
    for vmid, names in inventory.running_twice:
        if vmid in vmids:
            yield running_twice_finding(facts, vmid, names, known.get(vmid, ""), views.get(vmid, ()))
    outside = {machine.name: STANDING_DESCRIPTIONS[machine.standing] for machine in inventory.outside_hosts}
    for vmid, name in inventory.running_unowned:
        if vmid in vmids and name in outside:
            message = f"guest {vmid} belongs to {known[vmid]} but is running on {name}, which {outside[name]}"
            evidence = [f"{name} is running the guest, and {known[vmid]} can start a second instance"]
            stop = _stop_command(facts, vmid, name)
            yield GUEST_RUNS_OUTSIDE_CLUSTER.finding(str(vmid), message, evidence, node=name, stop=stop)
        elif vmid in vmids or vmid not in known:
            where = f"is on {known[vmid]}" if vmid in known else "does not exist on any node"
            message = f"guest {vmid} is running on {name}, but its configuration {where}"
            stop = _stop_command(facts, vmid, name)
            fix = () if vmid in known else _keep_only_instance(stop)
            yield RUNS_WITHOUT_CONF.finding(str(vmid), message, views.get(vmid, ()), fix=fix, node=name, stop=stop)
    for dispute in inventory.owner_disputes:
        if dispute.across_partitions and dispute.vmid in vmids:
            message = f"the nodes disagree on which node owns guest {dispute.vmid}"
            yield OWNER_DISPUTED.finding(str(dispute.vmid), message, dispute.views)
    for guest in chosen:
        yield from _unparsable_config_findings(guest)
        yield from lock_findings(facts, guest)
        if guest.config_missing:
            message = f"guest {guest.vmid} on {guest.node} has no configuration file"
            yield GUEST_WITHOUT_CONF.finding(str(guest.vmid), message)
    if GUEST_CONFIGS.name not in facts.not_recorded:
        yield from _unread(chosen)
    yield from _former_node_findings(facts, members, chosen)
    yield from _differing(cluster, inventory, vmids)


def running_twice_finding(
    cluster: Cluster, vmid: int, names: Sequence[str], owner: str, evidence: Sequence[str] = ()
) -> Finding:
    """Return the finding for a guest that runs on the nodes *names*. The instance on its *owner* is the one to keep."""
    message = f"guest {vmid} is running on {' and '.join(names)} at the same time"
    kept, other = sorted(names, key=lambda name: name != owner)[:2]
    stop = _stop_command(cluster, vmid, other)
    return RUNS_ON_SEVERAL_NODES.finding(str(vmid), message, evidence, owner=kept, node=other, stop=stop)


def _keep_only_instance(stop: Sequence[str]) -> Fix:
    """Return the fix for a guest whose configuration is lost. Once stopped, such a guest cannot be started again."""
    settings = "grep -E '^lxc.(arch|cgroup|net|rootfs|uts)' /var/lib/lxc/{subject}/config"
    show = settings if stop[0] == "lxc-stop" else "pgrep -af 'kvm -id {subject} '"
    return (
        manual_step("Keep the guest running until you have created its configuration again"),
        native_step("Show its disks and settings on {node}", show, node="{node}"),
        native_step("stop it on {node}", "{stop}", node="{node}", condition="If the guest was destroyed on purpose"),
    )


def _stop_command(cluster: Cluster, vmid: int, name: str) -> tuple[str, ...]:
    """Return a command that stops a guest even if the node lacks its configuration, unlike ``qm`` and ``pct``."""
    processes = cluster.node(name).guest_processes.or_none
    if processes and vmid in processes.containers:
        return "lxc-stop", "-n", str(vmid)
    return "systemctl", "stop", f"{vmid}.scope"


def outside_guest_findings(outside: Sequence[Guest], *, for_listing: bool = False) -> Iterator[Finding]:
    """Yield a finding for each node outside the cluster with matching guests.

    With *for_listing*, they are still shown.
    """
    for (name, standing), guests in grouped(((guest.node, guest.outside), guest) for guest in outside).items():
        how = STANDING_DESCRIPTIONS[standing] if standing else ""
        if for_listing:
            message = f"{name} {how}; it has {count(len(guests), 'guest')} that the cluster does not manage"
        else:
            message = f"guests skipped because {name} {how}: {listed([guest.vmid for guest in guests], _MAX_LISTED)}"
        yield GUESTS_OUTSIDE_CLUSTER.finding(name, message, [_named(guest) for guest in guests[:_MAX_LISTED]])


def _named(guest: Guest) -> str:
    state = "" if guest.state is GuestState.UNKNOWN else f", {guest.state.value}"
    return f"{guest.vmid} {guest.known_name or '(no name)'}{state}"


def outside_owner_findings(chosen: Sequence[Guest]) -> Iterator[Finding]:
    """Yield findings for the cluster's guests that cannot be changed because their node is outside the cluster."""
    for (name, standing), vmids in grouped(((guest.node, guest.outside), guest.vmid) for guest in chosen).items():
        how = STANDING_DESCRIPTIONS[standing] if standing else ""
        yield GUESTS_SKIPPED_OUTSIDE_CLUSTER.finding(
            name, f"guests skipped because {name} {how}: {listed(vmids, _MAX_LISTED)}"
        )


def uncertain_match_findings(cluster: Cluster, selection: Selection) -> Iterator[Finding]:
    """Yield a finding for the guests that were skipped because it is unknown whether the selector matches them."""
    by_term = grouped((term, vmid) for vmid, term in selection.uncertain)
    if by_term:
        guests = count(len({vmid for vmid, _ in selection.uncertain}), "guest")
        yield GUESTS_SKIPPED_BY_UNKNOWN_TERM.finding(
            cluster.name or "cluster",
            f"{guests} skipped because the properties that the selector uses could not be read",
            [f"{term}: unknown for {listed(sorted(vmids), _MAX_LISTED)}" for term, vmids in by_term.items()],
        )


def _unparsable_config_findings(guest: Guest) -> Iterator[Finding]:
    odd = guest.conf.odd if guest.conf else ()
    name = f"{CONFIG_DIRECTORIES[guest.type]}/{guest.vmid}.conf"
    path, file = f"{name} on {guest.node}", f"/etc/pve/{name}"
    if guest.problem:
        message = f"the configuration of guest {guest.vmid} could not be parsed"
        evidence = [f"{path}, {guest.problem}"]
        yield GUEST_CONF_INVALID.finding(str(guest.vmid), message, evidence, node=guest.node, file=file)
    if odd:
        message = f"Proxmox VE ignores {count(len(odd), 'invalid line')} in the configuration of guest {guest.vmid}"
        lines = [f"{path}, line {invalid.line}: {_excerpt(invalid.text)!r}" for invalid in odd[:_MAX_LISTED]]
        yield GUEST_CONF_INVALID.finding(str(guest.vmid), message, lines, node=guest.node, file=file)


def _excerpt(line: str) -> str:
    return without_digits(line).strip()[:_EXCERPT]


def _unread(chosen: Sequence[Guest]) -> Iterator[Finding]:
    unread = (guest for guest in chosen if not guest.config_from and not guest.config_missing)
    for node, vmids in grouped((guest.node, guest.vmid) for guest in unread).items():
        message = f"the configuration of {count(len(vmids), 'guest')} on {node} could not be read"
        yield GUEST_CONFS_UNREAD.finding(node, message, [listed(vmids, _MAX_LISTED)])


def _former_node_findings(cluster: Cluster, members: Membership, chosen: Sequence[Guest]) -> Iterator[Finding]:
    if not members.peers:
        yield from _former_hostname_findings(cluster, chosen)
        return
    known = {peer.name for peer in members.peers}
    by_node: dict[tuple[str, str], list[int]] = defaultdict(list)
    for guest in chosen:
        if guest.node not in known or guest.outside:
            how = STANDING_DESCRIPTIONS[guest.outside] if guest.outside else "is not in the cluster"
            by_node[guest.node, how].append(guest.vmid)
    for (node, how), vmids in by_node.items():
        message = f"{node} {how}, but still owns {count(len(vmids), 'guest')}"
        # A reinstalled node gets its guests back when it joins again.
        fix = NODE_REINSTALLED.fix if how == STANDING_DESCRIPTIONS[Standing.HALF_JOINED] else ()
        if node in separated_nodes(cluster):
            fix = NODE_SEPARATED.fix
        guests = selector_for(vmids)
        yield GUESTS_OF_FORMER_NODE.finding(node, message, [listed(vmids, _MAX_LISTED)], fix=fix, guests=guests)


def _former_hostname_findings(cluster: Cluster, chosen: Sequence[Guest]) -> Iterator[Finding]:
    """Yield a finding for each directory with guests that a standalone host keeps from a rename or a cluster."""
    if not cluster.is_standalone:
        return
    host = cluster.nodes[0]
    own = host.members.value.nodename if host.members.or_none else host.pve_name
    by_directory = grouped((guest.node, guest.vmid) for guest in chosen if guest.node not in (host.name, own))
    for name, vmids in by_directory.items():
        message = f"{host.name} cannot start {count(len(vmids), 'guest')} in the directory of another host, {name}"
        yield GUESTS_OF_FORMER_NODE.finding(
            name, message, [listed(vmids, _MAX_LISTED)], fix=_ADOPT_GUESTS, node=host.name, own=own
        )


def _differing(cluster: str, inventory: GuestInventory, numbers: Collection[int]) -> Iterator[Finding]:
    configs = [dispute for dispute in inventory.config_disputes if dispute.vmid in numbers]
    owners = [dispute for dispute in inventory.owner_disputes if dispute.vmid in numbers]
    partitioned = [dispute for dispute in configs if dispute.across_partitions]
    changed = [dispute for dispute in configs if not dispute.across_partitions]
    moved = [dispute for dispute in owners if not dispute.across_partitions]
    if partitioned:
        guests = count(len(partitioned), "guest")
        message = f"the configuration of {guests} differs between the cluster's partitions"
        yield GUEST_CONFS_DIFFER.finding(cluster, message, [line for dispute in partitioned for line in dispute.views])
    if moved or changed:
        lines = [f"{dispute.vmid}: {'; '.join(dispute.views)}" for dispute in moved]
        lines += [line for dispute in changed for line in dispute.views]
        guests = count(len({dispute.vmid for dispute in moved + changed}), "guest")
        yield GUESTS_CHANGED_DURING_POLL.finding(cluster, f"{guests} changed while the nodes were being read", lines)


@if_polled()
def _observations(node: ClusterNode) -> list[Seen[Any]]:
    return polled(node.local_guests, node.config_files, node.guest_pools, node.ha_resources, node.running_tasks)
