"""While two partitions are quorate, changes are refused on both sides, and work again after the split."""

from __future__ import annotations

import pytest

from tests.support.changed_cluster import Site, site

__all__ = ["site"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

SPLIT_BRAIN = "QUO-E-0006"


def split(site: Site) -> None:
    site.cluster.isolate("pve02")
    site.cluster.force_quorum("pve02")


def reconnect(site: Site) -> None:
    site.lab.join()
    site.lab.settle()


def assert_refused(site: Site, *argv: str) -> None:
    reply = site.pvefleet(*argv, "--yes")

    assert (reply.exit_code, SPLIT_BRAIN in reply.stderr) == (3, True), reply
    assert "runbook.show split-brain" in reply.hint


def test_snapshots_and_starts_are_refused_on_both_sides_of_a_split_brain(site: Site) -> None:
    site.create_vm("pve01", 910, "majority")
    site.create_vm("pve02", 950, "isolated")
    site.sh("pve02", "qm create 951 --memory 16 --start 1")
    split(site)
    site.sh("pve01", "mv /etc/pve/nodes/pve02/qemu-server/951.conf /etc/pve/local/qemu-server/")

    assert_refused(site, "snapshot.create", "950", "split")
    assert_refused(site, "snapshot.create", "910", "split")
    assert_refused(site, "guest.start", "951")

    assert (site.running_on(951), site.open_runs()) == (["pve02"], [])
    for node, vmid in (("pve01", 910), ("pve02", 950)):
        assert "split" not in site.sh(node, f"qm listsnapshot {vmid}; zfs list -H -o name -t snapshot")
    site.sh("pve02", "qm stop 951")
    reconnect(site)
    site.require("snapshot.create", "910,950", "joined", "--yes")
    assert "joined" in site.sh("pve02", "qm listsnapshot 950")


def test_migration_on_the_majority_side_is_refused_because_the_other_copy_of_etc_pve_may_win(site: Site) -> None:
    site.create_vm("pve01", 960, "replicated")
    site.replicate("pve01", "960-0", "pve03")
    site.write_marker("pve01", 960, "current data")
    split(site)
    site.sh("pve02", "for number in $(seq 150); do echo $number >/etc/pve/scratch; done")

    assert_refused(site, "guest.migrate", "960", "pve03")

    assert (site.marker("pve03", 960), site.open_runs()) == ("replicated", [])
    reconnect(site)
    assert site.sh("pve01", "cat /etc/pve/scratch") == "150\n", "the isolated node's copy has won"
    assert (site.owner(960), site.running_on(960), site.marker("pve01", 960)) == ("pve01", ["pve01"], "current data")
    site.require("guest.migrate", "960", "pve03", "--yes")
    assert (site.owner(960), site.running_on(960), site.marker("pve03", 960)) == ("pve03", ["pve03"], "current data")
