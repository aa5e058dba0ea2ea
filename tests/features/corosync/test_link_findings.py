"""Tests for the pre-checks of adding, removing and readdressing a corosync link."""

from __future__ import annotations

from dataclasses import replace

import pytest

from parsers import corosync_conf
from parsers.corosync_conf import CorosyncConf
from pvefleet.core.finding import Finding
from pvefleet.features.corosync.link_findings import (
    LinkFacts,
    add_link_findings,
    change_link_findings,
    remove_link_findings,
)
from pvefleet.model.membership import membership
from pvefleet.model.network.links import link_rows
from tests.support.corosync_texts import conf_text
from tests.support.in_memory.world import make_corosync_world

NAMES = ("pve01", "pve02", "pve03")


def addresses(network: int = 79, **others: str) -> dict[str, str]:
    return {name: f"10.{network}.0.{n}" for n, name in enumerate(NAMES, 1)} | others


def conf(links: int = 2, **options: str) -> CorosyncConf:
    return corosync_conf.read(conf_text(links=links, **options))  # type: ignore[arg-type]


def make_link_facts(*, links: int = 2, cut: set[tuple[str, int]] | None = None, **changes: object) -> LinkFacts:
    """Return facts for three nodes that have addresses in 10.77 to 10.81 and reach each other on all of them."""
    cluster = make_corosync_world(3, links=links)
    cluster.cut = cut or set()
    facts = cluster.facts()
    node_addresses = {name: [f"10.{net}.0.{n}" for net in range(77, 82)] for n, name in enumerate(NAMES, 1)}
    link_facts = LinkFacts(
        configured=node_addresses,
        answered={(source, address) for source in NAMES for other in NAMES for address in node_addresses[other]},
        links=link_rows(facts, membership(facts)),
        versions=dict.fromkeys(NAMES, "3.1.9"),
        names={},
    )
    return replace(link_facts, **changes)  # type: ignore[arg-type]


def codes_and_subjects(findings: object) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in findings if isinstance(finding, Finding)]  # type: ignore[attr-defined]


def test_add_link_with_valid_reachable_addresses_has_no_findings() -> None:
    assert codes_and_subjects(add_link_findings(conf(), 2, addresses(), make_link_facts())) == []


@pytest.mark.parametrize(
    ("number", "given", "expected"),
    [
        (1, addresses(), [("EDT-E-0006", "link1")]),
        (8, addresses(), [("EDT-E-0006", "link8")]),
        (2, {"pve01": "10.79.0.1", "pve02": "10.79.0.2"}, [("EDT-E-0007", "link2")]),
        (2, addresses(pve09="10.79.0.9"), [("EDT-E-0007", "link2"), ("EDT-E-0010", "pve09")]),
        (2, addresses(pve02="pve02.example"), [("EDT-E-0008", "pve02")]),
        (2, addresses(pve02="10.79.0.256"), [("EDT-E-0008", "pve02")]),
        (2, addresses(pve02="127.0.0.1"), [("EDT-E-0008", "pve02")]),
        (2, addresses(pve02="224.0.0.1"), [("EDT-E-0008", "pve02")]),
        (2, addresses(pve02="0.0.0.0"), [("EDT-E-0008", "pve02")]),
        (2, addresses(pve02="fe80::1"), [("EDT-E-0008", "pve02")]),
        (2, addresses(pve02="10.78.0.2"), [("EDT-E-0009", "10.78.0.2")]),
        (2, addresses(pve02="10.79.0.1"), [("EDT-E-0009", "10.79.0.1"), ("EDT-E-0010", "pve02")]),
        (2, addresses(pve02="10.99.0.2"), [("EDT-E-0010", "pve02")]),
        (2, addresses(pve02="2001:db8::2"), [("EDT-E-0011", "link2"), ("EDT-E-0010", "pve02")]),
    ],
)
def test_add_link_refuses_an_invalid_link_number_and_unusable_addresses(
    number: int, given: dict[str, str], expected: list[tuple[str, str]]
) -> None:
    found = codes_and_subjects(add_link_findings(conf(), number, given, make_link_facts()))
    assert [pair for pair in found if pair[0] != "EDT-E-0012"] == expected


def test_add_link_treats_different_notations_of_an_ipv6_address_as_equal() -> None:
    v6 = {name: f"2001:db8::{n}" for n, name in enumerate(NAMES, 1)}
    spelt = {name: [f"2001:0db8:0::{n}"] for n, name in enumerate(NAMES, 1)}
    reached = {(source, spelt[other][0]) for source in NAMES for other in NAMES}
    assert (
        codes_and_subjects(add_link_findings(conf(), 2, v6, make_link_facts(configured=spelt, answered=reached))) == []
    )


def test_add_link_refuses_a_node_whose_interface_addresses_could_not_be_read() -> None:
    link_facts = make_link_facts()
    configured = {name: node_addresses for name, node_addresses in link_facts.configured.items() if name != "pve03"}
    assert codes_and_subjects(
        add_link_findings(conf(), 2, addresses(), replace(link_facts, configured=configured))
    ) == [("EDT-E-0010", "pve03")]


