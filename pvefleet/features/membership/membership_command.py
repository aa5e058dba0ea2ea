"""Build the procedures of ``cluster.create``, ``cluster.join``, ``cluster.remove`` and ``cluster.reset``."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from pvefleet.cli.change import ProcedureWithFacts
from pvefleet.cli.evidence.command import parse_off_statements
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.polling import start_poll
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.inventory import NodeEntry
from pvefleet.core.node import VIA_LOCAL
from pvefleet.core.node_name import unknown_node_hint
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.first_polls import first_poll
from pvefleet.features.membership.candidates import founder_first, select_candidates, with_default_link
from pvefleet.features.membership.create import CreateCluster
from pvefleet.features.membership.join import JoinCluster, Transport
from pvefleet.features.membership.preflight_command import require_cluster, run_connectivity_test
from pvefleet.features.membership.remove import RemoveNode
from pvefleet.features.membership.reset import ResetNode
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.standing import cluster_conf, nodes_of_unknown_standing, without_unjoined_nodes


def create(fleet: Fleet, name: str, *, addresses: Sequence[str], votes: str) -> ProcedureWithFacts:
    """Return the procedure that creates a cluster on the single target node."""
    (target,) = fleet.targets
    if name != fleet.cluster:
        raise UsageError(
            f"hosts.toml lists {target.name} under cluster {fleet.cluster}, not under {name}",
            hint=f"list the node under the cluster that you want to create: move it to [clusters.{name}.nodes]",
        )
    chosen = select_candidates((target,), addresses, votes=_parse_votes(votes, minimum=1))
    polled = start_poll(fleet, first_poll(CreateCluster.name))()
    (founder,) = with_default_link(polled.facts, chosen)
    return ProcedureWithFacts(CreateCluster(founder), polled)


def join(
    fleet: Fleet,
    *,
    to: str,
    addresses: Sequence[str],
    votes: str,
    transport: str,
    fingerprint: str,
    redo_qdevice: bool,
) -> ProcedureWithFacts:
    """Return the procedure that joins the target nodes to their cluster."""
    if transport not in tuple(Transport):
        raise UsageError(f"invalid --transport {transport!r}: expected {' or '.join(Transport)}")
    if fingerprint and transport != Transport.API:
        raise UsageError("--fingerprint applies only to a join through the API", hint="add --transport api")
    require_cluster(fleet, to)
    polled = start_poll(fleet, first_poll(JoinCluster.name))()
    if cluster_conf(polled.facts) is None:
        raise _no_cluster_error(fleet, polled.facts)
    # Ignore nodes in hosts.toml that have not joined yet and are not targets of this run.
    cluster = without_unjoined_nodes(polled.facts, keep=[entry.name for entry in fleet.targets])
    chosen = with_default_link(
        cluster, select_candidates(fleet.targets, addresses, votes=_parse_votes(votes, minimum=0))
    )
    procedure = JoinCluster(
        chosen,
        through="" if to == fleet.cluster else to,
        transport=Transport(transport),
        fingerprint=fingerprint,
        login=_login_key_on_node(fleet.targets[0])
        if fleet.origin_node
        else _login_key_on_workstation(fleet.targets[0], cluster),
        redo_qdevice=redo_qdevice,
        pairs=run_connectivity_test(fleet, cluster, chosen),
    )
    return ProcedureWithFacts(procedure, replace(polled, facts=cluster))


def _no_cluster_error(fleet: Fleet, cluster: Cluster) -> Refused:
    """Return the error for when no member was found. The cluster is known not to exist only if all nodes responded."""
    unread = ", ".join(nodes_of_unknown_standing(cluster))
    if unread:
        return Refused(
            f"no member of cluster {fleet.cluster} was found, and {unread} could not be read; no changes were made",
            hint=pvefleet_step("check why", TaskCall("cluster.nodes")),
        )
    others = [entry for entry in fleet.entries if entry not in fleet.targets]
    founder = founder_first(cluster, [*others, *fleet.targets])[0].name
    return Refused(
        f"cluster {fleet.cluster} does not exist yet; no changes were made",
        hint=pvefleet_step("create the cluster on one node", TaskCall("-H", founder, "cluster.create", fleet.cluster)),
    )


def _parse_votes(text: str, *, minimum: int) -> int:
    if not text.isdecimal() or not minimum <= int(text) <= 255:
        raise UsageError(f"invalid --votes {text!r}: expected a number from {minimum} to 255")
    return int(text)


def _login_key_on_node(entry: NodeEntry) -> str:
    """Return the public key that pvefleet logs in with when it runs on a node; empty if it cannot be read."""
    try:
        return Path(f"{entry.identity or '/root/.ssh/id_rsa'}.pub").read_text(encoding="utf-8").strip()
    except (OSError, UnicodeDecodeError):
        return ""


def _login_key_on_workstation(entry: NodeEntry, cluster: Cluster) -> str:
    """Return the public key that pvefleet logs in with from a workstation; empty if it cannot be determined."""
    from pvefleet.transport.ssh.identity import default_public_keys, public_key_of
    from pvefleet.transport.ssh.user_keys import offered_public_keys

    if entry.identity is not None and entry.openssh is None:
        return public_key_of(entry.identity)
    # The keys are offered in order, so the login used the first key that the node authorizes.
    node_keys = cluster.node(entry.name).ssh_keys.or_none
    offered = offered_public_keys(entry) if entry.openssh else default_public_keys()
    return next((key for key in offered if node_keys and " ".join(key.split()[:2]) in node_keys.accepted), "")


def reset(fleet: Fleet) -> ResetNode:
    """Return the procedure that separates the target from its cluster without locking the operator out."""
    (target,) = fleet.targets
    if fleet.target_nodes()[0].via == VIA_LOCAL:
        return ResetNode(target.name, login_keys=())
    if fleet.origin_node:
        lines = [_login_key_on_node(target)]
    elif target.openssh:
        from pvefleet.transport.ssh.user_keys import offered_public_keys

        lines = list(offered_public_keys(target))
    else:
        from pvefleet.transport.ssh.identity import default_public_keys, public_key_of

        lines = [public_key_of(target.identity)] if target.identity else list(default_public_keys())
    keys = {fields[1] for fields in map(str.split, lines) if fields[1:]}
    return ResetNode(target.name, login_keys=tuple(sorted(keys)) or None)


def remove(fleet: Fleet, *, dead: bool, off: Sequence[str], drain: bool = False) -> RemoveNode:
    """Return the procedure that removes the target nodes from their cluster.

    *off* has a ``NODE=HOW IT IS KNOWN`` entry for each node that the operator states is powered off.
    """
    names = tuple(entry.name for entry in fleet.targets)
    if fleet.origin_node in names:
        raise UsageError(
            f"cannot remove {fleet.origin_node} while running on that node: it is powered off during the removal",
            hint=pvefleet_step("run the removal from another node", TaskCall("cluster.remove", fleet.origin_node)),
        )
    if off and not dead:
        raise UsageError("--off applies only to nodes that are down", hint="add --dead")
    if len(names) > 1 and not dead:
        raise UsageError(
            f"cluster.remove can remove only one running node at a time, but {len(names)} were given",
            hint="to remove several nodes that are down, add --dead",
        )
    if drain and dead:
        hint = pvefleet_step("fail over its guests instead", TaskCall("guest.failover", names[0]))
        raise UsageError(
            "cannot use --drain with --dead: guests cannot be migrated from a node that is down", hint=hint
        )
    _require_known_targets(fleet)
    provable = all(entry.bmc is not None for entry in fleet.targets)
    return RemoveNode(names, dead, provable, parse_off_statements(fleet, off), drain=drain)


def _require_known_targets(fleet: Fleet) -> None:
    """Refuse a target missing from hosts.toml, unless it has left the cluster and is still in /etc/pve/nodes."""
    unlisted = [entry.name for entry in fleet.targets if not entry.endpoint.host]
    if not unlisted:
        return
    cluster = fleet.facts()
    members = {peer.name for peer in cluster.membership.peers}
    listings = [node.folders.value for node in cluster.responding_nodes if node.folders and node.folders.or_none]
    directories = {name for listing in listings for name in listing}
    for name in unlisted:
        if name in members:
            raise UsageError(f"{name} is in the cluster, but not in hosts.toml", hint=f"add {name} to hosts.toml first")
        if name not in directories:
            hint = unknown_node_hint(name, (entry.name for entry in fleet.entries if entry.endpoint.host))
            reason = "has no directory in /etc/pve/nodes" if listings else "/etc/pve/nodes could not be read"
            raise UsageError(f"node {name!r} is not in hosts.toml, and {reason}", hint=hint)
