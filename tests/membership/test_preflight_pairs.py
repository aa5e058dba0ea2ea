"""What lies between a newcomer and the others: each fault is one finding, as wide as it is."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import pytest

from pvefleet.cluster.preflight_report import Candidate, Pairs
from pvefleet.core.node import CommandResult
from pvefleet.facts.preflight import PREFLIGHT
from pvefleet.membership.connectivity_participants import select_participants, supplement_from_facts
from pvefleet.membership.preflight_network import network_findings
from tests.support.network import Network
from tests.support.world import World

OTHERS = ("pve01", "pve02", "pve03")
NEW = "pve09"

Spoil = Callable[[Network], object]


def looked(network: Network, world: World | None = None) -> tuple[World, Pairs]:
    if world is None:
        world = World(3)
        world.newcomer(NEW)
    facts = world.facts(PREFLIGHT)
    taking_part = select_participants(facts, [Candidate(NEW, ((0, "10.77.0.4"), (1, "10.78.0.4")))])
    return world, supplement_from_facts(facts, network.look(taking_part))


def judged(network: Network, world: World | None = None) -> list[tuple[str, str]]:
    made, pairs = looked(network, world)
    found = network_findings(made.facts(PREFLIGHT), pairs, [NEW])
    return [(one.code, one.subject) for one in found if one.code != "PFL-I-0032"]


def into(name: str, link: int) -> set[tuple[str, str, int]]:
    return {(other, name, link) for other in (*OTHERS, NEW) if other != name}


def out_of(name: str, link: int) -> set[tuple[str, str, int]]:
    return {(name, other, link) for other in (*OTHERS, NEW) if other != name}


def test_every_pair_is_there_in_both_directions_with_both_links() -> None:
    _, pairs = looked(Network())
    assert {(pair.source, pair.target) for pair in pairs.all} == {
        (one, other) for one in (*OTHERS, NEW) for other in (*OTHERS, NEW) if one != other
    }
    for pair in pairs.all:
        assert [(path.link, path.latency_ms, path.mtu, path.whole, path.heard) for path in pair.paths] == [
            (0, 0.2, 1500, True, True),
            (1, 0.2, 1500, True, True),
        ]


def test_where_all_gets_through_nothing_is_found() -> None:
    assert judged(Network()) == []


@pytest.mark.parametrize(
    ("spoil", "found"),
    [
        (lambda net: net.closed.add((NEW, 22)), [("PFL-E-0025", NEW)]),
        (lambda net: net.closed.add(("pve02", 8006)), [("PFL-W-0027", "pve02")]),
        (lambda net: net.closed.update((name, 8006) for name in (*OTHERS, NEW)), [("PFL-W-0027", "lab")]),
        (lambda net: net.lost.update(into(NEW, 1)), [("PFL-E-0026", f"{NEW}/link1")]),
        (lambda net: net.lost.update(into(NEW, 0) | out_of(NEW, 0)), [("PFL-E-0026", f"{NEW}/link0")]),
        (lambda net: net.lost.add((NEW, "pve02", 0)), [("PFL-E-0026", f"{NEW}-pve02/link0")]),
        (
            lambda net: net.lost.update({(NEW, "pve02", 0), ("pve02", NEW, 0)}),
            [("PFL-E-0026", f"pve02-{NEW}/link0")],
        ),
        (lambda net: net.narrow.update(out_of(NEW, 1)), [("PFL-W-0028", f"{NEW}/link1")]),
        (
            lambda net: net.latency.update(dict.fromkeys(into(NEW, 0) | out_of(NEW, 0), 7.0)),
            [("PFL-W-0029", f"{NEW}/link0")],
        ),
        (lambda net: net.lossy.update(into(NEW, 1)), [("PFL-W-0041", f"{NEW}/link1")]),
        (lambda net: net.mute.update(into(NEW, 0)), [("PFL-W-0030", f"{NEW}/link0")]),
        (lambda net: net.names.update({("pve01", NEW): ["192.0.2.77"]}), [("PFL-W-0031", NEW)]),
        # The installer's /etc/hosts has only the node's own name.
        (lambda net: net.names.update({("pve01", NEW): [], (NEW, "pve01"): []}), []),
        (lambda net: net.names.update({(NEW, "pve02"): ["127.0.1.1"]}), [("PFL-W-0031", "pve02")]),
        (lambda net: net.broken.update({NEW: CommandResult(127, b"", b"python3: not found")}), [("PFL-W-0033", NEW)]),
        (lambda net: net.gone.add("pve02"), [("PFL-W-0033", "pve02")]),
    ],
)
def test_each_fault_is_one_finding(spoil: Spoil, found: Sequence[tuple[str, str]]) -> None:
    network = Network()
    spoil(network)
    assert judged(network) == found


def test_it_is_told_how_many_pings_came_back() -> None:
    made, pairs = looked(Network(lossy={(NEW, "pve02", 0)}))
    (found,) = [one for one in network_findings(made.facts(PREFLIGHT), pairs, [NEW]) if one.code == "PFL-W-0041"]
    assert found.evidence == (f"{NEW} to pve02: 2 of 7 pings lost",)


def test_a_link_that_carries_nothing_is_not_called_slow_as_well() -> None:
    both = into(NEW, 0) | out_of(NEW, 0)
    assert judged(Network(lost=set(both), mute=set(both))) == [("PFL-E-0026", f"{NEW}/link0")]


def test_what_is_wrong_among_members_alone_is_no_matter_of_the_newcomer() -> None:
    assert judged(Network(latency={("pve01", "pve02", 0): 9.0, ("pve02", "pve01", 0): 9.0})) == []


def test_silence_of_somebody_who_came_late_says_nothing() -> None:
    network = Network(lost=into(NEW, 0) | out_of(NEW, 0), late={NEW: 7.0})
    _, pairs = looked(network)
    assert {path.heard for pair in pairs.all for path in pair.paths if NEW in (pair.source, pair.target)} == {
        True,
        None,
    }


def test_keys_that_are_not_exchanged_are_one_remark() -> None:
    made, pairs = looked(Network())
    remarks = [one for one in network_findings(made.facts(PREFLIGHT), pairs, [NEW]) if one.code == "PFL-I-0032"]
    assert [one.evidence for one in remarks] == [(NEW,)]
