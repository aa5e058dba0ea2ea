"""If one fault blocks the fix for another, the advice begins with the blocking fault."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.advice import cluster_faults as faults
from tests.advice import guest_faults
from tests.advice.injection import Fault, repair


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
