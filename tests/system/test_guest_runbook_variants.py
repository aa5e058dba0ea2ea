"""Tests for the restore and replication repair runbooks on clusters where their steps differ."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.node import SHARED_DIRECTORY
from lab.scenes import power_off, shell
from pvefleet.features.runbooks.list_show_print_command import printable_runbook
from pvefleet.features.runbooks.print_view import paper_markdown
from pvefleet.features.runbooks.rehearse_command import InjectedFault, rehearse_on
from tests.support.paper_runbook import follow_printed_runbook
from tests.support.rehearsals import RECOVERY_METHODS, Rehearsal, rehearsal
from tests.support.variants import SHARED, Guest, Variant
from tests.support.waiting import wait_for_script

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900), pytest.mark.parametrize("way", RECOVERY_METHODS)]

RESTORE, REPAIR = "guest-from-backup", "replication-broken"


class AnyFinding(frozenset):
    """Tolerates all findings, for a runbook that leaves the cluster degraded."""

    def __contains__(self, finding: object) -> bool:
        return True


def recover(cluster: Rehearsal, way: str, name: str, *settings: str) -> None:
    """Follow a runbook for a fault that the test has made."""
    if way == "tool":
        report, _ = rehearse_on(cluster.product_lab, name, InjectedFault(settings, 0.0, AnyFinding()))
        assert report.exit_code == 0, str(report)
        return
    with cluster.product_lab.fleet() as fleet:
        page = printable_runbook(fleet, name, settings=settings, language="en")
    follow_printed_runbook(cluster.lab, paper_markdown(page), {step.id: () for step in page.copies[0].steps})


def old_volume(cluster: Rehearsal, node: str, vmid: int) -> str:
    return shell(cluster.lab, node, f"cat /dev/zvol/rpool/data/old-*-vm-{vmid}-disk-0").strip()


def test_restore_runbook_keeps_the_rule_of_an_ha_guest_in_error_and_restores_a_deleted_container(
    way: str, tmp_path: Path
) -> None:
    variant = Variant(
        shape={"ha": True, "guests": 0},
        guests=(
            Guest(200, "pve01", replica="pve02", ha=True, rule="pve01:2,pve02:1"),
            Guest(201, "pve03", storage=SHARED, container=True),
        ),
        setup=("pve01# ha-manager set vm:200 --max_restart 0 --max_relocate 0",),
        settings=("guest=200",),
        after_fault=(
            # The lab's HA starts a VM without checking its disks.
            "pve01# qm set 200 --hookscript local:snippets/missing && ha-manager set vm:200 --state started",
            "pve01# timeout 60 sh -c 'until ha-manager status | grep -q error; do sleep 1; done'",
        ),
    )
    with rehearsal(RESTORE, tmp_path, variant) as cluster:
        lab = cluster.lab
        rules = shell(lab, "pve01", "cat /etc/pve/ha/rules.cfg")

        cluster.run(way)

        assert shell(lab, "pve01", "cat /etc/pve/ha/rules.cfg") == rules
        assert "vm:200 (pve01, started)" in shell(lab, "pve01", "ha-manager status")
        assert old_volume(cluster, "pve02", 200) == "marker-200-scsi0"
        assert shell(lab, "pve02", "cat /dev/zvol/rpool/data/vm-200-disk-0") == "marker-200-scsi0\n"

        shell(lab, "pve03", f"vzdump 201 --storage {SHARED} && pct stop 201 && pct destroy 201")
        recover(cluster, way, RESTORE, "guest=201", f"storage={SHARED}")

        assert "running" in shell(lab, "pve01", "pct status 201")
        cluster.assert_markers()

        shell(lab, "pve02", "zfs destroy -r $(zfs list -H -o name | grep /old-)")
        shell(lab, "pve02", "echo unreplicated >/dev/zvol/rpool/data/vm-200-disk-0")
        recover(cluster, way, REPAIR, "job=200-0")

        assert old_volume(cluster, "pve02", 200) == "unreplicated"
        assert shell(lab, "pve02", "cat /dev/zvol/rpool/data/vm-200-disk-0") == "marker-200-scsi0\n"
        cluster.assert_markers()


def test_restore_runbook_accepts_an_older_archive_and_preserves_the_data_of_a_failed_node(
    way: str, tmp_path: Path
) -> None:
    guests = (Guest(200, "pve03", replica="pve02"), Guest(201, "pve01", storage=SHARED))
    with rehearsal(RESTORE, tmp_path, Variant(shape={"guests": 0}, guests=guests)) as cluster:
        lab = cluster.lab
        shell(lab, "pve01", f"qm stop 201 && qm set 201 --ide2 {SHARED}:cloudinit && qm start 201")
        shell(lab, "pve01", "vzdump 201 --storage local && sleep 1 && vzdump 201 --storage local")
        older, newest = shell(lab, "pve01", "ls /var/lib/vz/dump").split()
        old_disk = shell(lab, "pve01", f"ls {SHARED_DIRECTORY}/images/201/*-disk-0.*").strip()
        shell(lab, "pve01", f"truncate -s -9 /var/lib/vz/dump/{newest} && echo damaged >{old_disk}")

        with pytest.raises(AssertionError, match=r"zstd -q -t|premature end"):
            recover(cluster, way, RESTORE, "guest=201")
        assert "running" in shell(lab, "pve01", "qm status 201")
        recover(cluster, way, RESTORE, "guest=201", f"archive=local:backup/{older}", f"storage={SHARED}")

        cluster.assert_markers()
        assert shell(lab, "pve01", f"cat {old_disk}") == "damaged\n"
        assert "vm-201-cloudinit" in shell(lab, "pve01", f"pvesm list {SHARED} --vmid 201")
        old_config = "/etc/pve/pvefleet-replaced/*/201.conf" if way == "tool" else "/root/201.conf.old-*"
        assert "name: vm201" in shell(lab, "pve01", f"cat {old_config}")

        shell(lab, "pve03", f"vzdump 200 --storage {SHARED} && echo unreplicated >/dev/zvol/rpool/data/vm-200-disk-0")
        power_off(lab, "pve03")
        recover(cluster, way, RESTORE, "guest=200", "to=pve02")

        cluster.assert_markers()
        assert "running" in shell(lab, "pve02", "qm status 200")
        assert shell(lab, "pve02", "pvesr list").split()[-1] == "no"

        lab.start("pve03")
        wait_for_script(lab, "pve03", "pvecm updatecerts && pvesr status")
        shell(lab, "pve02", "systemctl stop pvescheduler; echo >/etc/pve/nodes/pve03/ssh_known_hosts")
        recover(cluster, way, REPAIR, "job=200-0")

        assert old_volume(cluster, "pve03", 200) == "unreplicated"
        # The tool renames the old replica before the restore, so the restored disk gets the first name.
        new_disk = f"vm-200-disk-{0 if way == 'tool' else 1}"
        assert shell(lab, "pve03", f"cat /dev/zvol/rpool/data/{new_disk}") == "marker-200-scsi0\n"
        shell(lab, "pve02", "systemctl is-active pvescheduler")
        cluster.assert_markers()
