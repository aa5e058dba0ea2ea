"""``cluster.preflight``: reads every node, lets them look for one another, and judges what came of it."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from pvefleet.cluster.preflight import Candidate, Pairs, PreflightReport, Standing, SuiteTest
from pvefleet.cluster.standing_checks import members, standing
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import key_of
from pvefleet.core.node import Node, Outcome
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.fleet.fleet import Fleet
from pvefleet.joining import pairs
from pvefleet.joining.candidates import candidates, with_own_address
from pvefleet.joining.participants import completed, participants
from pvefleet.joining.preflight_report import preflight_report


def preflight(fleet: Fleet, *, to: str, addresses: Sequence[str], suite: bool) -> PreflightReport:
    """Return what speaks against the targets joining their cluster; without ``-H``, against all that are in none."""
    require_cluster(fleet, to)
    facts = fleet.facts(Section.PREFLIGHT, Section.HA)
    meant = [one for one in fleet.targets if fleet.named or standing(facts, one.name) is not Standing.MEMBER]
    chosen = with_own_address(facts, candidates(meant, addresses))
    pairs_found = ask_pairs(fleet, facts, chosen)
    tests: tuple[SuiteTest, ...] = ()
    if suite:
        from pvefleet.status.acceptance_command import run_suite

        # The first would begin a cluster that is not there yet: in the order in which they were named.
        taking_part = dict.fromkeys((*(one.name for one in chosen), *(node.name for node in members(facts).nodes)))
        seen = {node.name for node in facts.responding_nodes}
        tests = run_suite([name for name in taking_part if name in seen])
    return preflight_report(facts, chosen, pairs_found, tests)


def require_cluster(fleet: Fleet, to: str) -> None:
    """Refuse ``--to`` where it is neither the cluster that hosts.toml lists the targets under, nor a node of it."""
    if to in ("", fleet.cluster) or key_of(to, fleet.entries) in {entry.name for entry in fleet.entries}:
        return
    names = ", ".join(entry.name for entry in fleet.targets)
    raise UsageError(
        f"hosts.toml lists {names} under cluster {fleet.cluster}, not under {to}",
        hint=f"list the node under the cluster that it should join: move it to [clusters.{to}.nodes]",
    )


def ask_pairs(fleet: Fleet, facts: ClusterFacts, chosen: Sequence[Candidate]) -> Pairs:
    """Let the members and *chosen* look for one another, all at the same time. *facts* hold PREFLIGHT."""
    taking_part = participants(facts, chosen)
    if len(taking_part) < 2:
        return Pairs(())
    connections = {node.name: node for node in fleet.nodes}
    nodes = [connections[one.name] for one in taking_part]

    def on_all(work: Callable[[Node], pairs.Heard]) -> Sequence[Outcome[pairs.Heard]]:
        return fleet.fan_out(work, nodes=nodes, seconds=pairs.SECONDS)

    found = pairs.look(taking_part, on_all, nonce=fleet.environment.nonce(), clock=fleet.environment.clock)
    return completed(facts, found)
