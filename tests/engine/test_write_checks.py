"""Every plan reports a node that cannot write, and is refused only if it would write there."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import Refused
from pvefleet.engine import planning
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.migration.migrate_and_failback import Migrate
from tests.released.changes import CHANGES
from tests.support.drain_stage import make_empty_world
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for
from tests.support.real_kernel import fail_database, set_thin_pool

WITHOUT_WRITES = {
    *("cluster.expected", "cluster.expected-restore", "cluster.refresh-node", "cluster.reset", "cluster.test-link"),
    *("cluster.restart-corosync", "guest.shutdown", "guest.stop", "ha.disarm", "node.repair-db", "node.update"),
}
"""The scenarios that stop something, repair a node, or do not use /etc/pve."""


def plan_of(stage: Stage, procedure: Procedure[Any]) -> PlanReport:
    facts = facts_for(procedure, stage.process("plan").run_context())
    return planning.plan(procedure, facts, ()).report


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(CHANGES))
def test_no_plan_writes_to_a_pmxcfs_that_rejects_writes(name: str, tmp_path: Path) -> None:
    stage = CHANGES[name].stage(tmp_path)
    for node in stage.world.nodes:
        fail_database(stage.world, node)

    if name.startswith("guest.restore"):
        with pytest.raises(Refused, match="can write to /etc/pve"):
            plan_of(stage, CHANGES[name].procedure)
        return
    report = plan_of(stage, CHANGES[name].procedure)

    assert "PMX-E-0007" in {finding.code for finding in report.findings}
    assert bool(report.refusals) is (name not in WITHOUT_WRITES)


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(CHANGES))
def test_every_plan_reports_a_stopped_pool_but_is_not_refused_for_an_unused_one(name: str, tmp_path: Path) -> None:
    stage, procedure = CHANGES[name].stage(tmp_path), CHANGES[name].procedure
    before = plan_of(stage, procedure)
    for node in stage.world.nodes:
        set_thin_pool(stage.world, "thin-metadata-full", node)

    report = plan_of(stage, procedure)

    assert "DSK-E-0011" in {finding.code for finding in report.findings}
    assert (report.refusals, report.steps) == (before.refusals, before.steps)


@pytest.mark.slow
def test_no_guest_is_moved_to_a_node_whose_pmxcfs_rejects_writes(tmp_path: Path) -> None:
    stage = Stage(tmp_path, make_empty_world())
    stage.world.vm(100, "pve02", "memory: 512\nscsi0: ceph:vm-100-disk-0,size=4G\n", status="running")
    fail_database(stage.world, "pve01")

    refused = plan_of(stage, Migrate("pve01", "100"))

    assert refused.refusals
    assert "systemctl restart pve-cluster" in [step.command for step in refused.advice]
    assert plan_of(stage, Migrate("pve03", "100")).refusals == ()
    assert [row.target for row in plan_of(stage, Drain("pve02")).guests] == ["pve03"]


@pytest.mark.slow
def test_a_failover_uses_the_survivor_that_can_write(tmp_path: Path) -> None:
    stage = CHANGES["guest.failover"].stage(tmp_path)
    fail_database(stage.world, "pve01")

    report = plan_of(stage, CHANGES["guest.failover"].procedure)

    assert report.refusals == ()
    assert {row.target for row in report.guests if row.target} == {"pve03"}
