"""If one fault blocks the fix for another, the advice begins with the blocking fault."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.advice import cluster_faults as faults
from tests.advice import guest_faults
from tests.advice.clusters import Cluster, Layout
from tests.advice.follower import follow_advice
from tests.advice.injection import Fault, fault, inject, repair


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "second"),
    [
        (faults.authkey_differs, faults.pmxcfs_crashed),
        (faults.authkey_is_missing, faults.pmxcfs_hangs),
        (faults.local_corosync_conf_has_a_syntax_error, faults.pmxcfs_stopped_on_a_full_disk),
        (faults.authkey_differs, faults.local_corosync_conf_was_edited),
        (faults.both_links_of_a_node_are_down, faults.authkey_is_missing),
        (faults.static_neighbour_entries_are_wrong, faults.sshd_is_stopped),
        (guest_faults.ha_resource_is_in_error_after_a_passing_fault, faults.node_with_a_replicated_guest_lost_power),
        (guest_faults.rollback_task_was_killed_and_its_run_is_open, faults.local_corosync_conf_has_a_syntax_error),
        (guest_faults.node_was_left_in_maintenance_mode, faults.static_neighbour_entries_are_wrong),
        (guest_faults.replica_has_no_common_snapshot, faults.pmxcfs_stays_read_only),
        (faults.one_link_is_down, faults.expected_votes_were_raised),
        (faults.expected_votes_were_raised, faults.sshd_is_stopped),
        (faults.qnetd_is_stopped, faults.qdevice_daemon_crashed),
    ],
    ids=lambda fault: fault.name,
)
def test_following_the_advice_repairs_two_faults_when_one_blocks_the_fix_for_the_other(
    first: Fault, second: Fault, tmp_path: Path
) -> None:
    repair(tmp_path, first, second)


def _isolate_the_node_of_an_ha_guest(cluster: Cluster) -> None:
    cluster.native("pve01", "ha-manager migrate vm:100 pve02")
    cluster.wait(60.0)
    faults.static_neighbour_entries_are_wrong.inject(cluster)


@pytest.mark.parametrize(("has_rejoined", "code"), [(False, "REP-W-0027"), (True, "JOB-E-0005")])
def test_the_advice_protects_the_unreplicated_data_of_a_fenced_node_first(
    code: str, tmp_path: Path, *, has_rejoined: bool
) -> None:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    scenario = inject(cluster, [fault("")(_isolate_the_node_of_an_ha_guest)])
    if has_rejoined:
        cluster.model["pve02"].wrong_neighbours = set()
        cluster.wait(30.0)

    assert code in [problem["code"] for problem in cluster.pvefleet(["cluster.status"]).problems]
    for report in ("cluster.status", "replication.status", *(() if has_rejoined else ("ha.status",))):
        assert "replication.disable 100-" in cluster.pvefleet([report]).problems[0]["commands"][0], report
    follow_advice(cluster, scenario)
