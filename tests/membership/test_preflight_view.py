"""``cluster.preflight`` as text: detailed where there is room, signs where there is less, a sum where there is none."""

from __future__ import annotations

import io

import pytest

from pvefleet.cluster.preflight_report import Candidate
from pvefleet.facts.preflight import PREFLIGHT
from pvefleet.membership.connectivity_participants import select_participants, supplement_from_facts
from pvefleet.membership.preflight_report import preflight_report
from tests.support.network import Network
from tests.support.presented import present
from tests.support.world import World


def text(count: int, network: Network, width: int = 80) -> str:
    """The newcomer is the last node."""
    world = World(count - 1)
    name = f"pve{count:02d}"
    world.newcomer(name)
    facts = world.facts(PREFLIGHT)
    chosen = [Candidate(name, ((0, f"10.77.0.{count}"), (1, f"10.78.0.{count}")))]
    report = preflight_report(
        facts, chosen, supplement_from_facts(facts, network.look(select_participants(facts, chosen)))
    )
    out = io.StringIO()
    present(report, as_json=False, out=out, width=width)
    return out.getvalue()


def test_four_nodes_fit_a_terminal_with_every_round_trip() -> None:
    shown = text(4, Network(lost={("pve04", "pve01", 1)}, closed={("pve03", 8006)}))
    table = shown[shown.index("FROM/TO") :].splitlines()
    assert table[:5] == [
        "FROM/TO  pve01    pve02    pve03     pve04",
        "pve01    -        0.2 0.2  0.2 0.2*  0.2 0.2",
        "pve02    0.2 0.2  -        0.2 0.2*  0.2 0.2",
        "pve03    0.2 0.2  0.2 0.2  -         0.2 0.2",
        "pve04    0.2 x    0.2 0.2  0.2 0.2*  -",
    ]


def test_sixteen_nodes_have_a_sign_for_each_pair() -> None:
    shown = text(16, Network(lost={("pve16", "pve01", 1)}, closed={("pve03", 8006)}, gone={"pve02"}))
    rows = {line.split()[0]: line.split()[2:] for line in shown.splitlines() if line.startswith("pve") and "+" in line}
    assert "".join(rows["pve16"]) == "x?*++++++++++++-"
    assert "".join(rows["pve01"]) == "-+*+++++++++++++"


@pytest.mark.slow
@pytest.mark.parametrize("count", [4, 16, 32])
def test_no_line_is_wider_than_the_terminal(count: int) -> None:
    assert max(map(len, text(count, Network()).splitlines())) <= 80


def test_thirty_two_nodes_are_summed_up() -> None:
    assert "CONNECTIVITY  992 of 992 node-to-node paths OK" in text(32, Network())
