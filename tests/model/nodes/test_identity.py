"""Tests for detecting a node that belongs to another cluster, even if both clusters have the same name."""

from __future__ import annotations

import pytest

from pvefleet.model.nodes.identity import identity_findings
from tests.support.in_memory.world import World

OTHER_AUTHKEY, OTHER_CA = "b" * 64, "d" * 64


@pytest.mark.parametrize(
    ("authkey", "ca", "codes"),
    [
        pytest.param(OTHER_AUTHKEY, OTHER_CA, ["CFG-E-0004"], id="both differ"),
        pytest.param(OTHER_AUTHKEY, None, [], id="only the authkey differs"),
        pytest.param(None, OTHER_CA, [], id="only the CA differs"),
    ],
)
def test_node_belongs_to_another_cluster_only_if_both_its_authkey_and_its_ca_differ(
    authkey: str | None, ca: str | None, codes: list[str]
) -> None:
    world = World(3)
    if authkey:
        world["pve02"].overrides["authkey"] = (0, f"{authkey}  /etc/corosync/authkey\n", "")
    if ca:
        world["pve02"].authority = ca

    assert [finding.code for finding in identity_findings(world.facts())] == codes


def test_quorum_decides_which_of_two_nodes_is_reported_as_belonging_to_another_cluster() -> None:
    world = World(2)
    world["pve01"].overrides["authkey"] = (0, f"{OTHER_AUTHKEY}  /etc/corosync/authkey\n", "")
    world["pve01"].authority, world["pve01"].partition, world.expected = OTHER_CA, 1, 1

    (finding,) = identity_findings(world.facts())

    assert finding.subject == "pve02"
    assert finding.evidence == (
        "cluster fingerprint: authkey aaaaaaaaaaaa on pve02, authkey bbbbbbbbbbbb on other nodes",
    )
