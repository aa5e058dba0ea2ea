"""Tests for cluster fingerprints.

A fingerprint distinguishes clusters of the same name, and still matches its cluster after changes such as a join.
"""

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

KEY, OTHER_KEY = "a" * 64, "b" * 64
CA, FOREIGN_CA, STANDALONE_CA = "1" * 64, "2" * 64, "3" * 64


def make_fingerprint(authkey: str = "", *authorities: str) -> ClusterFingerprint:
    return ClusterFingerprint(authkey, authorities)


MEMBER, FOREIGN_MEMBER = make_fingerprint(KEY, CA), make_fingerprint(OTHER_KEY, FOREIGN_CA)
SAME, ANOTHER, NOT_KNOWN = ClusterMatch.SAME, ClusterMatch.ANOTHER, ClusterMatch.NOT_KNOWN


@pytest.mark.parametrize(
    ("stored", "reported", "expected"),
    [
        pytest.param(MEMBER, [MEMBER] * 3, SAME, id="the same cluster"),
        pytest.param(MEMBER, [FOREIGN_MEMBER] * 3, ANOTHER, id="another cluster with the same name"),
        pytest.param(MEMBER, [make_fingerprint(KEY, FOREIGN_CA)] * 3, SAME, id="CA was renewed"),
        pytest.param(MEMBER, [make_fingerprint(KEY)], SAME, id="/etc/pve hangs"),
        pytest.param(make_fingerprint(KEY), [MEMBER], SAME, id="/etc/pve hung when the run started"),
        pytest.param(MEMBER, [make_fingerprint(OTHER_KEY, CA)] * 3, ANOTHER, id="authkey was replaced"),
        pytest.param(MEMBER, [MEMBER, MEMBER, make_fingerprint(OTHER_KEY, CA)], SAME, id="one node's key is damaged"),
        pytest.param(MEMBER, [MEMBER, make_fingerprint(OTHER_KEY, CA)], SAME, id="one of two nodes' keys is damaged"),
        pytest.param(MEMBER, [MEMBER, FOREIGN_MEMBER, MEMBER], SAME, id="one node came from another cluster"),
        pytest.param(
            FOREIGN_MEMBER, [MEMBER, FOREIGN_MEMBER, MEMBER], ANOTHER, id="run belongs to a node's former cluster"
        ),
        pytest.param(MEMBER, [MEMBER, FOREIGN_MEMBER], NOT_KNOWN, id="two nodes in two clusters"),
        pytest.param(make_fingerprint("", CA), [make_fingerprint("", CA)], SAME, id="same standalone node"),
        pytest.param(
            make_fingerprint("", CA), [make_fingerprint("", FOREIGN_CA)], ANOTHER, id="another standalone node"
        ),
        pytest.param(
            make_fingerprint("", CA, STANDALONE_CA),
            [MEMBER, make_fingerprint("", STANDALONE_CA)],
            SAME,
            id="cluster.create, authkey generated",
        ),
        pytest.param(
            make_fingerprint(KEY, CA, STANDALONE_CA),
            [MEMBER, make_fingerprint("", STANDALONE_CA)],
            SAME,
            id="cluster.join, before",
        ),
        pytest.param(
            make_fingerprint(KEY, CA, STANDALONE_CA),
            [MEMBER, make_fingerprint(KEY, STANDALONE_CA)],
            SAME,
            id="cluster.join, midway",
        ),
        pytest.param(make_fingerprint(KEY, CA, STANDALONE_CA), [MEMBER, MEMBER], SAME, id="cluster.join, after"),
        pytest.param(MEMBER, [make_fingerprint("", CA)], SAME, id="cluster.reset, authkey deleted"),
        pytest.param(MEMBER, [UNKNOWN_FINGERPRINT, UNKNOWN_FINGERPRINT], NOT_KNOWN, id="fingerprints are unreadable"),
        pytest.param(MEMBER, [], NOT_KNOWN, id="no node responds"),
        pytest.param(UNKNOWN_FINGERPRINT, [MEMBER] * 3, NOT_KNOWN, id="record has no fingerprint"),
    ],
)
def test_stored_fingerprint_is_classified_as_this_cluster_another_cluster_or_unknown(
    stored: ClusterFingerprint, reported: list[ClusterFingerprint], expected: ClusterMatch
) -> None:
    by_name = {f"pve{number:02d}": fingerprint for number, fingerprint in enumerate(reported, 1)}

    judgement = compare_with_cluster(stored, by_name, list(by_name))

    assert judgement.match is expected
    assert bool(judgement.reason) is (expected is not SAME)


def test_fingerprint_comparison_ignores_nodes_that_are_not_members_yet() -> None:
    reported = {
        "pve01": MEMBER,
        "pve02": make_fingerprint("", STANDALONE_CA),
        "pve03": make_fingerprint("", FOREIGN_CA),
    }

    assert compare_with_cluster(MEMBER, reported, ["pve01"]).match is SAME


def test_fingerprint_mismatch_distinguishes_a_replaced_authkey_from_another_cluster() -> None:
    assert (
        "the authkey was replaced"
        in compare_with_cluster(MEMBER, {"pve01": make_fingerprint(OTHER_KEY, CA)}, ["pve01"]).reason
    )
    assert "replaced" not in compare_with_cluster(MEMBER, {"pve01": FOREIGN_MEMBER}, ["pve01"]).reason


@pytest.mark.parametrize(
    ("nodes", "cluster"),
    [
        ([], UNKNOWN_FINGERPRINT),
        ([MEMBER, make_fingerprint("", STANDALONE_CA)], make_fingerprint(KEY, CA, STANDALONE_CA)),
        ([FOREIGN_MEMBER, MEMBER, MEMBER], MEMBER),
        ([MEMBER, FOREIGN_MEMBER], MEMBER),
        ([make_fingerprint("", STANDALONE_CA), make_fingerprint("", CA)], make_fingerprint("", CA, STANDALONE_CA)),
    ],
)
def test_majority_fingerprint_is_that_of_the_cluster_with_the_most_nodes(
    nodes: list[ClusterFingerprint], cluster: ClusterFingerprint
) -> None:
    assert majority_fingerprint(nodes) == cluster


@given(st.sampled_from(["", KEY]), st.lists(st.sampled_from([CA, FOREIGN_CA, STANDALONE_CA]), unique=True))
def test_fingerprint_text_has_no_whitespace_and_parses_back_unchanged(authkey: str, authorities: list[str]) -> None:
    fingerprint = make_fingerprint(authkey, *authorities)

    assert read_fingerprint(f"{fingerprint.text}\n") == fingerprint
    assert not set(" \t\n") & set(fingerprint.text)
