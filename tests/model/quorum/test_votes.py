"""Tests for vote arithmetic: which node may stop, which values ``pvecm expected`` accepts, and the restart order."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parsers.corosync_quorumtool import Member, QdeviceRow, QuorumStatus
from pvefleet.core.errors import UnreachableReason
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.corosync import SETTINGS
from pvefleet.model.quorum.votes import (
    corosync_restart_order,
    corosync_stop_findings,
    expected_range,
    expected_range_findings,
    keeps_quorum_without,
    votes_left,
)
from tests.support.in_memory.world import make_corosync_world


def make_quorum_status(
    votes: dict[int, int],
    *,
    expected: int | None = None,
    needed: int | None = None,
    qdevice: int = 0,
    flags: tuple[str, ...] = (),
) -> QuorumStatus:
    """Return the quorum status as the node with the lowest ID reports it, with the members' and the QDevice's votes."""
    total = sum(votes.values()) + qdevice
    expected = total if expected is None else expected
    needed = expected // 2 + 1 if needed is None else needed
    quorate = total >= needed
    local_id = min(votes)
    return QuorumStatus(
        date="",
        provider="corosync_votequorum",
        node_count=len(votes),
        nodeid=local_id,
        ring_id=f"{local_id}.d",
        quorate=quorate,
        expected_votes=expected,
        highest_expected=expected,
        total_votes=total,
        quorum=needed,
        blocked=not quorate,
        flags=(*(("Quorate",) if quorate else ()), *(("Qdevice",) if qdevice else ()), *flags),
        members=tuple(Member(nodeid, number, "", nodeid == local_id) for nodeid, number in votes.items()),
        qdevice=QdeviceRow(qdevice, None, "Qdevice") if qdevice else None,
        extra=(),
    )


ONE_VOTE_EACH = dict.fromkeys((1, 2, 3), 1)


@pytest.mark.parametrize(
    ("view", "stops", "left", "quorate"),
    [
        pytest.param(make_quorum_status(ONE_VOTE_EACH), 3, 2, True, id="one of three nodes stops"),
        pytest.param(make_quorum_status({1: 1, 2: 1}, expected=3), 2, 1, False, id="second of three nodes stops"),
        pytest.param(make_quorum_status({1: 1, 2: 1}), 2, 1, False, id="one of two nodes stops"),
        pytest.param(
            make_quorum_status({1: 1, 2: 1}, needed=1, flags=("2Node",)), 2, 1, True, id="two nodes with two_node"
        ),
        pytest.param(make_quorum_status({1: 1, 2: 1}, qdevice=1), 2, 2, True, id="two nodes with a QDevice"),
        pytest.param(make_quorum_status({1: 1, 2: 1}, expected=3), 2, 1, False, id="two nodes with an offline QDevice"),
        pytest.param(make_quorum_status(dict.fromkeys(range(1, 5), 1)), 4, 3, True, id="one of four nodes stops"),
        pytest.param(make_quorum_status({1: 1, 2: 1, 3: 1}, expected=4), 3, 2, False, id="second of four nodes stops"),
        pytest.param(
            make_quorum_status({1: 1, 2: 1, 3: 1}, expected=4, qdevice=1),
            3,
            3,
            True,
            id="second of three nodes stops with a QDevice",
        ),
        pytest.param(make_quorum_status({1: 3, 2: 1, 3: 1}), 1, 2, False, id="node with three of five votes stops"),
        pytest.param(make_quorum_status({1: 3, 2: 1, 3: 1}), 3, 4, True, id="node with one of five votes stops"),
        pytest.param(make_quorum_status({1: 1, 2: 1, 3: 0}), 3, 2, True, id="node without a vote stops"),
        pytest.param(
            replace(make_quorum_status(ONE_VOTE_EACH), quorate=False),
            3,
            2,
            False,
            id="wait_for_all still blocks quorum",
        ),
        pytest.param(make_quorum_status(ONE_VOTE_EACH), 9, 3, True, id="non-member stops"),
        pytest.param(
            make_quorum_status(ONE_VOTE_EACH, expected=5, flags=("LastManStanding",)),
            3,
            2,
            False,
            id="last_man_standing has not lowered expected votes",
        ),
    ],
)
def test_votes_left_gives_the_remaining_votes_and_quorum_after_a_node_stops(
    view: QuorumStatus, stops: int, left: int, quorate: bool
) -> None:
    after = votes_left(view, stops)
    assert (after.left, after.quorate) == (left, quorate)
    assert quorate or after.reason


@pytest.mark.parametrize(
    ("stops", "kind", "quorate"), [(4, 1, True), (1, 1, False), (4, None, False), (4, 2, False), (4, 3, False)]
)
def test_auto_tie_breaker_keeps_quorum_only_in_lowest_id_mode_while_that_node_remains(
    stops: int, kind: int | None, quorate: bool
) -> None:
    """Four of six votes are needed; three are left, and the lowest node id wins a tie."""
    view = make_quorum_status(dict.fromkeys((1, 2, 3, 4), 1), expected=6, flags=("AutoTieBreaker",))
    assert votes_left(view, stops, tie_breaker=kind).quorate is quorate


@pytest.mark.slow
@given(st.dictionaries(st.integers(1, 40), st.integers(0, 5), min_size=2, max_size=16), st.integers(0, 3), st.data())
def test_cluster_stays_quorate_after_a_stop_only_with_a_majority_of_the_expected_votes(
    votes: dict[int, int], qdevice: int, data: st.DataObject
) -> None:
    expected = sum(votes.values()) + qdevice + data.draw(st.integers(0, 5))
    view = make_quorum_status(votes, expected=expected, qdevice=qdevice)
    stopped = data.draw(st.sampled_from(sorted(votes)))

    after = votes_left(view, stopped)

    rest = sum(number for nodeid, number in votes.items() if nodeid != stopped) + qdevice
    assert after.left == rest
    assert after.quorate == (rest * 2 > expected)
    assert not after.quorate or view.quorate, "stopping a node cannot create quorum"


def stop_refusals(facts: ClusterFacts, node: str) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in corosync_stop_findings(facts, node)]


def test_stopping_one_node_keeps_quorum_in_a_three_node_but_not_a_two_node_cluster() -> None:
    assert stop_refusals(make_corosync_world(3).facts(), "pve02") == []
    assert keeps_quorum_without(make_corosync_world(3).facts(), node="pve02").met
    verdict = keeps_quorum_without(make_corosync_world(2).facts(), node="pve02")
    assert not verdict.met
    assert "pve01: 1 vote would remain, quorum needs 2" in verdict.why


def test_stopping_corosync_on_a_second_of_three_nodes_is_refused() -> None:
    world = make_corosync_world(3)
    world["pve03"].corosync = "stopped"
    assert stop_refusals(world.facts(), "pve02") == [("VOT-E-0002", "pve03"), ("VOT-E-0001", "pve02")]


def test_stopping_corosync_is_refused_while_another_member_is_unreachable() -> None:
    world = make_corosync_world(5)
    world["pve04"].unreachable = UnreachableReason.TIMEOUT
    assert stop_refusals(world.facts(), "pve02") == [("VOT-E-0002", "pve04")]
    assert stop_refusals(world.facts(), "pve04") == [], "the node that stops may be unreachable"


def test_stopping_corosync_is_refused_if_a_member_is_missing_from_hosts_toml() -> None:
    world = make_corosync_world(3)
    world.listed = ["pve01", "pve02"]
    assert stop_refusals(world.facts(), "pve02") == [("VOT-E-0002", "pve03")]


def test_stopping_corosync_is_refused_in_a_partitioned_cluster() -> None:
    world = make_corosync_world(5)
    world["pve05"].partition = 1
    assert stop_refusals(world.facts(), "pve01") == [("VOT-E-0003", "pve01")]


def test_stopping_corosync_is_refused_on_a_node_that_is_not_a_member() -> None:
    assert stop_refusals(make_corosync_world(3).facts(), "pve09") == [("VOT-E-0002", "pve09")]


def test_stopping_corosync_is_refused_if_votequorum_reports_an_unknown_flag() -> None:
    world = make_corosync_world(3)
    world.quorum_flags = "Weighted "
    assert {code for code, _ in stop_refusals(world.facts(), "pve02")} == {"VOT-E-0005"}


def test_stopping_corosync_is_refused_with_wait_for_all_while_another_node_is_offline() -> None:
    world = make_corosync_world(5)
    world.quorum_flags = "WaitForAll "
    assert stop_refusals(world.facts(), "pve01") == []
    world["pve05"].corosync = "stopped"
    assert ("VOT-E-0004", "pve01") in stop_refusals(world.facts(), "pve01")


def test_quorum_loss_finding_for_stopping_corosync_cannot_be_accepted() -> None:
    assert not any(finding.acceptable for finding in corosync_stop_findings(make_corosync_world(2).facts(), "pve01"))


# ---- pvecm expected


@pytest.mark.parametrize(
    ("view", "refused", "accepted"),
    [
        # Observed with corosync and three votes present: it rejected 1 and 7 and accepted 5.
        (make_quorum_status(ONE_VOTE_EACH), (1, 2, 6, 7), (3, 4, 5)),
        # With one of three nodes present, 1 restores quorum. corosync accepts 2, but that does not restore quorum.
        (make_quorum_status({1: 1}, expected=3), (0, 2, 3), (1,)),
        (make_quorum_status({1: 1, 2: 1}, expected=5), (1, 4, 5), (2, 3)),
        (make_quorum_status({1: 1}, expected=3, qdevice=1), (1, 4), (2, 3)),
    ],
)
def test_expected_votes_outside_the_range_that_gives_quorum_are_refused(
    view: QuorumStatus, refused: tuple[int, ...], accepted: tuple[int, ...]
) -> None:
    for wanted in refused:
        (finding,) = expected_range_findings(view, wanted, "lab")
        assert finding.code == "VOT-E-0006"
        assert finding.evidence
    for wanted in accepted:
        assert list(expected_range_findings(view, wanted, "lab")) == []


@pytest.mark.slow
@given(st.dictionaries(st.integers(1, 40), st.integers(1, 5), min_size=1, max_size=8), st.integers(0, 60))
def test_every_value_in_the_expected_votes_range_makes_the_present_votes_a_majority(
    votes: dict[int, int], missing: int
) -> None:
    view = make_quorum_status(votes, expected=sum(votes.values()) + missing)
    valid = expected_range(view, configured=view.expected_votes)
    for wanted in range(valid.lowest, valid.highest + 1):
        assert view.total_votes >= wanted // 2 + 1
    assert view.total_votes < (valid.highest + 1) // 2 + 1
    assert any(str(valid.lowest) in line for line in valid.explained())


# ---- Restart order


def test_corosync_restart_order_starts_with_unarmed_nodes_and_ends_with_the_crm_master() -> None:
    world = make_corosync_world(4)
    world.add("vm:100", "pve02")
    # The CRM master is pve01. pve02 runs an HA guest, so its watchdog is armed.
    facts = world.facts(HA, SETTINGS)
    assert corosync_restart_order(facts) == ("pve03", "pve04", "pve02", "pve01")
    assert corosync_restart_order(facts, ("pve01", "pve04")) == ("pve04", "pve01")
    assert corosync_restart_order(facts, ("pve01", "pve04", "pve01")) == ("pve04", "pve01")


def test_crm_master_is_restarted_last_even_if_its_watchdog_is_not_armed() -> None:
    world = make_corosync_world(3)
    world.add("vm:100", "pve02")
    world.armed.discard("pve01")
    assert corosync_restart_order(world.facts(HA, SETTINGS)) == ("pve03", "pve02", "pve01")


def test_corosync_restart_order_follows_the_nodelist_without_ha() -> None:
    assert corosync_restart_order(make_corosync_world(3).facts(HA, SETTINGS)) == ("pve01", "pve02", "pve03")


def test_corosync_restart_order_treats_the_watchdog_of_an_unreachable_node_as_armed() -> None:
    world = make_corosync_world(3)
    world["pve01"].unreachable = UnreachableReason.TIMEOUT
    assert corosync_restart_order(world.facts(HA, SETTINGS)) == ("pve02", "pve03", "pve01")
