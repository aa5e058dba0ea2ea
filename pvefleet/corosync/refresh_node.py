"""``cluster.refresh-node``: a node that slept through a change of corosync.conf gets the cluster's, and comes back.

corosync of such a node ends with "config version is different than my config version": it needs the newer file and a
start, nothing else; pmxcfs finds the others by itself.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import ClassVar

from parsers.corosync_conf import serialise
from pvefleet.cluster import cluster_health
from pvefleet.cluster.timers import cluster_timers
from pvefleet.cluster.totem import Timers
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.corosync import corosync_change
from pvefleet.corosync.write_corosync_conf import digest
from pvefleet.engine.procedure import Command, Lane, Procedure, Step
from pvefleet.facts.cluster_facts import ClusterFacts, ConfFile, NodeFacts
from pvefleet.facts.section import Section
from pvefleet.findings.changes import (
    NO_CONF_SOURCE,
    NODE_NOT_IN_CLUSTER_ANY_MORE,
    NODE_UP_TO_DATE,
    NODE_WITHOUT_AUTHKEY,
)

_LOOK = 5.0
_HOLD = 3.0
_NO_SOURCE = "no reference corosync.conf is available: the other nodes are not quorate, or their configurations differ"
_STEP_READS = frozenset({Section.COROSYNC, Section.FALLBACK})

_PUT = """\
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


def conf_of_others(facts: ClusterFacts, *, node: str) -> ConfFile | None:
    """Return the corosync.conf that all other nodes with quorum have in both files and run; None where they do not."""
    found: dict[str, ConfFile] = {}
    for one in facts.responding_nodes:
        record, local, cmap = one.conf_cluster_file.value, one.conf_running_file.value, one.cmap.value
        if one.name == node or one.quorum.value is None or not one.quorum.value.quorate:
            continue
        if record is None or local is None or cmap is None or record.digest != local.digest:
            return None
        if cmap.int("totem.config_version") != record.conf.config_version:
            return None
        found[record.digest] = record
    return next(iter(found.values())) if len(found) == 1 else None


def others_hold(facts: ClusterFacts, *, node: str, digest: str) -> Verdict:
    """Does the rest of the cluster still run this configuration, with quorum?"""
    found = conf_of_others(facts, node=node)
    if found is None:
        return unmet(_NO_SOURCE)
    return MET if found.digest == digest else unmet("the cluster's corosync.conf has changed since the plan was made")


def has_file(facts: ClusterFacts, *, node: str, digest: str) -> Verdict:
    """Does the node's own file hold this content?"""
    seen = _node(facts, node)
    copy = seen.conf_running_file.value if seen else None
    if copy is None:
        return unmet(f"/etc/corosync/corosync.conf on {node} could not be read")
    if copy.digest != digest:
        return unmet(f"corosync.conf on {node} (version {copy.conf.config_version}) differs from the cluster's")
    return MET


def back(facts: ClusterFacts, *, node: str, digest: str) -> Verdict:
    """Is the node a member by every quorate node's view, with this configuration in its file and running?"""
    file = has_file(facts, node=node, digest=digest)
    if not file.met:
        return file
    seen = _node(facts, node)
    if seen is None or seen.quorum.value is None or seen.cmap.value is None or seen.conf_running_file.value is None:
        return unmet(f"corosync is not running on {node}")
    if seen.cmap.value.int("totem.config_version") != seen.conf_running_file.value.conf.config_version:
        return unmet(f"corosync on {node} is running a different config version than its corosync.conf")
    if not seen.quorum.value.quorate:
        return unmet(f"{node} is not quorate")
    mine = seen.quorum.value.nodeid
    for one in facts.responding_nodes:
        view = one.quorum.value
        if view is not None and view.quorate and mine not in {member.nodeid for member in view.members}:
            return unmet(f"{node} is not in the corosync membership of {one.name}")
    return MET


def _node(facts: ClusterFacts, name: str) -> NodeFacts | None:
    return next((one for one in facts.nodes if one.name == name), None)


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on: the others' corosync.conf, and whether the node is *well* with it already."""

    text: str
    version: int
    timers: Timers
    well: bool = False


