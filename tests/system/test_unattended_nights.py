"""A node fails, HA recovers its writing guests, and the node returns. The operator returns in the morning."""

from __future__ import annotations

import time

import pytest

from lab.scenes import shell
from tests.support.changed_cluster import on_both_zfs
from tests.support.nights import NIGHTS, NIGHTS_WITH_REAL_TIMERS, Nights, new_site
from tests.support.waiting import wait_for_script

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1500)]


@pytest.fixture
def site(request, tmp_path):
    real_timers = "quick_return" in request.node.name
    with new_site(tmp_path, zfs=getattr(request, "param", "") == "real", real_timers=real_timers) as site:
        yield site


@on_both_zfs
@pytest.mark.parametrize("names", [*NIGHTS, NIGHTS_WITH_REAL_TIMERS], ids="+".join)
def test_unattended_nights_lose_no_acknowledged_record(site: Nights, names) -> None:
    for name in names:
        getattr(site, name)()
        site.check_morning()


@on_both_zfs
def test_without_the_guard_the_same_night_loses_records_and_the_check_says_so(site: Nights) -> None:
    site.turn_guard_off()

    site.power_cut()
    for guest in site.guests:
        # The scheduler would do the same five minutes after its last attempt.
        shell(site.lab, site.home, f"pvesr schedule-now {guest.jobs[0]}")
    site.wait_for_replicas()

    assert site.lost_records()
    check = site.workstation.fab("cluster.check", "--json")
    assert [code for code, _ in check.findings].count("FOV-W-0044") == len(site.guests)
    assert "AGT-W-0008" in dict(check.findings)
    assert {row["fate"] for row in site.why()} == {"overwritten"}


def test_a_clean_reboot_holds_nothing(site: Nights) -> None:
    site.reboot_cleanly(site.home)
    time.sleep(5)

    assert site.journal(site.home) == []


def test_uninstall_releases_what_the_guard_holds(site: Nights) -> None:
    failed = site.fail_without_space()

    plan = site.workstation.fab("node.uninstall", failed, "--plan")
    assert "replication can overwrite their data" in " ".join(plan.out.split())
    assert site.workstation.fab("node.uninstall", failed, "--yes").exit == 0

    assert site.guard_snapshots(failed) == []
    wait_for_script(site.lab, failed, "! pgrep -f '[g]uard watch'")
    assert shell(site.lab, failed, "ls /var/lib/pvefleet/guard 2>/dev/null || :") == ""
