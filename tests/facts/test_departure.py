"""Which memberships a node's corosync has formed, from the lines that a real one leaves in its journal."""

from __future__ import annotations

import pytest

from pvefleet.facts.memberships import Formation, parse_formations
from pvefleet.facts.observation import Seen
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


def read(journal: str) -> Seen[tuple[Formation, ...]]:
    """What is made of a journal, which is asked for with its newest line first."""
    newest_first = "".join(reversed(journal.splitlines(keepends=True)))
    return parse_formations(Answers({"memberships": Answer(0, newest_first.encode(), b"")}, NOW - 1, NOW))


def formed(since: float, members: set[int], joined: set[int] = set()) -> Formation:  # noqa: B006
    return Formation(since, frozenset(members), frozenset(joined))


def test_each_with_its_members_and_who_came_from_elsewhere() -> None:
    assert read(LOST_A_PEER_AND_STALLED).value == (
        formed(600.3, {2}, {2}),
        formed(604.2, {1, 2, 3}, {1, 3}),
        formed(610.2, {1, 2}),
        formed(620.2, {1, 2}),
        formed(630.2, {1, 2}, {1}),
    )


def test_what_was_before_the_last_start_does_not_count() -> None:
    again = LOST_A_PEER_AND_STALLED + "700.1 pve02 corosync[77]:   [MAIN  ] Corosync Cluster Engine 3.1.9 starting up\n"
    assert read(again + "700.2 pve02 corosync[77]:   [QUORUM] Members[1]: 2\n").value == (formed(700.2, {2}),)
    assert read(again).value is None


def test_a_long_list_goes_on_in_the_next_line() -> None:
    journal = "600.1 a corosync[1]:   [QUORUM] Members[4]: 10 11\\\n600.2 a corosync[1]:   [QUORUM] Members[4]: 12 13\n"
    assert read(journal).value == (formed(600.2, {10, 11, 12, 13}),)


def test_a_journal_that_begins_after_the_last_change_limits_its_time() -> None:
    assert read("600.1 pve02 systemd[1]: Started session 7 of User root.\n").value == (formed(600.1, set()),)


@pytest.mark.parametrize("journal", ["", "-- No entries --\n", "1060.5 pve01 corosync[9]:   [QUORUM] Members[1]: 1\n"])
def test_nothing_is_known_without_a_line_or_with_one_from_the_future(journal: str) -> None:
    assert read(journal).value is None
