"""Tests that a refused failover names the problem, and suggests a fix that does not make the situation worse."""

from __future__ import annotations

from pathlib import Path

from tests.support.scenarios.failover import make_failover_stage, plan_failover


def test_failover_in_a_split_cluster_advises_checking_links_instead_of_forcing_quorum(tmp_path: Path) -> None:
    stage = make_failover_stage(tmp_path / "stage")
    stage.world["pve03"].partition = 1

    (finding,) = plan_failover(stage.process("one")).report.blocking_findings

    assert (finding.code, finding.message) == (
        "FOV-E-0004",
        "the cluster is split into the partitions pve01 and pve03, and none is quorate",
    )
    assert finding.fix.endswith("fab cluster.links")


def test_failover_of_a_running_node_is_refused_and_advises_a_drain(tmp_path: Path) -> None:
    stage = make_failover_stage(tmp_path / "stage")
    stage.power_on("pve02")

    (finding,) = plan_failover(stage.process("one")).report.blocking_findings

    assert (finding.code, "fab node.drain pve02 --plan" in finding.fix) == ("FOV-E-0001", True)
