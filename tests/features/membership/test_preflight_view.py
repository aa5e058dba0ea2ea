"""Test the text output of ``cluster.preflight``, which shrinks from latencies to symbols to a summary as nodes grow."""

from __future__ import annotations

import io

import pytest

from pvefleet.facts.quorum.preflight import PREFLIGHT
from pvefleet.features.membership.connectivity import select_participants, supplement_from_facts
from pvefleet.features.membership.preflight_records import Candidate
from pvefleet.features.membership.preflight_report import preflight_report
from tests.support.in_memory.world import World
from tests.support.network import Network
from tests.support.report_output import present


def render(count: int, network: Network, width: int = 80) -> str:
    """Return the output for *count* nodes, of which the last is the joining node."""
    world = World(count - 1)
    name = f"pve{count:02d}"
    world.add_standalone_node(name)
    facts = world.facts(PREFLIGHT)
    candidates = [Candidate(name, ((0, f"10.77.0.{count}"), (1, f"10.78.0.{count}")))]
    report = preflight_report(
        facts, candidates, supplement_from_facts(facts, network.probe_all_pairs(select_participants(facts, candidates)))
    )
    out = io.StringIO()
    present(report, as_json=False, out=out, width=width)
    return out.getvalue()


def test_preflight_table_shows_every_round_trip_time_for_four_nodes() -> None:
    output = render(4, Network(lost={("pve04", "pve01", 1)}, closed={("pve03", 8006)}))
    table = output[output.index("FROM/TO") :].splitlines()
    assert table[:5] == [
        "FROM/TO  pve01    pve02    pve03     pve04",
        "pve01    -        0.2 0.2  0.2 0.2*  0.2 0.2",
        "pve02    0.2 0.2  -        0.2 0.2*  0.2 0.2",
        "pve03    0.2 0.2  0.2 0.2  -         0.2 0.2",
        "pve04    0.2 x    0.2 0.2  0.2 0.2*  -",
    ]


def test_preflight_table_shows_one_symbol_per_node_pair_for_sixteen_nodes() -> None:
    output = render(16, Network(lost={("pve16", "pve01", 1)}, closed={("pve03", 8006)}, gone={"pve02"}))
    rows = {line.split()[0]: line.split()[2:] for line in output.splitlines() if line.startswith("pve") and "+" in line}
    assert "".join(rows["pve16"]) == "x?*++++++++++++-"
    assert "".join(rows["pve01"]) == "-+*+++++++++++++"


@pytest.mark.slow
@pytest.mark.parametrize("count", [4, 16, 32])
def test_preflight_output_has_no_line_wider_than_the_terminal(count: int) -> None:
    assert max(map(len, render(count, Network()).splitlines())) <= 80


@pytest.mark.slow
def test_preflight_output_summarizes_connectivity_for_thirty_two_nodes() -> None:
    assert "CONNECTIVITY  992 of 992 node-to-node paths OK" in render(32, Network())