def test_add_link_reports_an_unanswered_ping_with_its_direction_as_an_acceptable_risk() -> None:
    link_facts = make_link_facts()
    answered = {pair for pair in link_facts.answered if pair != ("pve01", "10.79.0.3")}
    found = list(add_link_findings(conf(), 2, addresses(), replace(link_facts, answered=answered)))
    assert codes_and_subjects(found) == [("EDT-E-0012", "pve01-pve03")]
    assert found[0].acceptable, "ping may be filtered"


def test_remove_link_refuses_mixed_corosync_versions_unless_the_risk_is_accepted() -> None:
    mixed = make_link_facts(versions={"pve01": "3.1.9", "pve02": "3.1.10", "pve03": "3.1.9"})
    (finding,) = remove_link_findings(conf(), 1, mixed)
    assert (finding.code, finding.acceptable) == ("EDT-E-0016", True)


def test_add_link_is_refused_while_a_node_is_disconnected_on_all_links() -> None:
    found = codes_and_subjects(
        add_link_findings(conf(), 2, addresses(), make_link_facts(cut={("pve03", 0), ("pve03", 1)}))
    )
    assert found == [("EDT-E-0013", "pve01-pve03"), ("EDT-E-0013", "pve02-pve03")]


def test_remove_link_is_allowed_only_if_another_link_connects_every_pair_of_nodes() -> None:
    assert codes_and_subjects(remove_link_findings(conf(), 1, make_link_facts())) == []
    assert codes_and_subjects(remove_link_findings(conf(), 1, make_link_facts(cut={("pve02", 1)}))) == [], (
        "the broken link may be removed"
    )
    found = list(remove_link_findings(conf(), 1, make_link_facts(cut={("pve02", 0)})))
    assert codes_and_subjects(found) == [("EDT-E-0013", "pve01-pve02"), ("EDT-E-0013", "pve02-pve03")]
    assert not any(finding.acceptable for finding in found), "isolating a node cannot be accepted"


def test_remove_link_refuses_to_remove_the_only_corosync_link() -> None:
    found = codes_and_subjects(remove_link_findings(conf(links=1), 0, make_link_facts(links=1)))
    assert {code for code, _ in found} == {"EDT-I-0015", "EDT-E-0013"}
    assert len([pair for pair in found if pair[0] == "EDT-E-0013"]) == 3


@pytest.mark.parametrize(("source", "target"), [("pve01", "pve02"), ("pve02", "pve01")])
def test_remove_link_does_not_rely_on_a_link_that_only_one_end_reports_as_connected(source: str, target: str) -> None:
    link_facts = make_link_facts()
    one_way = [row for row in link_facts.links if (row.link, row.source, row.target) != (0, source, target)]
    assert codes_and_subjects(remove_link_findings(conf(), 1, replace(link_facts, links=one_way))) == [
        ("EDT-E-0013", "pve01-pve02")
    ]


def test_link_0_cannot_be_removed_or_readdressed_while_a_qdevice_is_configured() -> None:
    qdevice = "device {\n  model: net\n}"
    assert codes_and_subjects(remove_link_findings(conf(quorum=qdevice), 0, make_link_facts())) == [
        ("EDT-E-0014", "link0")
    ]
    assert codes_and_subjects(change_link_findings(conf(quorum=qdevice), 0, addresses(), make_link_facts())) == [
        ("EDT-E-0014", "link0")
    ]
    assert codes_and_subjects(remove_link_findings(conf(), 0, make_link_facts())) == [("EDT-I-0015", "link0")]


def test_change_link_requires_an_existing_link_and_another_link_that_connects_all_nodes() -> None:
    assert codes_and_subjects(change_link_findings(conf(), 1, {"pve02": "10.79.0.2"}, make_link_facts())) == []
    found = codes_and_subjects(change_link_findings(conf(), 1, addresses(), make_link_facts(cut={("pve01", 0)})))
    assert found == [("EDT-E-0013", "pve01-pve02"), ("EDT-E-0013", "pve01-pve03")]
    assert codes_and_subjects(change_link_findings(conf(), 5, addresses(), make_link_facts())) == [
        ("EDT-E-0006", "link5")
    ]


def test_change_link_requires_ping_replies_only_for_node_pairs_with_a_new_address() -> None:
    link_facts = replace(make_link_facts(), answered=())
    found = codes_and_subjects(change_link_findings(conf(), 1, {"pve02": "10.79.0.2"}, link_facts))
    assert [subject for code, subject in found if code == "EDT-E-0012"] == [
        "pve01-pve02",
        "pve02-pve01",
        "pve02-pve03",
        "pve03-pve02",
    ]


def test_changing_the_only_link_requires_an_extra_link_with_different_addresses() -> None:
    alone = make_link_facts(links=1)
    assert {code for code, _ in codes_and_subjects(change_link_findings(conf(links=1), 0, addresses(80), alone))} == {
        "EDT-E-0013"
    }
    assert (
        codes_and_subjects(change_link_findings(conf(links=1), 0, addresses(80), alone, extra_link=(1, addresses(81))))
        == []
    )
    shared = change_link_findings(conf(links=1), 0, addresses(80), alone, extra_link=(1, addresses(80)))
    assert {code for code, _ in codes_and_subjects(shared)} == {"EDT-E-0009"}


def test_add_link_refuses_a_corosync_conf_with_an_inline_comment() -> None:
    broken = conf(totem="token: 5000 # more")
    assert [code for code, _ in codes_and_subjects(add_link_findings(broken, 2, addresses(), make_link_facts()))] == [
        "EDT-E-0005"
    ]
