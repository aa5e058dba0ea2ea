"""After HA has recovered a replicated guest, the reports agree on what to do about the dead node and the jobs."""

from __future__ import annotations

import pytest

from pvefleet.core.program import PROGRAM
from pvefleet.features.ha.status_command import ha_status
from pvefleet.features.replication.status import replication_report
from pvefleet.features.status.command import cluster_status
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World, make_storage_world

DISABLE = f"{PROGRAM} replication.disable 105-0"
LOST_NODE = f"{PROGRAM} runbook.run lost-node --set node=pve03"


def cluster_after_recovery(*, jobs_reversed: bool) -> World:
    """Return a cluster in which HA has recovered VM 105 from the dead pve03 on pve01.

    The VM was replicated from pve03 to both other nodes.
    """
    world = make_storage_world(3)
    world.vm(105, "pve01", "scsi0: local-zfs:vm-105-disk-0,size=4G\n", status="running")
    world.add_replicas(105, "pve01", "pve02", "pve03")
    source, target = ("pve01", "pve03") if jobs_reversed else ("pve03", "pve01")
    world.job("105-0", target, source=source, synced=None)
    world.job("105-1", "pve02", source=source, synced=None)
    world.add("vm:105", "pve01")
    world.die("pve03", seconds=600)
    return world


def test_status_gives_one_piece_of_replication_advice_before_the_jobs_are_reversed() -> None:
    findings = cluster_status(fleet_of(cluster_after_recovery(jobs_reversed=False))).findings

    assert [finding.commands for finding in findings if finding.code.startswith("REP")] == [(DISABLE, LOST_NODE)]


def test_status_advises_running_only_the_job_to_the_surviving_node_after_job_reversal() -> None:
    findings = cluster_status(fleet_of(cluster_after_recovery(jobs_reversed=True))).findings

    assert [finding.commands for finding in findings if finding.code.startswith("REP")] == [
        (DISABLE, LOST_NODE),
        (f"{PROGRAM} replication.run 105-1",),
    ]


def test_disabling_replication_is_not_the_whole_advice_if_ha_would_move_the_guest_back() -> None:
    world = cluster_after_recovery(jobs_reversed=True)
    world.node_affinity("home", "vm:105", "pve03:2,pve01:1")

    down, *_ = cluster_status(fleet_of(world)).findings

    protection = (f"{PROGRAM} replication.disable 105-0", f"{PROGRAM} ha.set 105 --failback no")
    assert (down.code, down.commands[:3]) == ("NOD-E-0001", (*protection, LOST_NODE))
    assert "power it on" not in down.fix


def test_replication_status_does_not_advise_powering_on_a_node_with_unreplicated_data() -> None:
    world = cluster_after_recovery(jobs_reversed=True)
    world.job("100-0", "pve03", fails=1, error="no route to host")

    codes = [finding.code for finding in replication_report(world.replication()).findings]

    assert "REP-W-0027" in codes
    assert "REP-I-0014" not in codes


def test_ha_status_counts_the_replica_of_a_job_that_is_not_reversed_yet() -> None:
    findings = ha_status(fleet_of(cluster_after_recovery(jobs_reversed=False))).findings

    assert "REP-W-0020" not in [finding.code for finding in findings]


@pytest.mark.parametrize(("jobs_reversed", "first"), [(False, LOST_NODE), (True, f"{PROGRAM} cluster.status")])
def test_a_fix_that_needs_the_dead_node_does_not_advise_powering_it_on(first: str, *, jobs_reversed: bool) -> None:
    world = cluster_after_recovery(jobs_reversed=jobs_reversed)
    world.job("100-0", "pve02")
    world.add("vm:100", "pve01")

    (finding,) = (finding for finding in ha_status(fleet_of(world)).findings if finding.code == "REP-W-0020")

    assert "First bring" not in finding.fix
    assert finding.commands[0] == first


def test_status_advises_disabling_a_job_that_would_overwrite_data_on_an_online_node() -> None:
    world = cluster_after_recovery(jobs_reversed=False)
    world.cfg = None
    world.job("105-0", "pve01", source="pve02", synced=None)
    world.job("105-1", "pve03", source="pve02", synced=None)

    commands = [command for finding in cluster_status(fleet_of(world)).findings for command in finding.commands]

    assert f"{PROGRAM} replication.disable 105-0" in commands
    assert not [command for command in commands if "replication.run" in command]
