"""Snapshots, replication, restores, drains and HA, judged by processes and by the bytes on the disks."""

from __future__ import annotations

import pytest

from tests.acceptance.conformance.cluster import wait_until
from tests.acceptance.conformance.guests import NAME


def test_rollback_returns_the_bytes_of_the_snapshot(pvefleet, guest) -> None:
    saved = guest.write()
    pvefleet.change("snapshot.create", guest, "before")
    guest.write()

    pvefleet.confirmed_change("snapshot.rollback", guest, "before")
    assert guest.read() == saved

    pvefleet.confirmed_change("snapshot.delete", guest, "before")
    assert "before" not in guest.node.output(
        "%s listsnapshot %s && zfs list -t all -r %s", guest.program, guest, guest.disk
    )


def test_replication_job_copies_and_removes_a_replica(cluster, pvefleet, vm) -> None:
    pvefleet.change("replication.create", vm, cluster.first)
    for _ in range(2):
        data = vm.write()
        pvefleet.change("replication.run", f"{vm}-0")
        assert vm.read(cluster.first) == data

    pvefleet.confirmed_change("replication.delete", f"{vm}-0")

    assert f"{vm}-0" not in cluster.first.output("pvesr list")
    assert (vm.volumes(cluster.first), vm.read()) == ([], data)


def test_restore_returns_the_backup_and_keeps_the_disk(cluster, pvefleet, guest) -> None:
    storage, options = cluster.storage("dir", "backup")
    if options["path"] != "/var/lib/vz":
        pytest.skip("needs backups in /var/lib/vz")
    saved = guest.write()
    guest.node.output("%s stop %s && vzdump %s --storage %s", guest.program, guest, guest, storage)
    newer = guest.write()

    pvefleet.confirmed_change("guest.restore", guest)

    assert (guest.read(), guest.runs_on()) == (saved, [cluster.last.name])
    assert {guest.read(dataset=volume) for volume in guest.volumes(guest.node)} == {saved, newer}


def test_drain_and_undrain_move_a_running_guest(cluster, pvefleet, guest) -> None:
    data = guest.write()
    try:
        pvefleet.change("node.drain", cluster.last)
        assert guest.node is not cluster.last
        assert (guest.read(), guest.runs_on()) == (data, [guest.node.name])
        data = guest.write()
    finally:
        pvefleet.change("node.undrain", cluster.last)

    assert (guest.read(), guest.runs_on()) == (data, [cluster.last.name])


def test_ha_follows_a_migration_a_rule_and_maintenance(cluster, pvefleet, vm) -> None:
    first, last = cluster.first, cluster.last
    vm.replicate(*cluster.nodes[:-1])
    pvefleet.change("ha.add", vm)
    assert f"vm:{vm} ({last}, started)" in first.output("ha-manager status")

    data = vm.write()
    pvefleet.change("ha.migrate", vm, first)
    assert (vm.read(), vm.runs_on()) == (data, [first.name])

    has_rules = not any(node.version.startswith("8.") for node in cluster.nodes)
    pvefleet.change("ha.add-rule" if has_rules else "ha.add-group", NAME, "--guests", vm, "--prefer", last)
    first.wait_for("ha-manager status | grep -qF %s", f"vm:{vm} ({last}, started)")

    pvefleet.change("ha.maintenance", last, "on")
    assert vm.runs_on() == [vm.node.name] != [last.name]
    data = vm.write()
    pvefleet.change("ha.maintenance", last, "off")
    wait_until(lambda: vm.runs_on() == [last.name], "the VM has returned")
    assert vm.read() == data