@dataclass(frozen=True, slots=True)
class RefreshNode(Procedure[Premise]):
    """Give a node the cluster's corosync.conf and start its corosync."""

    name: ClassVar[str] = "cluster.refresh-node"
    reads: ClassVar[frozenset[Section]] = frozenset(
        {Section.COROSYNC, Section.COROSYNC_START, Section.HEALTH, Section.FALLBACK}
    )
    keeps_backup: ClassVar[bool] = True
    premise_type: ClassVar[type[Premise]] = Premise
    members_alone: ClassVar[bool] = True

    node: str

    @property
    def summary(self) -> str:
        """What it does."""
        return f"bring {self.node} back into the cluster"

    @property
    def nothing_to_do_reason(self) -> str:
        """Why nothing has to be done, where there is no step."""
        return f"{self.node} is already a member and has the cluster's corosync.conf"

    @property
    def next_command(self) -> str:
        """What comes next."""
        return f"{PROGRAM} cluster.status"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield what speaks against it: above all that the node was removed."""
        yield from corosync_change.leftover_findings(facts)
        node = self.node
        others, seen = conf_of_others(facts, node=node), _node(facts, node)
        if others is None:
            yield NO_CONF_SOURCE.finding(node, _NO_SOURCE)
            return
        if seen is None or not any(one.name == seen.pve_name for one in others.conf.nodes):
            yield NODE_NOT_IN_CLUSTER_ANY_MORE.finding(node, f"the cluster's corosync.conf does not list {node}")
            return
        keys = {
            one.name: one.health.authkey.value
            for one in facts.responding_nodes
            if one.health and one.health.authkey.value
        }
        theirs = {name: key for name, key in keys.items() if name != node}
        if keys.get(node) not in theirs.values():
            evidence = [f"{name} {key[:12]}…" for name, key in keys.items()]
            how = "differs from the other nodes" if node in keys else "could not be read"
            message = f"the corosync authkey of {node} {how}"
            yield NODE_WITHOUT_AUTHKEY.finding(node, message, evidence, member=next(iter(theirs), "MEMBER"))
        if back(facts, node=node, digest=others.digest).met:
            message = (
                f"{node} is already a member with the current corosync.conf (version {others.conf.config_version})"
            )
            yield NODE_UP_TO_DATE.finding(node, message)

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return the others' configuration."""
        found, timers = conf_of_others(facts, node=self.node), cluster_timers(facts)
        if found is None or timers is None:
            raise Refused("could not read a consistent corosync.conf and the running timers from the other nodes")
        text = serialise(found.conf)
        if digest(text) != found.digest:
            raise Refused("cannot copy the cluster's corosync.conf: the file cannot be reproduced byte for byte")
        well = back(facts, node=self.node, digest=found.digest).met
        well = well and cluster_health.pmxcfs_writable(facts, node=self.node).met
        return Premise(text, found.conf.config_version, timers, well)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane: the file, then the start; none where the node is well."""
        if premise.well:
            return
        wanted, node = digest(premise.text), self.node
        others = partial(others_hold, node=node, digest=wanted)
        has_it = partial(has_file, node=node, digest=wanted)
        put = Command(
            node,
            ("/bin/sh", "-c", _PUT, "pvefleet-refresh"),
            20.0,
            premise.text.encode(),
            f"validate with corosync -t, then write /etc/corosync/corosync.conf (version {premise.version})",
        )
        yield Lane(
            (
                Step(
                    id=f"file/{node}",
                    title=f"write the cluster's corosync.conf (version {premise.version}) on {node}",
                    reads=_STEP_READS,
                    gate=(others,),
                    act=(put,),
                    done=(has_it,),
                    timeout=_LOOK,
                ),
                Step(
                    id=f"start/{node}",
                    title=f"start corosync on {node}",
                    reads=_STEP_READS,
                    gate_reads=frozenset({Section.COROSYNC_START}),
                    gate=(
                        others,
                        has_it,
                        partial(cluster_health.conf_accepted, node=node),
                        partial(cluster_health.key_shared, node=node),
                        partial(cluster_health.room_to_start, node=node),
                    ),
                    act=(
                        Command(node, ("systemctl", "reset-failed", "corosync"), 10.0),
                        Command(node, ("systemctl", "restart", "corosync"), premise.timers.restart),
                    ),
                    done=(partial(back, node=node, digest=wanted),),
                    settled=(partial(cluster_health.pmxcfs_writable, node=node),),
                    steady=cluster_health.ring_ids,
                    timeout=premise.timers.restart + premise.timers.rejoin,
                    stable_for=_HOLD,
                ),
            )
        )
