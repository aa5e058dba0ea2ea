"""``cluster.refresh-node``: bring back a node that was offline during a change of corosync.conf.

On such a node, corosync exits with "config version is different than my config version". It needs only the newer file
and a start; pmxcfs then reconnects by itself.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

from parsers.corosync_conf import serialise
from pvefleet.core.advice import Fix
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.changes import NO_CONF_SOURCE, NODE_UP_TO_DATE, NODE_WAS_REMOVED, NODE_WITHOUT_AUTHKEY
from pvefleet.core.findings.config import CONF_COPIES_DIFFER
from pvefleet.core.stored_names import stored_as
from pvefleet.engine import expected_findings
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.steps import ActionStep
from pvefleet.facts.quorum.corosync import ConfFile
from pvefleet.features.corosync import change_checks
from pvefleet.features.corosync.write_conf import digest
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.quorum.config_consistency import running_config_version
from pvefleet.model.quorum.timers import cluster_timers
from pvefleet.model.quorum.totem import Timers
from pvefleet.model.replicas.unreplicated import rejoin_refusals
from pvefleet.model.unread_sources import fix_for_timeout
from pvefleet.model.verdict import MET, Verdict, evaluate, unmet

_POLL_TIMEOUT = 5.0
_STABLE_SECONDS = 3.0
_NO_SOURCE = "no reference corosync.conf is available: the other nodes are not quorate, or their configurations differ"

_WRITE_CONF = """\
set -eu
umask 022
file=/etc/corosync/corosync.conf
cat >"$file.pvefleet"
if ! corosync -t -c "$file.pvefleet"; then
  rm -f "$file.pvefleet"
  exit 1
