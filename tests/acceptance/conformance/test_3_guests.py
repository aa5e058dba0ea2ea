"""Snapshots, replication, restores, drains and HA, judged by processes and by the bytes on the disks."""

from __future__ import annotations

import pytest

from tests.acceptance.conformance.cluster import wait_until
from tests.acceptance.conformance.guests import NAME
from tests.acceptance.conformance.storages import storages_of

SHORT, LONG = "s1", "before-the-upgrade"
"""Snapshot names of different lengths, because programs pad the columns of their listings."""


@pytest.mark.one_node
def test_snapshots_roll_back_and_leave_no_orphans(pvefleet, guest) -> None:
    node, program = guest.node, guest.program
    oldest = guest.write()
    native = node.host.run("%s snapshot %s %s", program, str(guest), SHORT)
    if "snapshot feature is not available" in native.stderr:
        pvefleet.refused_change("snapshot.create", guest, LONG)
        pytest.skip("Proxmox VE has no snapshots here, and pvefleet refuses them")
    assert native.succeeded, native.stderr
    newer = guest.write()
    pvefleet.change("snapshot.create", guest, LONG)
    guest.write()
    assert pvefleet.report("snapshot.orphans")["orphans"] == []

    pvefleet.confirmed_change("snapshot.rollback", guest, LONG, "--start")
    assert (guest.read(), guest.runs_on()) == (newer, [node.name])

    pvefleet.confirmed_change("snapshot.delete", guest, LONG)
    assert LONG not in node.output("%s listsnapshot %s", program, guest)
    pvefleet.confirmed_change("snapshot.rollback", guest, SHORT, "--start")
    assert guest.read() == oldest

    # A deletion that fails on the storage and is then forced leaves this state. The series identifies the owner.
    guest.stop()
    kept, left = "auto-20260101-030000", "auto-20260102-030000"
    for name in (kept, left):
        node.output("%s snapshot %s %s", program, guest, name)
    forget = rf"s/^parent: {left}$/parent: {kept}/; /^\[{left}\]/,/^$/d"
    node.output('config=$(sed %s %s) && echo "$config" >%s', forget, *[guest.config_file] * 2)
    (orphan,) = pvefleet.report("snapshot.orphans")["orphans"]
    assert (orphan["vmid"], orphan["snapshot"]) == (guest.vmid, left)
    if guest.storage.has_volume_chains:
        assert orphan["command"] == "", "the disk still needs this snapshot as its backing file"
        return
    assert orphan["command"], orphan["doubt"]
    node.output("sh -c %s", orphan["command"])
    assert (pvefleet.report("snapshot.orphans")["orphans"], guest.read()) == ([], oldest)


@pytest.mark.storages("a ZFS storage", where=lambda storage: storage.is_zfs)
def test_replication_job_copies_and_removes_a_replica(cluster, pvefleet, vm) -> None:
    pvefleet.change("replication.create", vm, cluster.first)
    for _ in range(2):
        data = vm.write()
        pvefleet.change("replication.run", f"{vm}-0")
        assert vm.read(cluster.first) == data

    pvefleet.confirmed_change("replication.delete", f"{vm}-0")

    assert f"{vm}-0" not in cluster.first.output("pvesr list")
    assert (vm.volumes(cluster.first), vm.read()) == ([], data)


@pytest.mark.one_node
def test_restore_returns_the_backup_and_keeps_the_disk(cluster, pvefleet, guest) -> None:
    backups = [storage for storage in storages_of(cluster) if storage.options.get("path") == "/var/lib/vz"]
    if not (backups and backups[0].allows("backup")):
        pytest.skip("needs backups in /var/lib/vz")
    saved = guest.write()
    guest.stop()
    guest.node.output("vzdump %s --storage %s", guest, backups[0])
    guest.start()
    newer = guest.write()
    guest.stop()

    pvefleet.confirmed_change("guest.restore", guest)

    assert (guest.read(), guest.runs_on()) == (saved, [cluster.last.name])
    assert {guest.read(volume=volume) for volume in guest.volumes(guest.node)} == {saved, newer}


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


@pytest.mark.storages("a shared or ZFS storage", where=lambda storage: storage.is_shared or storage.is_zfs)
def test_ha_follows_a_migration_a_rule_and_maintenance(cluster, pvefleet, vm) -> None:
    first, last = cluster.first, cluster.last
    if vm.storage.is_zfs:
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
