"""A refusal of a failover says what is wrong, and names what helps and not what would make it worse."""

from __future__ import annotations

from pathlib import Path

from tests.support.scenarios.failover import planned, staged


def test_a_split_is_mended_and_no_side_is_given_quorum(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    stage.world["pve03"].part = 1

    (found,) = planned(stage.process("one")).report.blocking_findings

    assert (found.code, found.message) == (
        "FOV-E-0004",
        "the cluster is split into the partitions pve01 and pve03, and none is quorate",
    )
    assert found.fix.endswith("fab cluster.links")


def test_a_node_that_works_is_emptied(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    stage.come_back()

    (found,) = planned(stage.process("one")).report.blocking_findings

    assert (found.code, "fab node.drain pve02 --plan" in found.fix) == ("FOV-E-0001", True)
