"""Tests for deriving, from the survivors' membership histories, when a node left and how long it has lacked quorum."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from pvefleet.facts.quorum.memberships import Formation
from pvefleet.model.quorum.departure import left_all_peers_at, left_peer_at, seconds_without_quorum

NOW = 1000.0
LOST = 3
THREE_VOTES = {1: 1, 2: 1, 3: 1}


def history(*formed: tuple[float, set[int]] | tuple[float, set[int], set[int]]) -> list[Formation]:
    """Build a membership history, oldest first, from tuples of age in seconds, members and optionally joined nodes."""
    return [Formation(NOW - row[0], frozenset(row[1]), frozenset(row[2] if len(row) > 2 else ())) for row in formed]


def time_without_quorum(*histories: Sequence[Formation], votes: dict[int, int] = THREE_VOTES) -> float:
    return seconds_without_quorum([(NOW, formations) for formations in histories], LOST, votes)


ALL_MEMBERS = (900, {1, 2, 3})
NODE_3_LEFT = (200, {1, 2})


class TestLeftPeerAt:
    def test_departure_time_is_that_of_the_first_membership_without_the_node(self) -> None:
        assert left_peer_at(history(ALL_MEMBERS, NODE_3_LEFT, (90, {1, 2}), (5, {1})), LOST) == NOW - 200

    def test_current_member_has_no_departure_time(self) -> None:
        assert left_peer_at(history(NODE_3_LEFT, (5, {1, 2, 3})), LOST) is None

    def test_departure_time_is_that_of_the_latest_departure_if_the_node_rejoined_in_between(self) -> None:
        assert left_peer_at(history(NODE_3_LEFT, (90, {1, 2, 3}), (60, {1, 2})), LOST) == NOW - 60


class TestLeftAllPeersAt:
    def test_cluster_departure_time_is_when_the_last_peer_lost_the_node(self) -> None:
        """Node 1 was isolated long before node 3 died, so its history does not show when node 3 died."""
        cut_off = history(ALL_MEMBERS, (500, {1}), (100, {1, 2}, {2}))
        assert left_all_peers_at({1: cut_off, 2: history(ALL_MEMBERS, (500, {2, 3}), (200, {2}))}, LOST) == NOW - 200

    def test_later_corosync_restart_on_a_peer_does_not_delay_the_departure_time(self) -> None:
        assert left_all_peers_at({1: history(ALL_MEMBERS, NODE_3_LEFT), 2: history((30, {1, 2}))}, LOST) == NOW - 200

    def test_departure_time_is_the_restart_of_a_peer_that_may_have_been_with_the_node_until_then(self) -> None:
        assert left_all_peers_at({1: history(ALL_MEMBERS, (500, {1})), 2: history((30, {1, 2}))}, LOST) == NOW - 30

    def test_departure_time_is_the_latest_restart_if_corosync_was_restarted_on_all_peers(self) -> None:
        assert left_all_peers_at({1: history((60, {1})), 2: history((30, {1, 2}))}, LOST) == NOW - 30

    def test_cluster_departure_time_is_none_if_no_peer_has_lost_the_node(self) -> None:
        assert left_all_peers_at({1: history(ALL_MEMBERS)}, LOST) is None
        assert left_all_peers_at({}, LOST) is None


class TestSecondsWithoutQuorum:
    def test_time_without_quorum_counts_from_when_the_node_left_the_membership(self) -> None:
        assert time_without_quorum(history(ALL_MEMBERS, NODE_3_LEFT)) == 200

    def test_time_without_quorum_is_not_reset_when_the_survivors_form_the_same_membership_again(self) -> None:
        assert time_without_quorum(history(ALL_MEMBERS, NODE_3_LEFT, (100, {1, 2}), (3, {1, 2}))) == 200

    def test_time_without_quorum_is_not_reset_by_a_split_if_both_survivors_histories_exclude_the_node(self) -> None:
        """One survivor stalls for ten seconds. The other survivor is alone until the first one rejoins."""
        first = history(ALL_MEMBERS, NODE_3_LEFT, (60, {1}), (50, {1, 2}, {2}))
        second = history(ALL_MEMBERS, NODE_3_LEFT, (50, {1, 2}, {1}))
        assert time_without_quorum(first, second) == 200

    def test_time_without_quorum_restarts_when_a_survivor_with_an_unknown_history_rejoins(self) -> None:
        assert time_without_quorum(history(ALL_MEMBERS, NODE_3_LEFT, (60, {1}), (50, {1, 2}, {2}))) == 50

    def test_time_without_quorum_restarts_when_an_unread_survivor_leaves_and_rejoins_in_one_membership(self) -> None:
        assert time_without_quorum(history(ALL_MEMBERS, NODE_3_LEFT, (50, {1, 2}, {2}))) == 50

    def test_time_without_quorum_counts_from_the_end_of_a_later_membership_with_the_lost_node(self) -> None:
        first = history(ALL_MEMBERS, NODE_3_LEFT, (60, {1}), (50, {1, 2}, {2}))
        second = history(ALL_MEMBERS, NODE_3_LEFT, (58, {2, 3}, {3}), (50, {1, 2}, {1}))
        assert time_without_quorum(first, second) == 50

    @pytest.mark.parametrize("now", [(10, {1}), (10, {1, 2, 3})])
    def test_time_without_quorum_is_zero_if_the_lost_node_may_be_quorate_now(self, now: tuple[float, set[int]]) -> None:
        assert time_without_quorum(history(ALL_MEMBERS, NODE_3_LEFT, now)) == 0

    def test_time_without_quorum_does_not_reach_back_before_the_first_known_membership(self) -> None:
        assert time_without_quorum(history((40, {1, 2}))) == 40
        assert time_without_quorum([]) == 0

    def test_time_without_quorum_keeps_counting_if_the_missing_nodes_hold_exactly_half_the_votes(self) -> None:
        assert (
            time_without_quorum(history((300, {1, 2, 3, 4}), (200, {1, 2})), votes=dict.fromkeys(range(1, 5), 1)) == 200
        )

    def test_time_without_quorum_is_not_affected_by_clock_skew_between_the_survivors(self) -> None:
        slow = [
            Formation(formation.since - 500, formation.members, formation.joined)
            for formation in history(ALL_MEMBERS, NODE_3_LEFT, (9, {2}, {2}))
        ]
        assert (
            seconds_without_quorum(
                [(NOW, history(ALL_MEMBERS, NODE_3_LEFT, (9, {1}))), (NOW - 500, slow)], LOST, THREE_VOTES
            )
            == 200
        )
