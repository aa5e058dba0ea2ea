"""A disabled replication job does not protect unreplicated data from a run in progress or from the load balancer."""

from __future__ import annotations

import pytest

from pvefleet.engine.journal_copies import KnownRuns
from pvefleet.features.corosync.refresh_node import RefreshNode
from pvefleet.features.node_power import power_on_checks
from pvefleet.features.runbooks.values import cluster_values
from pvefleet.features.status.command import cluster_status
from tests.support.failover_world import failover_facts
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.runbooks import with_a_recovered_guest


@pytest.mark.parametrize(
    ("options", "overwrites"),
    [
        ("ha=dynamic,ha-auto-rebalance=1", True),
        ("ha-auto-rebalance=yes,ha=static", True),
        ("ha=dynamic,ha-auto-rebalance=0", False),
        ("ha-auto-rebalance=1", False),
    ],
)
def test_an_active_load_balancer_blocks_the_power_on(options: str, *, overwrites: bool) -> None:
    world = with_a_recovered_guest(job_disabled=True, failback=0)
    world.ha.datacenter = f"crs: {options}\n"
    fleet = fleet_of(world)

    facts = world.facts(*power_on_checks.READS)
    refusals = power_on_checks.power_on_findings(facts, fleet.entries[1], KnownRuns((), (), (), ()))

    fixes = [finding.fix for finding in refusals if finding.code == "FOV-W-0020"]
    assert ["runbook.run lost-node" in fix for fix in fixes] == [True] * overwrites
    assert ("REP-W-0027" in [finding.code for finding in cluster_status(fleet).findings]) is overwrites


@pytest.mark.parametrize("running", [True, False])
def test_a_disabled_job_blocks_the_power_on_until_its_run_has_ended(*, running: bool) -> None:
    world = with_a_recovered_guest(job_disabled=True, job_running=running, failback=0)
    fleet = fleet_of(world)

    facts = world.facts(*power_on_checks.READS)
    refusals = power_on_checks.power_on_findings(facts, fleet.entries[1], KnownRuns((), (), (), ()))

    causes = [finding.evidence[-1] for finding in refusals if finding.code == "FOV-W-0020"]
    assert ["its last run has not ended" in cause for cause in causes] == [True] * running
    assert ("REP-W-0027" in [finding.code for finding in cluster_status(fleet).findings]) is running


def with_a_rebooted_node(**options) -> World:
    """Return a cluster in which pve02 has rebooted after fencing, and its corosync has not started."""
    world = with_a_recovered_guest(**options)
    world["pve02"].unreachable = None
    world["pve02"].corosync = "stopped"
    return world


def test_refresh_node_is_refused_until_the_job_to_the_fenced_node_is_disabled() -> None:
    change = RefreshNode("pve02")
    for is_disabled in (False, True):
        facts = facts_for(change, with_a_rebooted_node(job_disabled=is_disabled, failback=0))
        fixes = [finding.commands for finding in change.findings(facts) if finding.code == "FOV-W-0020"]

        assert fixes == ([] if is_disabled else [("fab replication.disable 300-0",)])


def test_refresh_node_is_refused_if_the_job_state_is_unknown() -> None:
    change, world = RefreshNode("pve02"), with_a_rebooted_node()
    world.override("replication-state", (124, "", ""))

    findings = {(finding.code, finding.subject): finding for finding in change.findings(facts_for(change, world))}

    assert findings["FOV-W-0020", "300"].commands == ("fab replication.status",)


def test_the_advice_and_the_runbook_suspend_the_failback_to_an_isolated_node() -> None:
    fleet = fleet_of(with_a_rebooted_node())

    assert cluster_status(fleet).findings[0].commands[:2] == (
        "fab replication.disable 300-0",
        "fab ha.set 300 --failback no",
    )
    nodes = cluster_values(failover_facts(with_a_rebooted_node()), fleet.entries)["nodes"]
    assert "300" in map(str, nodes[1].failing_back)


def test_the_advice_for_an_isolated_node_says_that_the_jobs_were_not_read() -> None:
    world = with_a_rebooted_node()
    world.override("replication-cfg", (124, "", ""))

    assert "not checked whether reconnecting pve02" in cluster_status(fleet_of(world)).findings[0].fix
