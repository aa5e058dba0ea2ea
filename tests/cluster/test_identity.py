"""Is it the cluster that is meant? A node of another one is found, whatever the two are called."""

from __future__ import annotations

import pytest

from pvefleet.cluster.identity import identity_findings
from tests.support.world import World

KEY, AUTHORITY = "b" * 64, "d" * 64


@pytest.mark.parametrize(
    ("authkey", "authority", "found"),
    [
        pytest.param(KEY, AUTHORITY, ["CFG-E-0004"], id="from another cluster of that name"),
        pytest.param(KEY, None, [], id="its key is damaged"),
        pytest.param(None, AUTHORITY, [], id="it has not seen the new authority"),
    ],
)
def test_a_node_of_another_cluster_of_that_name(authkey: str | None, authority: str | None, found: list[str]) -> None:
    world = World(3)
    if authkey:
        world["pve02"].overrides["authkey"] = (0, f"{authkey}  /etc/corosync/authkey\n", "")
    if authority:
        world["pve02"].authority = authority

    assert [one.code for one in identity_findings(world.facts())] == found


def test_which_of_two_nodes_is_the_stranger_quorum_decides() -> None:
    world = World(2)
    world["pve01"].overrides["authkey"] = (0, f"{KEY}  /etc/corosync/authkey\n", "")
    world["pve01"].authority, world["pve01"].part, world.expected = AUTHORITY, 1, 1

    (finding,) = identity_findings(world.facts())

    assert finding.subject == "pve02"
    assert finding.evidence == (
        "cluster fingerprint: authkey aaaaaaaaaaaa on pve02, authkey bbbbbbbbbbbb on other nodes",
    )
