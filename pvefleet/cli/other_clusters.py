"""Read the guests of other clusters in hosts.toml, and collect the evidence that their nodes are off."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import partial

from pvefleet.cli.evidence.bmc import other_node_names
from pvefleet.cli.evidence.liveness_monitor import LivenessMonitor
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.skipped_node import skip_direct_logins, skip_unresponsive_nodes
from pvefleet.core.evidence import OperatorStatement, Proof
from pvefleet.facts.agent.boot_records import TASK_HISTORY
from pvefleet.facts.backup.takeovers import TAKEOVERS
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.runs.last_shutdown import LAST_SHUTDOWN
from pvefleet.facts.section import STANDBYS, OtherCluster, Reads
from pvefleet.model.cluster import Cluster
from pvefleet.model.evidence.build_evidence import build_site_evidence
from pvefleet.model.evidence.checks import evaluate_other_site
from pvefleet.transport.fanout import start_in_background

SECTIONS = (GUESTS, GUEST_CONFIGS, HELD_GUESTS, TAKEOVERS, TASK_HISTORY, LAST_SHUTDOWN)
"""What is read from another cluster."""


def read_other_clusters(fleet: Fleet, names: Iterable[str]) -> tuple[Cluster, ...]:
    """Return the facts of those of the clusters that hosts.toml lists, without evidence."""
    others = filter(None, map(fleet.other_cluster, names))
    polls = [start_in_background(partial(other.facts, *SECTIONS)) for other in others]
    return tuple(poll() for poll in polls)


def without_prompts(fleet: Fleet, names: Iterable[str]) -> list[str]:
    """Return those of the clusters whose login does not prompt."""
    entries = fleet.inventory.nodes if fleet.inventory else ()
    prompting = {entry.cluster for entry in entries if entry.openssh and entry.openssh.prompts}
    return [name for name in names if name not in prompting]


def read_standbys(fleet: Fleet) -> tuple[Cluster, ...]:
    """Return the facts of the declared standbys for a report, which must not prompt for a login to them."""
    return read_other_clusters(fleet, without_prompts(fleet, fleet.standby_names))


def with_standbys(fleet: Fleet, cluster: Cluster, standbys: tuple[Cluster, ...] | None = None) -> Cluster:
    """Return *cluster* with the declared standbys. *standbys* is the result of :func:`read_standbys`, if known."""
    if not fleet.standby_names:
        return cluster
    found = read_standbys(fleet) if standbys is None else standbys
    others = {other.cluster: other for other in (*found, *cluster.other_clusters)}
    return replace(cluster, other_clusters=tuple(others.values()), standbys=fleet.standby_names)


class OtherClusters:
    """Adds the other clusters that a procedure reads to each poll of a run."""

    def __init__(self, fleet: Fleet, statements: Mapping[str, OperatorStatement]) -> None:
        self._fleet, self._statements = fleet, statements
        self._monitors: dict[str, LivenessMonitor] = {}
        self._silent: dict[str, list[str]] = {}
        self._standbys: dict[str, Fleet] = {}

    def add_to(self, cluster: Cluster, reads: Reads) -> Cluster:
        """Return *cluster* with the other clusters that *reads* requests."""
        names = {item.name for item in reads if isinstance(item, OtherCluster) and not item.standbys}
        if "" in names:
            records = (seen.or_none for node in cluster.responding_nodes if (seen := node.get(HELD_GUESTS)))
            names |= {guest.site for held in records if held for guest in held.values()}
        others = filter(None, map(self._fleet.other_cluster, sorted(names - {""})))
        found = tuple(self._read(other, cluster) for other in others)
        cluster = replace(cluster, other_clusters=found) if found else cluster
        if STANDBYS not in reads:
            return cluster
        standbys = filter(None, (self._fleet.other_cluster(name) for name in self._fleet.standby_names))
        found = tuple(self._read_standby(standby) for standby in standbys if standby.cluster not in names)
        return with_standbys(self._fleet, cluster, found)

    def stop(self) -> None:
        """Stop probing."""
        for monitor in self._monitors.values():
            monitor.stop()

    def _read_standby(self, standby: Fleet) -> Cluster:
        # Only the first poll of a run waits for a standby that is unreachable.
        standby = self._standbys.get(standby.cluster, standby)
        cluster = standby.facts(*SECTIONS)
        self._standbys[standby.cluster] = skip_unresponsive_nodes(
            standby, [node.name for node in cluster.nodes], cluster
        )
        return cluster

    def _read(self, other: Fleet, own: Cluster) -> Cluster:
        # The probes would find a node that has returned, so only the first poll waits for its login to time out.
        cluster = skip_direct_logins(other, self._silent.get(other.cluster, ())).facts(*SECTIONS)
        proofs = self._proofs(other, cluster, own)
        self._silent[other.cluster] = [proof.node for proof in proofs if not proof.alive]
        return replace(cluster, proofs=proofs)

    def _proofs(self, other: Fleet, cluster: Cluster, own: Cluster) -> tuple[Proof, ...]:
        unread = {node.name for node in cluster.nodes if not node.responded}
        # The addresses of corosync links are private to their site, and may belong to other hosts here.
        entries = [replace(entry, links=()) for entry in other.entries if entry.name in unread]
        if not entries:
            return ()
        monitor = self._monitors.setdefault(other.cluster, LivenessMonitor(self._fleet))
        with self._fleet.waits.probing(sorted(unread)):
            observations = monitor.observations(entries, own)
        return tuple(
            evaluate_other_site(
                build_site_evidence(
                    entry,
                    cluster,
                    observations[entry.name],
                    self._statements.get(entry.name),
                    other_node_names(other, entry),
                )
            )
            for entry in entries
        )
