"""Since when a node is away, and for how long it cannot have had quorum, whatever its survivors did meanwhile."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from pvefleet.cluster.departure import left_all_peers_at, left_peer_at, seconds_without_quorum
from pvefleet.facts.memberships import Formation

NOW = 1000.0
LOST = 3
THREE = {1: 1, 2: 1, 3: 1}


def history(*formed: tuple[float, set[int]] | tuple[float, set[int], set[int]]) -> list[Formation]:
    """Memberships by the seconds since they were formed, the oldest first, with who joined in them."""
    return [Formation(NOW - one[0], frozenset(one[1]), frozenset(one[2] if len(one) > 2 else ())) for one in formed]


def powerless(*histories: Sequence[Formation], votes: dict[int, int] = THREE) -> float:
    return seconds_without_quorum([(NOW, one) for one in histories], LOST, votes)


WHOLE = (900, {1, 2, 3})
LEFT = (200, {1, 2})


class TestAwaySince:
    def test_the_first_membership_without_it_counts_not_the_last(self) -> None:
        assert left_peer_at(history(WHOLE, LEFT, (90, {1, 2}), (5, {1})), LOST) == NOW - 200

    def test_a_member_is_not_away(self) -> None:
        assert left_peer_at(history(LEFT, (5, {1, 2, 3})), LOST) is None

    def test_it_may_have_come_back_in_between(self) -> None:
        assert left_peer_at(history(LEFT, (90, {1, 2, 3}), (60, {1, 2})), LOST) == NOW - 60


class TestMissedSince:
    def test_the_last_one_to_lose_it_decides(self) -> None:
        """1 was cut off long before 3 died: what it missed since then says nothing of 3."""
        cut_off = history(WHOLE, (500, {1}), (100, {1, 2}, {2}))
        assert left_all_peers_at({1: cut_off, 2: history(WHOLE, (500, {2, 3}), (200, {2}))}, LOST) == NOW - 200

    def test_a_peer_that_was_restarted_later_does_not_make_the_end_later(self) -> None:
        assert left_all_peers_at({1: history(WHOLE, LEFT), 2: history((30, {1, 2}))}, LOST) == NOW - 200

    def test_unless_it_may_have_had_the_node_with_it_until_then(self) -> None:
        assert left_all_peers_at({1: history(WHOLE, (500, {1})), 2: history((30, {1, 2}))}, LOST) == NOW - 30

    def test_where_all_were_restarted_the_later_one_is_the_limit(self) -> None:
        assert left_all_peers_at({1: history((60, {1})), 2: history((30, {1, 2}))}, LOST) == NOW - 30

    def test_where_nobody_misses_it_there_is_no_end(self) -> None:
        assert left_all_peers_at({1: history(WHOLE)}, LOST) is None
        assert left_all_peers_at({}, LOST) is None


class TestWithoutQuorum:
    def test_since_it_left(self) -> None:
        assert powerless(history(WHOLE, LEFT)) == 200

    def test_survivors_that_form_their_membership_anew_do_not_begin_the_time_anew(self) -> None:
        assert powerless(history(WHOLE, LEFT, (100, {1, 2}), (3, {1, 2}))) == 200

    def test_survivors_that_lose_each_other_vouch_for_themselves(self) -> None:
        """One of them stalls for ten seconds: the other is alone meanwhile, and takes it in again."""
        one = history(WHOLE, LEFT, (60, {1}), (50, {1, 2}, {2}))
        other = history(WHOLE, LEFT, (50, {1, 2}, {1}))
        assert powerless(one, other) == 200

    def test_a_survivor_that_nobody_can_ask_may_have_been_with_it_while_it_was_missed(self) -> None:
        assert powerless(history(WHOLE, LEFT, (60, {1}), (50, {1, 2}, {2}))) == 50

    def test_nor_is_one_vouched_for_that_was_missed_and_back_before_anybody_noticed(self) -> None:
        assert powerless(history(WHOLE, LEFT, (50, {1, 2}, {2}))) == 50

    def test_one_that_was_with_it_says_so_itself(self) -> None:
        one = history(WHOLE, LEFT, (60, {1}), (50, {1, 2}, {2}))
        other = history(WHOLE, LEFT, (58, {2, 3}, {3}), (50, {1, 2}, {1}))
        assert powerless(one, other) == 50

    @pytest.mark.parametrize("now", [(10, {1}), (10, {1, 2, 3})])
    def test_it_may_have_quorum_now(self, now: tuple[float, set[int]]) -> None:
        assert powerless(history(WHOLE, LEFT, now)) == 0

    def test_nobody_knows_what_was_before_the_first_membership(self) -> None:
        assert powerless(history((40, {1, 2}))) == 40
        assert powerless([]) == 0

    def test_a_half_of_the_votes_is_no_quorum(self) -> None:
        assert powerless(history((300, {1, 2, 3, 4}), (200, {1, 2})), votes=dict.fromkeys(range(1, 5), 1)) == 200

    def test_clocks_that_differ_do_not_matter(self) -> None:
        slow = [Formation(one.since - 500, one.members, one.joined) for one in history(WHOLE, LEFT, (9, {2}, {2}))]
        assert seconds_without_quorum([(NOW, history(WHOLE, LEFT, (9, {1}))), (NOW - 500, slow)], LOST, THREE) == 200
