"""Whose is it? Clusters of one name are told apart, and a cluster is itself through all that is done to it."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pvefleet.core.fingerprint import (
    UNKNOWN_FINGERPRINT,
    ClusterFingerprint,
    ClusterMatch,
    compare_with_cluster,
    majority_fingerprint,
    read_fingerprint,
)

KEY, OTHER = "a" * 64, "b" * 64
CA, FOREIGN, OWN = "1" * 64, "2" * 64, "3" * 64


def mark(authkey: str = "", *authorities: str) -> ClusterFingerprint:
    return ClusterFingerprint(authkey, authorities)


MEMBER, STRANGER = mark(KEY, CA), mark(OTHER, FOREIGN)
OURS, ANOTHER, NOT_KNOWN = ClusterMatch.OURS, ClusterMatch.ANOTHER, ClusterMatch.NOT_KNOWN


@pytest.mark.parametrize(
    ("noted", "said", "whose"),
    [
        pytest.param(MEMBER, [MEMBER] * 3, OURS, id="the same cluster"),
        pytest.param(MEMBER, [STRANGER] * 3, ANOTHER, id="another one of that name"),
        pytest.param(MEMBER, [mark(KEY, FOREIGN)] * 3, OURS, id="its authority was renewed"),
        pytest.param(MEMBER, [mark(KEY)], OURS, id="/etc/pve hangs"),
        pytest.param(mark(KEY), [MEMBER], OURS, id="/etc/pve hung when it was begun"),
        pytest.param(MEMBER, [mark(OTHER, CA)] * 3, ANOTHER, id="its key was replaced"),
        pytest.param(MEMBER, [MEMBER, MEMBER, mark(OTHER, CA)], OURS, id="one node's key is damaged"),
        pytest.param(MEMBER, [MEMBER, mark(OTHER, CA)], OURS, id="one of two nodes' keys is damaged"),
        pytest.param(MEMBER, [MEMBER, STRANGER, MEMBER], OURS, id="one node came from another cluster"),
        pytest.param(STRANGER, [MEMBER, STRANGER, MEMBER], ANOTHER, id="one node came, and brought it"),
        pytest.param(MEMBER, [MEMBER, STRANGER], NOT_KNOWN, id="two nodes in two clusters"),
        pytest.param(mark("", CA), [mark("", CA)], OURS, id="a node on its own"),
        pytest.param(mark("", CA), [mark("", FOREIGN)], ANOTHER, id="another node on its own"),
        pytest.param(mark("", CA, OWN), [MEMBER, mark("", OWN)], OURS, id="cluster.create, once the key is made"),
        pytest.param(mark(KEY, CA, OWN), [MEMBER, mark("", OWN)], OURS, id="cluster.join, before"),
        pytest.param(mark(KEY, CA, OWN), [MEMBER, mark(KEY, OWN)], OURS, id="cluster.join, midway"),
        pytest.param(mark(KEY, CA, OWN), [MEMBER, MEMBER], OURS, id="cluster.join, after"),
        pytest.param(MEMBER, [mark("", CA)], OURS, id="cluster.reset, once the key is gone"),
        pytest.param(MEMBER, [UNKNOWN_FINGERPRINT, UNKNOWN_FINGERPRINT], NOT_KNOWN, id="nodes that say nothing"),
        pytest.param(MEMBER, [], NOT_KNOWN, id="no node answers"),
        pytest.param(UNKNOWN_FINGERPRINT, [MEMBER] * 3, NOT_KNOWN, id="an older version wrote it"),
    ],
)
def test_whose_it_is(noted: ClusterFingerprint, said: list[ClusterFingerprint], whose: ClusterMatch) -> None:
    by_name = {f"pve{number:02d}": one for number, one in enumerate(said, 1)}

    judgement = compare_with_cluster(noted, by_name, list(by_name))

    assert judgement.match is whose
    assert bool(judgement.reason) is (whose is not OURS)


def test_nodes_that_may_join_later_have_no_say() -> None:
    said = {"pve01": MEMBER, "pve02": mark("", OWN), "pve03": mark("", FOREIGN)}

    assert compare_with_cluster(MEMBER, said, ["pve01"]).match is OURS


def test_a_replaced_key_is_told_from_another_cluster() -> None:
    assert "the authkey was replaced" in compare_with_cluster(MEMBER, {"pve01": mark(OTHER, CA)}, ["pve01"]).reason
    assert "replaced" not in compare_with_cluster(MEMBER, {"pve01": STRANGER}, ["pve01"]).reason


@pytest.mark.parametrize(
    ("nodes", "cluster"),
    [
        ([], UNKNOWN_FINGERPRINT),
        ([MEMBER, mark("", OWN)], mark(KEY, CA, OWN)),
        ([STRANGER, MEMBER, MEMBER], MEMBER),
        ([MEMBER, STRANGER], MEMBER),
        ([mark("", OWN), mark("", CA)], mark("", CA, OWN)),
    ],
)
def test_the_cluster_is_the_one_that_most_nodes_are_in(
    nodes: list[ClusterFingerprint], cluster: ClusterFingerprint
) -> None:
    assert majority_fingerprint(nodes) == cluster


@given(st.sampled_from(["", KEY]), st.lists(st.sampled_from([CA, FOREIGN, OWN]), unique=True))
def test_what_a_lease_says_comes_back(authkey: str, authorities: list[str]) -> None:
    one = mark(authkey, *authorities)

    assert read_fingerprint(f"{one.text}\n") == one
    assert not set(" \t\n") & set(one.text)
