"""Test the network findings for a joining node. Each fault is one finding, whose subject shows the fault's extent."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import pytest

from pvefleet.core.node import CommandResult
from pvefleet.facts.quorum.preflight import PREFLIGHT
from pvefleet.features.membership.connectivity import select_participants, supplement_from_facts
from pvefleet.features.membership.join import JoinCluster
from pvefleet.features.membership.preflight_network import network_findings
from pvefleet.features.membership.preflight_records import Candidate, Pairs
from tests.support.in_memory.world import World
from tests.support.network import Network
from tests.support.plans import facts_for

OTHERS = ("pve01", "pve02", "pve03")
NEW = "pve09"

Fault = Callable[[Network], object]


def probe(network: Network, world: World | None = None) -> tuple[World, Pairs]:
    if world is None:
        world = World(3)
        world.add_standalone_node(NEW)
    facts = world.facts(PREFLIGHT)
    participants = select_participants(facts, [Candidate(NEW, ((0, "10.77.0.4"), (1, "10.78.0.4")))])
    return world, supplement_from_facts(facts, network.probe_all_pairs(participants))


def finding_keys(network: Network, world: World | None = None) -> list[tuple[str, str]]:
    probed_world, pairs = probe(network, world)
    findings = network_findings(probed_world.facts(PREFLIGHT), pairs, [NEW])
    return [(finding.code, finding.subject) for finding in findings if finding.code != "PFL-I-0032"]


def paths_to(name: str, link: int) -> set[tuple[str, str, int]]:
    return {(other, name, link) for other in (*OTHERS, NEW) if other != name}


def paths_from(name: str, link: int) -> set[tuple[str, str, int]]:
    return {(name, other, link) for other in (*OTHERS, NEW) if other != name}


def test_network_probe_covers_every_node_pair_in_both_directions_on_both_links() -> None:
    _, pairs = probe(Network())
    assert {(pair.source, pair.target) for pair in pairs.all} == {
        (source, target) for source in (*OTHERS, NEW) for target in (*OTHERS, NEW) if source != target
    }
    for pair in pairs.all:
        assert [(path.link, path.latency_ms, path.mtu, path.whole, path.heard) for path in pair.paths] == [
            (0, 0.2, 1500, True, True),
            (1, 0.2, 1500, True, True),
        ]


def test_preflight_reports_no_network_finding_for_a_healthy_network() -> None:
    assert finding_keys(Network()) == []


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        (lambda net: net.closed.add((NEW, 22)), [("PFL-E-0025", NEW)]),
        (lambda net: net.closed.add(("pve02", 8006)), [("PFL-W-0027", "pve02")]),
        (lambda net: net.closed.update((name, 8006) for name in (*OTHERS, NEW)), [("PFL-W-0027", "lab")]),
        (lambda net: net.lost.update(paths_to(NEW, 1)), [("PFL-E-0026", f"{NEW}/link1")]),
        (lambda net: net.lost.update(paths_to(NEW, 0) | paths_from(NEW, 0)), [("PFL-E-0026", f"{NEW}/link0")]),
        (lambda net: net.lost.add((NEW, "pve02", 0)), [("PFL-E-0026", f"{NEW}-pve02/link0")]),
        (
            lambda net: net.lost.update({(NEW, "pve02", 0), ("pve02", NEW, 0)}),
            [("PFL-E-0026", f"pve02-{NEW}/link0")],
        ),
        (lambda net: net.small_mtu.update(paths_from(NEW, 1)), [("PFL-W-0028", f"{NEW}/link1")]),
        (
            lambda net: net.latency.update(dict.fromkeys(paths_to(NEW, 0) | paths_from(NEW, 0), 7.0)),
            [("PFL-W-0029", f"{NEW}/link0")],
        ),
        (lambda net: net.lossy.update(paths_to(NEW, 1)), [("PFL-W-0041", f"{NEW}/link1")]),
        (lambda net: net.no_ping_reply.update(paths_to(NEW, 0)), [("PFL-W-0030", f"{NEW}/link0")]),
        (lambda net: net.names.update({("pve01", NEW): ["192.0.2.77"]}), [("PFL-W-0031", NEW)]),
        # The installer's /etc/hosts has only the node's own name.
        (lambda net: net.names.update({("pve01", NEW): [], (NEW, "pve01"): []}), []),
        (lambda net: net.names.update({(NEW, "pve02"): ["127.0.1.1"]}), [("PFL-W-0031", "pve02")]),
        (lambda net: net.broken.update({NEW: CommandResult(127, b"", b"python3: not found")}), [("PFL-W-0033", NEW)]),
        (lambda net: net.gone.add("pve02"), [("PFL-W-0033", "pve02")]),
    ],
)
def test_preflight_reports_one_finding_for_each_network_fault(
    fault: Fault, expected: Sequence[tuple[str, str]]
) -> None:
    network = Network()
    fault(network)
    assert finding_keys(network) == expected


def test_packet_loss_finding_reports_how_many_pings_were_lost() -> None:
    world, pairs = probe(Network(lossy={(NEW, "pve02", 0)}))
    (packet_loss,) = [
        finding for finding in network_findings(world.facts(PREFLIGHT), pairs, [NEW]) if finding.code == "PFL-W-0041"
    ]
    assert packet_loss.evidence == (f"{NEW} to pve02: 2 of 7 pings lost",)


def test_preflight_reports_a_dead_link_without_an_extra_ping_warning() -> None:
    both = paths_to(NEW, 0) | paths_from(NEW, 0)
    assert finding_keys(Network(lost=set(both), no_ping_reply=set(both))) == [("PFL-E-0026", f"{NEW}/link0")]


def test_preflight_of_a_joining_node_ignores_latency_between_existing_members() -> None:
    assert finding_keys(Network(latency={("pve01", "pve02", 0): 9.0, ("pve02", "pve01", 0): 9.0})) == []


def test_missing_datagrams_count_as_unknown_when_a_node_started_its_probe_late() -> None:
    network = Network(lost=paths_to(NEW, 0) | paths_from(NEW, 0), late={NEW: 7.0})
    _, pairs = probe(network)
    assert {path.heard for pair in pairs.all for path in pair.paths if NEW in (pair.source, pair.target)} == {
        True,
        None,
    }


def test_preflight_reports_unexchanged_ssh_keys_in_a_single_finding() -> None:
    world, pairs = probe(Network())
    remarks = [
        finding for finding in network_findings(world.facts(PREFLIGHT), pairs, [NEW]) if finding.code == "PFL-I-0032"
    ]
    assert [finding.evidence for finding in remarks] == [(NEW,)]


def test_join_plan_omits_the_note_that_advises_previewing_the_join() -> None:
    world, pairs = probe(Network())
    join = JoinCluster((Candidate(NEW, ((0, "10.77.0.4"), (1, "10.78.0.4"))),), pairs=pairs)

    assert "PFL-I-0032" not in [finding.code for finding in join.findings(facts_for(join, world))]