fi
sync "$file.pvefleet"
mv -T "$file.pvefleet" "$file"
sync /etc/corosync
"""


def reference_conf(cluster: Cluster, *, node: str) -> ConfFile | None:
    """Return the corosync.conf that all other quorate nodes have in both files and are running; None if they differ."""
    by_digest: dict[str, ConfFile] = {}
    for peer in cluster.responding_nodes:
        record, local = peer.conf_cluster_file.or_none, peer.conf_running_file.or_none
        if peer.name == node or not peer.is_known_quorate:
            continue
        if record is None or local is None or record.digest != local.digest:
            return None
        if running_config_version(peer) != record.conf.config_version:
            return None
        by_digest[record.digest] = record
    return next(iter(by_digest.values())) if len(by_digest) == 1 else None


def reference_conf_unchanged(cluster: Cluster, *, node: str, digest: str) -> Verdict:
    """Check that the rest of the cluster is quorate and still runs the configuration with this SHA-256 *digest*."""
    reference = reference_conf(cluster, node=node)
    if reference is None:
        return unmet(_NO_SOURCE)
    return (
        MET if reference.digest == digest else unmet("the cluster's corosync.conf has changed since the plan was made")
    )


def has_local_conf(cluster: Cluster, *, node: str, digest: str) -> Verdict:
    """Check that /etc/corosync/corosync.conf on *node* has this SHA-256 *digest*."""
    copy = cluster.node(node).conf_running_file.value
    if copy.digest != digest:
        return unmet(f"corosync.conf on {node} (version {copy.conf.config_version}) differs from the cluster's")
    return MET


def has_rejoined(cluster: Cluster, *, node: str, digest: str) -> Verdict:
    """Check that every quorate node sees *node* as a member, and that *node* has and runs this configuration."""
    node_facts = cluster.node(node)
    if not (file := evaluate(partial(has_local_conf, node=node, digest=digest), cluster)).met:
        return file
    if not node_facts.quorum.is_read or not node_facts.cmap.is_read:
        return unmet(f"corosync is not running on {node}")
    if running_config_version(node_facts) != node_facts.conf_running_file.value.conf.config_version:
        return unmet(f"corosync on {node} is running a different config version than its corosync.conf")
    if not node_facts.quorum.value.quorate:
        return unmet(f"{node} is not quorate")
    nodeid = node_facts.quorum.value.nodeid
    for peer in cluster.responding_nodes:
        view = peer.quorum.or_none
        if view is not None and view.quorate and nodeid not in {member.nodeid for member in view.members}:
            return unmet(f"{node} is not in the corosync membership of {peer.name}")
    return MET


def _edited_peer_fix(cluster: Cluster, node: str) -> Fix:
    """Return the fix for a quorate peer whose local file alone prevents a reference; empty if there is none."""
    for peer in cluster.responding_nodes:
        record, local = peer.conf_cluster_file.or_none, peer.conf_running_file.or_none
        is_edited = peer.name != node and record and local and record.digest != local.digest
        if is_edited and reference_conf(cluster, node=peer.name):
            return CONF_COPIES_DIFFER.finding(peer.name, "").advice
    return ()


@dataclass(frozen=True, slots=True)
class RefreshPremise:
    """The facts on which the plan of a refresh depends.

    Attributes:
        text: the corosync.conf of the other nodes.
        already_healthy: whether the node is already a healthy member with that configuration.
    """

    text: str
    version: int
    timers: Timers
    already_healthy: bool = field(default=False, metadata=stored_as("well"))


@dataclass(frozen=True, slots=True)
class RefreshNode(Procedure[RefreshPremise]):
    """Copy the cluster's corosync.conf to a node and start corosync on it."""

    name = "cluster.refresh-node"
    traits = Traits(keeps_backup=True, members_only=True, next_task="cluster.status", edits_cluster_files=False)

    node: str

    @property
    def summary(self) -> str:
        return f"bring {self.node} back into the cluster"

    @property
    def nothing_to_do_reason(self) -> str:
        return f"{self.node} is already a member and has the cluster's corosync.conf"

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the blockers of the refresh. The most important one is that the node was removed from the cluster."""
        yield from change_checks.leftover_findings(cluster)
        node = self.node
        reference, node_facts = reference_conf(cluster, node=node), cluster.find_node(node)
        if reference is None:
            yield NO_CONF_SOURCE.finding(node, _NO_SOURCE, fix=_edited_peer_fix(cluster, node))
            return
        if node_facts is None or not any(entry.name == node_facts.pve_name for entry in reference.conf.nodes):
            yield NODE_WAS_REMOVED.finding(node, f"the cluster's corosync.conf does not list {node}")
            return
        yield from rejoin_refusals(cluster, node)
        keys = cluster.authkeys
        peer_keys = {name: key for name, key in keys.items() if name != node}
        if keys.get(node) not in peer_keys.values():
            evidence = [f"{name} {key[:12]}…" for name, key in keys.items()]
            problem = "differs from the other nodes" if node in keys else "could not be read"
            message = f"the corosync authkey of {node} {problem}"
            fix = fix_for_timeout([node_facts] if peer_keys else cluster.nodes, "health.authkey")
            member = next(iter(peer_keys), "MEMBER")
            yield NODE_WITHOUT_AUTHKEY.finding(node, message, evidence, fix=fix, member=member)
        if has_rejoined(cluster, node=node, digest=reference.digest).met:
            message = (
                f"{node} is already a member with the current corosync.conf (version {reference.conf.config_version})"
            )
            yield NODE_UP_TO_DATE.finding(node, message)

    def premise(self, cluster: Cluster) -> RefreshPremise:
        """Return the configuration of the other nodes."""
        reference, timers = reference_conf(cluster, node=self.node), cluster_timers(cluster)
        if reference is None or timers is None:
            raise Refused("could not read a consistent corosync.conf and the running timers from the other nodes")
        text = serialise(reference.conf)
        if digest(text) != reference.digest:
            raise Refused("cannot copy the cluster's corosync.conf: the file cannot be reproduced byte for byte")
        healthy = has_rejoined(cluster, node=self.node, digest=reference.digest).met
        healthy = healthy and cluster_health.is_pmxcfs_writable(cluster, node=self.node).met
        return RefreshPremise(text, reference.conf.config_version, timers, healthy)

    def lanes(self, premise: RefreshPremise) -> Iterator[Lane]:
        """Yield one lane that writes the file and starts corosync, unless the node is already healthy."""
        if premise.already_healthy:
            return
        wanted, node = digest(premise.text), self.node
        cluster_unchanged = partial(reference_conf_unchanged, node=node, digest=wanted)
        has_conf = partial(has_local_conf, node=node, digest=wanted)
        put = Command(
            node,
            ("/bin/sh", "-c", _WRITE_CONF, "pvefleet-refresh"),
            20.0,
            premise.text.encode(),
            f"validate with corosync -t, then write /etc/corosync/corosync.conf (version {premise.version})",
            public_stdin=True,
        )
        yield Lane(
            (
                ActionStep(
                    id=f"file/{node}",
                    title=f"write the cluster's corosync.conf (version {premise.version}) on {node}",
                    gate=(cluster_unchanged,),
                    act=(put,),
                    done=(has_conf,),
                    timeout=_POLL_TIMEOUT,
                ),
                ActionStep(
                    id=f"start/{node}",
                    title=f"start corosync on {node}",
                    gate=(
                        cluster_unchanged,
                        has_conf,
                        partial(cluster_health.is_config_valid, node=node),
                        partial(cluster_health.has_cluster_authkey, node=node),
                        partial(cluster_health.has_space_for_corosync, node=node),
                    ),
                    continues_after_failure=True,  # reset-failed fails if the unit is not loaded.
                    act=(
                        Command(node, ("systemctl", "reset-failed", "corosync"), 10.0),
                        Command(node, ("systemctl", "restart", "corosync"), premise.timers.restart),
                    ),
                    gives_quorum=ReleasedStarts((node,)),
                    done=(partial(has_rejoined, node=node, digest=wanted),),
                    settled=(partial(cluster_health.is_pmxcfs_writable, node=node),),
                    steady=cluster_health.ring_ids,
                    timeout=premise.timers.restart + premise.timers.rejoin,
                    expects=expected_findings.corosync_restart(node),
                    stable_for=_STABLE_SECONDS,
                ),
            )
        )
