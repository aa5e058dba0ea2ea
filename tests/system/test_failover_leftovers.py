"""A failover and its abort keep the right data despite an old replica, a full disk, or a guest moved by hand."""

from __future__ import annotations

import re

import pytest

from lab import scenes
from tests.campaign.cluster import RECEIVERS
from tests.campaign.history import HOME, PARTNER, THIRD, Guest
from tests.support.changed_cluster import Site, on_both_zfs, site

__all__ = ["site"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

FAILOVER = ("guest.failover", HOME)
CONFIRM = ("--confirm", f"{HOME}, accept data loss")
FILL_DISK = """\
mkdir -p /var/lib/pvefleet && mount -t tmpfs -o size=64k full /var/lib/pvefleet &&
! dd if=/dev/zero of=/var/lib/pvefleet/fill bs=4k count=100 status=none
"""


def wait_for_next_second(site: Site) -> None:
    """Wait until new timestamps differ from those of the last command, which are whole seconds."""
    site.wait_for(HOME, f"test $(date +%s) -gt {site.sh(HOME, 'date +%s').strip()}")


def bring_back(site: Site) -> None:
    site.require("node.power", HOME, "on", "--confirm", HOME)
    site.lab.settle(seconds=300)


@on_both_zfs
def test_failover_does_not_start_a_guest_from_the_replica_of_an_earlier_guest_with_its_vmid(site: Site) -> None:
    for vmid, marker in ((920, "previous customer"), (921, "replicated")):
        site.create_vm(HOME, vmid, marker)
        site.replicate(HOME, f"{vmid}-0", PARTNER)
    site.require("replication.delete", "920-0", "--keep", "--yes")
    site.sh(HOME, "qm stop 920 && qm destroy 920")
    wait_for_next_second(site)
    site.create_vm(HOME, 920, "new guest")
    scenes.power_off(site.lab, HOME)

    alone = site.pvefleet(*FAILOVER, "--guests", "920", *CONFIRM)
    site.close_as_advised(site.require(*FAILOVER, *CONFIRM))

    assert alone.exit_code == 3
    assert (site.owner(920), site.running_on(920), site.marker(PARTNER, 920)) == (HOME, [], "previous customer")
    assert (site.running_on(921), site.marker(PARTNER, 921)) == ([PARTNER], "replicated")
    bring_back(site)
    site.wait_for(HOME, "qm status 920 | grep -q running")
    assert (site.running_on(920), site.marker(HOME, 920)) == ([HOME], "new guest")


def test_failover_does_not_take_an_earlier_replica_for_that_of_a_new_job(site: Site) -> None:
    site.create_vm(HOME, 920, "previous customer")
    site.replicate(HOME, "920-0", PARTNER)
    site.require("replication.delete", "920-0", "--keep", "--yes")
    site.sh(HOME, "qm stop 920 && qm destroy 920")
    wait_for_next_second(site)
    site.create_vm(HOME, 920, "new guest")
    # Like a container, the guest has no creation time.
    site.sh(HOME, 'conf=/etc/pve/qemu-server/920.conf; text=$(grep -v ^meta: $conf) && echo "$text" >$conf')
    site.sh(HOME, f"pvesr create-local-job 920-0 {PARTNER}")
    scenes.power_off(site.lab, HOME)

    refused = site.pvefleet(*FAILOVER, "--guests", "920", "--plan")

    assert refused.exit_code == 3
    assert any(
        found["code"] == "FOV-W-0031" and "ever succeeded" in found["message"] for found in refused.document["findings"]
    )
    bring_back(site)


def test_failover_names_a_full_disk_on_an_uninvolved_node_and_still_ends_the_pending_import(site: Site) -> None:
    site.create_vm(HOME, 930, "replicated")
    site.replicate(HOME, "930-0", PARTNER)
    wait_for_next_second(site)
    site.cluster.stall_replication([Guest(930, container=False, disks=1, thick=False, ha=False, replicas=(PARTNER,))])
    site.cluster.cut_power(HOME)
    scenes.power_off(site.lab, HOME)
    site.sh(THIRD, FILL_DISK)
    assert "vm-930-disk-0" in site.sh(PARTNER, RECEIVERS)

    plan = site.require(*FAILOVER, "--plan")
    site.close_as_advised(site.require(*FAILOVER, *CONFIRM))

    assert any(found["subject"] == THIRD and "full" in found["message"] for found in plan.document["findings"])
    assert (site.running_on(930), site.marker(PARTNER, 930)) == ([PARTNER], "replicated")
    assert site.sh(PARTNER, "pgrep -ax 'pvesm|zfs' | grep -E 'import|recv' || :") == ""
    site.write_marker(PARTNER, 930, "after the failover")
    site.cluster.expire_dead_connections()
    assert site.marker(PARTNER, 930) == "after the failover"


def test_abort_of_a_failover_leaves_a_held_job_disabled_if_it_now_targets_the_failed_node(site: Site) -> None:
    site.create_vm(HOME, 940, "replicated")
    site.replicate(HOME, "940-0", THIRD)
    wait_for_next_second(site)
    site.replicate(HOME, "940-1", PARTNER)
    site.write_marker(HOME, 940, "never replicated")
    scenes.power_off(site.lab, HOME)
    failover = site.start_change(*FAILOVER, *CONFIRM)
    failover.until("jobs/hold", "done")
    failover.kill()
    site.sh(THIRD, "mv /etc/pve/nodes/*/qemu-server/940.conf /etc/pve/local/qemu-server/ && qm start 940")

    cleaned = site.require("run.clean", "--yes")

    assert site.open_runs() == []
    assert any("did not enable replication job 940-0" in line for line in cleaned.document["next"])
    bring_back(site)
    site.wait_for(THIRD, f"pvesr status | grep '^940-0 .*local/{HOME} '")
    assert re.search(r"^940-0 +No ", site.sh(THIRD, "pvesr status"), re.MULTILINE)
    assert site.pvefleet("replication.enable", "940-0", "--yes").exit_code == 3
    site.wait_for(THIRD, "pvesr schedule-now 940-0 && pvesr run")
    assert (site.running_on(940), site.marker(HOME, 940)) == ([THIRD], "never replicated")
