"""``cluster.create``, ``cluster.join``, ``remove`` and ``reset``: from a command line to the procedure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from pvefleet.app.change import Informed
from pvefleet.app.expected_votes import stated_off
from pvefleet.app.looking import begin
from pvefleet.cluster.membership import membership
from pvefleet.cluster.standing_checks import cluster_conf, silent, without_newcomers
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.inventory import NodeEntry
from pvefleet.core.node import LOCALLY
from pvefleet.core.node_name import hint_at
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.fleet.fleet import Fleet
from pvefleet.joining.candidates import candidates, with_own_address
from pvefleet.joining.create import Create
from pvefleet.joining.join import Join, Transport
from pvefleet.joining.preflight_command import ask_pairs, require_cluster
from pvefleet.joining.remove_node import RemoveNode
from pvefleet.joining.reset_node import ResetNode


def create(fleet: Fleet, name: str, *, addresses: Sequence[str], votes: str) -> Informed:
    """Return the procedure that begins a cluster on the one target."""
    (target,) = fleet.targets
    if name != fleet.cluster:
        raise UsageError(
            f"hosts.toml lists {target.name} under {fleet.cluster}, not under {name}",
            hint=f"a node is listed where it is to be: move it to [clusters.{name}.nodes]",
        )
    chosen = candidates((target,), addresses, votes=_votes(votes, least=1))
    seen = begin(fleet, Create.reads)()
    (founder,) = with_own_address(seen.facts, chosen)
    return Informed(Create(founder), seen)


def join(
    fleet: Fleet,
    *,
    to: str,
    addresses: Sequence[str],
    votes: str,
    transport: str,
    fingerprint: str,
    redo_qdevice: bool,
) -> Informed:
    """Return the procedure that lets the targets join their cluster."""
    if transport not in tuple(Transport):
        raise UsageError(f"--transport takes {' or '.join(Transport)}, not {transport!r}")
    if fingerprint and transport != Transport.API:
        raise UsageError("--fingerprint is about the certificate of the API", hint="--transport api --fingerprint …")
    require_cluster(fleet, to)
    seen = begin(fleet, Join.reads)()
    if cluster_conf(seen.facts) is None:
        raise _no_cluster(fleet, seen.facts)
    # Those that are to join another time are no part of it.
    facts = without_newcomers(seen.facts, but=[entry.name for entry in fleet.targets])
    chosen = with_own_address(facts, candidates(fleet.targets, addresses, votes=_votes(votes, least=0)))
    procedure = Join(
        chosen,
        through="" if to == fleet.cluster else to,
        transport=Transport(transport),
        fingerprint=fingerprint,
        login=_roots_key(fleet.targets[0]) if fleet.stands_on else _own_key(fleet.targets[0], facts),
        redo_qdevice=redo_qdevice,
        pairs=ask_pairs(fleet, facts, chosen),
    )
    return Informed(procedure, replace(seen, facts=facts))


def _no_cluster(fleet: Fleet, facts: ClusterFacts) -> Refused:
    """Return what to say where no member was found: only where all nodes answer there is none."""
    unread = ", ".join(silent(facts))
    if unread:
        return Refused(
            f"nothing was changed: no member of {fleet.cluster} was found, and {unread} could not be read",
            hint="fab cluster.nodes says why",
        )
    return Refused(
        f"nothing was changed: there is no cluster {fleet.cluster} yet",
        hint=f"begin it on one node: fab -H {fleet.targets[0].name} cluster.create {fleet.cluster}",
    )


def _votes(text: str, *, least: int) -> int:
    if not text.isdecimal() or not least <= int(text) <= 255:
        raise UsageError(f"--votes takes a number from {least} on, not {text!r}")
    return int(text)


def _roots_key(entry: NodeEntry) -> str:
    """Return the public key that the node we stand on logs in with; empty where it cannot be told."""
    try:
        return Path(f"{entry.identity or '/root/.ssh/id_rsa'}.pub").read_text(encoding="utf-8").strip()
    except (OSError, UnicodeDecodeError):
        return ""


def _own_key(entry: NodeEntry, facts: ClusterFacts) -> str:
    """Return the public key that we log in with on a node; empty where it cannot be told."""
    from pvefleet.fleet.ssh.identity import agent_keys, public_half

    if entry.identity is not None:
        return public_half(entry.identity)
    # The agent offers all that it has: the first one that the node accepts has let us in.
    seen = next((node.preflight.keys.value for node in facts.seen if node.name == entry.name and node.preflight), None)
    return next((key for key in agent_keys() if seen is not None and key in seen.accepted), "")


def reset(fleet: Fleet) -> ResetNode:
    """Return the procedure that separates the target from its cluster without locking the operator out."""
    (target,) = fleet.targets
    if fleet.target_nodes()[0].via == LOCALLY:
        return ResetNode(target.name, login_keys=())
    if fleet.stands_on:
        lines = [_roots_key(target)]
    else:
        from pvefleet.fleet.ssh.identity import default_public_keys, public_half

        lines = [public_half(target.identity)] if target.identity else list(default_public_keys())
    keys = {words[1] for words in map(str.split, lines) if words[1:]}
    return ResetNode(target.name, login_keys=tuple(sorted(keys)) or None)


def remove(fleet: Fleet, *, dead: bool, off: Sequence[str], drain: bool = False) -> RemoveNode:
    """Return the procedure that takes the targets out of their cluster.

    *off* has ``NODE=HOW IT IS KNOWN`` for each node that an operator states to be off.
    """
    names = tuple(entry.name for entry in fleet.targets)
    if fleet.stands_on in names:
        hint = f"from another node: fab cluster.remove {fleet.stands_on}"
        raise UsageError(f"this runs on {fleet.stands_on}, which would be switched off half way", hint=hint)
    if off and not dead:
        raise UsageError("--off is about nodes that are down", hint="add --dead")
    if len(names) > 1 and not dead:
        raise UsageError(
            f"cluster.remove takes one node that lives at a time, not {len(names)}",
            hint="nodes that are down go together: --dead",
        )
    if drain and dead:
        raise UsageError("nothing can be moved off a node that is down", hint=f"fab guest.failover {names[0]}")
    _refuse_unknown(fleet)
    provable = all(entry.bmc is not None for entry in fleet.targets)
    return RemoveNode(names, dead, provable, stated_off(fleet, off), drain=drain)


def _refuse_unknown(fleet: Fleet) -> None:
    """Refuse a node that hosts.toml does not list, unless it has left the cluster and its directory is still there."""
    unlisted = [entry.name for entry in fleet.targets if not entry.endpoint.host]
    if not unlisted:
        return
    facts = fleet.facts()
    members = {peer.name for peer in membership(facts).peers}
    copies = [node.folders.value for node in facts.seen if node.folders and node.folders.value]
    folders = {name for copy in copies for name in copy}
    for name in unlisted:
        if name in members:
            raise UsageError(f"{name} is in the cluster, and not in hosts.toml", hint="add it there first")
        if name not in folders:
            hint = hint_at(name, (entry.name for entry in fleet.entries if entry.endpoint.host))
            more = "nothing is left of one in the cluster" if copies else "nobody says whether the cluster has one"
            raise UsageError(f"there is no node {name!r} in hosts.toml, and {more}", hint=hint)
