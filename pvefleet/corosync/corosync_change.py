"""What stands in the way of a change of corosync.conf, whatever it is about."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence

from pvefleet.cluster import cluster_health
from pvefleet.cluster.links import link_rows
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.finding import Finding
from pvefleet.core.versions import oldest
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.fallback import FallbackFacts
from pvefleet.findings.changes import OTHER_FALLBACK_SET
from pvefleet.findings.kind import Kind
from pvefleet.findings.totem import RELOAD_ACROSS_VERSIONS

_LINKS_MENDED = (3, 1, 10)
"""From this version on link timers follow a new token at once."""


def fallbacks(facts: ClusterFacts) -> dict[str, FallbackFacts | None]:
    """Return what stands on each node; None where it was not seen."""
    return {node.name: node.fallback.value if node.fallback else None for node in facts.nodes}


def leftover_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield one finding for each node that still has the fallback of another change."""
    for name, found in fallbacks(facts).items():
        if found is not None and (found.armed or found.acts):
            when = f"its timer fires in {found.left:.0f} s" if found.left is not None else "the rollback is running"
            message = f"{name} has a pending automatic rollback of corosync.conf version {found.version}: {when}"
            yield OTHER_FALLBACK_SET.finding(name, message)


def versions(facts: ClusterFacts) -> dict[str, str]:
    """Return each node's version of corosync, where it was read. *facts* hold HEALTH."""
    seen = {node.name: node.health.corosync_version.value for node in facts.responding_nodes if node.health}
    return {name: version for name, version in seen.items() if version}


def links_late(by_node: Mapping[str, str]) -> bool:
    """Do link timers follow a new token one reload late on one of the nodes, by their versions of corosync?"""
    return not by_node or any(_number(version) < _LINKS_MENDED for version in by_node.values())


def _number(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in re.findall(r"[0-9]+", version)[:3])


def version_findings(cluster: str, by_node: Mapping[str, str]) -> Iterator[Finding]:
    """Yield a finding where nodes run different versions of corosync: a reload of all of them is not supported then."""
    if len(set(by_node.values())) > 1:
        evidence = [f"{name} {version}" for name, version in by_node.items()]
        message = "the nodes run different versions of corosync"
        yield RELOAD_ACROSS_VERSIONS.finding(cluster, message, evidence, node=oldest(by_node))


def watchdog_findings(facts: ClusterFacts, kind: Kind) -> Iterator[Finding]:
    """Yield one finding for each node whose watchdog is armed, or was not seen, unless HA is disarmed everywhere."""
    if not cluster_health.disarmed(facts).met:
        for name in cluster_health.armed_nodes(facts):
            yield kind.finding(name, cluster_health.watchdog_said(facts, name))


def staged_or_written(facts: ClusterFacts, *, later: Sequence[str]) -> Verdict:
    """Has every node the first of these contents staged, by their SHA-256? Or has one of them been written already?"""
    if written(facts, digests=later).met:
        return MET
    for name, found in fallbacks(facts).items():
        if found is None:
            return unmet(f"could not determine whether the new corosync.conf is staged on {name}")
        if found.new != later[0]:
            return unmet(f"the new corosync.conf is not staged on {name}")
    return MET


def accepted(facts: ClusterFacts) -> Verdict:
    """Does corosync on every node take the staged content?"""
    for name, found in fallbacks(facts).items():
        if found is None or not found.test:
            return unmet(f"the new corosync.conf has not been validated on {name}")
        if found.test != "ok":
            return unmet(f"corosync on {name} would reject the new configuration: {found.test}")
    return MET


def armed_or_written(facts: ClusterFacts, *, version: int, seconds: float, later: Sequence[str]) -> Verdict:
    """Is the fallback set as :func:`armed` asks? Or has the change been written, as for :func:`staged_or_written`?"""
    return MET if written(facts, digests=later).met else armed(facts, version=version, seconds=seconds)


def armed(facts: ClusterFacts, *, version: int, seconds: float) -> Verdict:
    """Is the fallback of this version set on every node, with so many seconds left?"""
    for name, found in fallbacks(facts).items():
        if found is None:
            return unmet(f"could not determine whether the corosync.conf rollback timer is armed on {name}")
        if found.version != version or not found.armed:
            return unmet(f"the corosync.conf rollback timer is not armed on {name}")
        if found.left is None or found.left < seconds:
            return unmet(
                f"the corosync.conf rollback timer on {name} would fire in {found.left or 0:.0f} s, "
                "before the change can be verified"
            )
    return MET


