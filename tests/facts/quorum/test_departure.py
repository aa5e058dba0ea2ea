"""Tests for parsing the membership history of a node from the lines that corosync writes to the journal."""

from __future__ import annotations

import pytest

from pvefleet.facts.observation import Seen
from pvefleet.facts.quorum.memberships import Formation, parse_formations
from pvefleet.facts.sources import Answer, Answers

NOW = 1000.0

LOST_A_PEER_AND_STALLED = """\
600.1 pve02 corosync[19]:   [MAIN  ] Corosync Cluster Engine 3.1.9 starting up
600.2 pve02 corosync[19]:   [TOTEM ] A new membership (2.5) was formed. Members joined: 2
600.3 pve02 corosync[19]:   [QUORUM] Members[1]: 2
604.1 pve02 corosync[19]:   [TOTEM ] A new membership (1.d) was formed. Members joined: 1 3
604.2 pve02 corosync[19]:   [QUORUM] Members[3]: 1 2 3
610.1 pve02 corosync[19]:   [TOTEM ] A new membership (1.11) was formed. Members left: 3
610.2 pve02 corosync[19]:   [QUORUM] Members[2]: 1 2
620.1 pve02 corosync[19]:   [TOTEM ] A new membership (1.15) was formed. Members
620.2 pve02 corosync[19]:   [QUORUM] Members[2]: 1 2
630.1 pve02 corosync[19]:   [TOTEM ] A new membership (1.19) was formed. Members joined: 1 left: 1
630.2 pve02 corosync[19]:   [QUORUM] Members[2]: 1 2
"""


def parse_journal(journal: str) -> Seen[tuple[Formation, ...]]:
    """Parse *journal* in the order in which the source returns it, newest line first."""
    newest_first = "".join(reversed(journal.splitlines(keepends=True)))
    return parse_formations(Answers({"memberships": Answer(0, newest_first.encode(), b"")}, NOW - 1, NOW))


def make_formation(since: float, members: set[int], joined: set[int] = set()) -> Formation:  # noqa: B006
    return Formation(since, frozenset(members), frozenset(joined))


def test_membership_history_lists_the_members_and_joined_nodes_of_each_membership() -> None:
    assert parse_journal(LOST_A_PEER_AND_STALLED).value == (
        make_formation(600.3, {2}, {2}),
        make_formation(604.2, {1, 2, 3}, {1, 3}),
        make_formation(610.2, {1, 2}),
        make_formation(620.2, {1, 2}),
        make_formation(630.2, {1, 2}, {1}),
    )


def test_membership_history_ignores_lines_before_the_last_corosync_start() -> None:
    again = LOST_A_PEER_AND_STALLED + "700.1 pve02 corosync[77]:   [MAIN  ] Corosync Cluster Engine 3.1.9 starting up\n"
    assert parse_journal(again + "700.2 pve02 corosync[77]:   [QUORUM] Members[1]: 2\n").value == (
        make_formation(700.2, {2}),
    )
    assert parse_journal(again).or_none is None


def test_membership_history_joins_a_member_list_that_continues_on_the_next_line() -> None:
    journal = "600.1 a corosync[1]:   [QUORUM] Members[4]: 10 11\\\n600.2 a corosync[1]:   [QUORUM] Members[4]: 12 13\n"
    assert parse_journal(journal).value == (make_formation(600.2, {10, 11, 12, 13}),)


def test_journal_without_a_membership_line_gives_its_start_as_the_bound_of_the_last_change() -> None:
    assert parse_journal("600.1 pve02 systemd[1]: Started session 7 of User root.\n").value == (
        make_formation(600.1, set()),
    )


@pytest.mark.parametrize("journal", ["", "-- No entries --\n", "1060.5 pve01 corosync[9]:   [QUORUM] Members[1]: 1\n"])
def test_membership_history_is_unknown_if_the_journal_is_empty_or_has_a_future_timestamp(journal: str) -> None:
    assert parse_journal(journal).or_none is None
