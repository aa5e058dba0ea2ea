"""``cluster.preflight``: collect facts from every node, run the connectivity test, and build the report."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import node_key
from pvefleet.core.report import SuiteTest
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.pve.node_logins import TRANSFER_NETWORKS
from pvefleet.facts.quorum.preflight import PREFLIGHT
from pvefleet.features.membership import connectivity
from pvefleet.features.membership.candidates import founder_first, select_candidates, with_default_link
from pvefleet.features.membership.connectivity import select_participants, supplement_from_facts
from pvefleet.features.membership.preflight_records import Candidate, Pairs, PreflightReport
from pvefleet.features.membership.preflight_report import preflight_report
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.standing import Standing, cluster_conf, restrict_to_nodelist


def preflight(fleet: Fleet, *, to: str, addresses: Sequence[str], suite: bool) -> PreflightReport:
    """Return the pre-check report for joining the targets to their cluster; without ``-H``, for all non-members."""
    require_cluster(fleet, to)
    cluster = fleet.facts(PREFLIGHT, HA, TRANSFER_NETWORKS, GUEST_CONFIGS, REPLICATION)
    selected = [
        entry for entry in fleet.targets if fleet.named or cluster.standing_of(entry.name) is not Standing.MEMBER
    ]
    if not fleet.named and cluster_conf(cluster) is None:
        selected = founder_first(cluster, selected)
    chosen = with_default_link(cluster, select_candidates(selected, addresses))
    pairs_found = run_connectivity_test(fleet, cluster, chosen)
    tests: tuple[SuiteTest, ...] = ()
    if suite:
        from pvefleet.features.status.acceptance_command import run_suite

        # Keep the order in which the nodes were given: if the cluster does not exist yet, the first is the founder.
        test_nodes = dict.fromkeys(
            (*(candidate.name for candidate in chosen), *(node.name for node in restrict_to_nodelist(cluster).nodes))
        )
        tests = run_suite([name for name in test_nodes if cluster.node(name).responded])
    return preflight_report(cluster, chosen, pairs_found, tests)


def require_cluster(fleet: Fleet, to: str) -> None:
    """Refuse ``--to`` unless it names the targets' cluster in hosts.toml or one of that cluster's nodes."""
    if to in ("", fleet.cluster) or node_key(to, fleet.entries) in {entry.name for entry in fleet.entries}:
        return
    names = ", ".join(entry.name for entry in fleet.targets)
    raise UsageError(
        f"hosts.toml lists {names} under cluster {fleet.cluster}, not under {to}",
        hint=f"list the node under the cluster that it should join: move it to [clusters.{to}.nodes]",
    )


def run_connectivity_test(fleet: Fleet, cluster: Cluster, chosen: Sequence[Candidate]) -> Pairs:
    """Run the connectivity test between the members and *chosen*."""
    test_nodes = select_participants(cluster, chosen)
    if len(test_nodes) < 2:
        return Pairs(())
    connections = {node.name: node for node in fleet.nodes}
    nodes = [connections[participant.name] for participant in test_nodes]

    on_all = partial(fleet.fan_out, nodes=nodes, seconds=connectivity.TEST_TIMEOUT)
    found = connectivity.probe_all_pairs(
        test_nodes, on_all, nonce=fleet.environment.nonce(), clock=fleet.environment.clock
    )
    return supplement_from_facts(cluster, found)