def idle(facts: ClusterFacts) -> Verdict:
    """Is no fallback at work right now?"""
    for name, found in fallbacks(facts).items():
        if found is None:
            return unmet(f"could not determine whether a corosync.conf rollback is running on {name}")
        if found.acts:
            return unmet(f"an automatic rollback of corosync.conf is running on {name}")
    return MET


def gone(facts: ClusterFacts) -> Verdict:
    """Is nothing of a fallback left on any node, by each node's own word?"""
    for name, found in fallbacks(facts).items():
        if found is None:
            return unmet(f"could not confirm that the corosync.conf rollback timer was removed from {name}")
        if not found.gone:
            what = ", ".join(found.files) or f"timer {found.timer}, service {found.service}"
            return unmet(f"the corosync.conf rollback timer is still installed on {name}: {what}")
    return MET


def written(facts: ClusterFacts, *, digests: Collection[str], put_back: str = "") -> Verdict:
    """Does /etc/pve/corosync.conf hold one of these contents, by every node that was read?

    *put_back* is the SHA-256 of what the fallback writes; empty where it makes no difference.
    """
    for node in facts.responding_nodes:
        record = node.conf_cluster_file.value
        if record is None:
            return unmet(f"/etc/pve/corosync.conf on {node.name} could not be read")
        if record.digest == put_back and put_back not in digests:
            version = record.conf.config_version
            return unmet(
                f"the automatic rollback restored the previous corosync.conf as version {version}; "
                "undo this run, then start the change again"
            )
        if record.digest not in digests:
            version = record.conf.config_version
            return unmet(
                f"/etc/pve/corosync.conf on {node.name} does not have the expected content (version {version})"
            )
    return MET if facts.responding_nodes else unmet("no node could be read")


def runs_version(facts: ClusterFacts, *, version: int) -> Verdict:
    """Does every node run this version, in one configuration, and does it count every member as running it?"""
    one = cluster_health.one_config(facts)
    if not one.met:
        return one
    for node in facts.nodes:
        cmap = node.cmap.value
        if cmap is None or cmap.int("totem.config_version") != version:
            return unmet(f"corosync on {node.name} is not running config version {version}")
        for entry in cmap.under("runtime.members."):
            if entry.key.endswith(".status") and entry.value == "joined":
                key = entry.key.removesuffix(".status") + ".config_version"
                if cmap.int(key) != version:
                    return unmet(f"{node.name} reports a member with config version {cmap.get(key)}, not {version}")
    return MET


def links_up(facts: ClusterFacts, *, links: Collection[int]) -> Verdict:
    """Are these links connected between all nodes, by both ends' views?"""
    rows = [row for row in link_rows(facts, membership(facts)) if row.link in links]
    if not rows or {row.link for row in rows} != set(links):
        wanted = ", ".join(f"link {link}" for link in sorted(links))
        return unmet(f"not all nodes have corosync {wanted}" if wanted else "no other corosync link would remain")
    return cluster_health.all_connected(rows)


def everyone_writes(facts: ClusterFacts) -> Verdict:
    """Does pmxcfs take writes on every node?"""
    verdicts = (cluster_health.pmxcfs_writable(facts, node=node.name) for node in facts.nodes)
    return next((verdict for verdict in verdicts if not verdict.met), MET)


def everyone_has_room(facts: ClusterFacts) -> Verdict:
    """Has every node room left? One whose disk is full would stay behind with the old file."""
    verdicts = (cluster_health.room_to_start(facts, node=node.name) for node in facts.nodes)
    return next((verdict for verdict in verdicts if not verdict.met), MET)


def watchdogs_let(facts: ClusterFacts, *, code: str, accepted: Sequence[str], node: str = "") -> Verdict:
    """Is every armed watchdog, or one node's, accepted by the *code* of its finding, or HA disarmed everywhere?"""
    if cluster_health.disarmed(facts).met:
        return MET
    for name in cluster_health.armed_nodes(facts):
        if node in ("", name) and f"{code}:{name}" not in accepted:
            return unmet(cluster_health.watchdog_said(facts, name))
    return MET
