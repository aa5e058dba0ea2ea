"""A snapshot run that is resumed after manual changes destroys nothing that was created since it stopped."""

from __future__ import annotations

import pytest

from lab.scenes import shell
from tests.support.changed_cluster import Site, on_both_zfs, site
from tests.support.scenarios.lab_nightly_snapshots import SIMULATED_BACKUP_SCRIPT

__all__ = ["site"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

SNAPSHOT = "before-upgrade"


def kill_task(site: Site, node: str, task: str) -> None:
    site.sh(node, f'kill "$((0x$(grep -m1 {task} /var/log/pve/tasks/active | cut -d: -f3)))"')


def fail_rollback(site: Site) -> None:
    """Leave an open run whose rollback of VM 900 has failed midway."""
    site.create_vm("pve01", 900, "at the snapshot")
    site.sh("pve01", "qm snapshot 900 good")
    site.write_marker("pve01", 900, "after a bad upgrade")
    site.cluster.slow_down(3600, ("qmrollback",))
    rollback = site.start_change("snapshot.rollback", "900", "good", "--start", "--confirm", "900 good")
    rollback.until_waiting("rollback/")
    site.wait_for("pve01", "grep -q '^lock: rollback' /etc/pve/local/qemu-server/900.conf")
    site.cluster.slow_down(0)
    kill_task(site, "pve01", "qmrollback")
    assert rollback.end()[0] == 21


@on_both_zfs
def test_resume_does_not_repeat_a_failed_rollback_that_was_finished_by_hand(site: Site) -> None:
    fail_rollback(site)
    site.sh("pve01", "qm unlock 900 && qm rollback 900 good --start 1")
    assert site.marker("pve01", 900) == "at the snapshot"
    site.write_marker("pve01", 900, "a day of new work")
    process = site.sh("pve01", "cat /run/qemu-server/900.pid")

    site.close_as_advised(site.pvefleet("run.resume", "--yes"))

    assert site.marker("pve01", 900) == "a day of new work"
    assert (site.running_on(900), site.sh("pve01", "cat /run/qemu-server/900.pid")) == (["pve01"], process)
    assert "lock:" not in site.sh("pve01", "qm config 900")


def test_resume_of_a_failed_rollback_is_refused_after_the_guest_has_run_and_the_advice_closes_the_run(
    site: Site,
) -> None:
    fail_rollback(site)
    site.sh("pve01", "qm unlock 900 && qm start 900")
    site.write_marker("pve01", 900, "a day of new work")

    resumed = site.pvefleet("run.resume", "--yes")
    site.close_as_advised(resumed)

    assert resumed.exit_code == 3
    assert (site.running_on(900), site.marker("pve01", 900)) == (["pve01"], "a day of new work")


def test_resume_keeps_a_new_snapshot_with_the_name_of_one_that_the_run_has_deleted(site: Site) -> None:
    for node, vmid in (("pve01", 910), ("pve02", 911)):
        site.create_vm(node, vmid, "old data")
        site.sh(node, f"qm snapshot {vmid} {SNAPSHOT}")
    # The deletion waits for this backup, so only the resume can delete the snapshot of VM 911.
    shell(site.lab, "pve02", SIMULATED_BACKUP_SCRIPT, "3600", "911")
    deletion = site.start_change("snapshot.delete", "910,911", SNAPSHOT, "--yes")
    run = deletion.until(f"delete/910/{SNAPSHOT}", "done")["run"]
    site.wait_for("pve01", f"grep delete/910/ /var/lib/pvefleet/runs/{run}/journal | grep -q '\"done\"'")
    deletion.kill()
    kill_task(site, "pve02", "vzdump")
    site.wait_for("pve02", f"! qm config 911 | grep ^lock: && qm listsnapshot 911 | grep {SNAPSHOT}")
    site.write_marker("pve01", 910, "the only way back")
    site.sh("pve01", f"qm snapshot 910 {SNAPSHOT}")
    site.write_marker("pve01", 910, "after a bad upgrade")

    resumed = site.pvefleet("run.resume", "--yes")
    site.close_as_advised(resumed)

    (finished,) = (step for step in resumed.document["steps"] if step["id"] == f"delete/910/{SNAPSHOT}")
    assert any(finished["title"] in note and "is not repeated" in note for note in resumed.document["notes"])
    assert SNAPSHOT not in site.sh("pve02", "qm listsnapshot 911; zfs list -H -o name -t snapshot")
    site.sh("pve01", f"qm rollback 910 {SNAPSHOT}")
    assert site.marker("pve01", 910) == "the only way back"
