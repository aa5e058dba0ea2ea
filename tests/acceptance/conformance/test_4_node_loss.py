"""The last node loses its power."""

from __future__ import annotations

import pytest


@pytest.mark.storages("a shared storage", where=lambda storage: storage.is_shared)
def test_failover_on_shared_storage_loses_no_data(cluster, pvefleet, power, guest) -> None:
    last = cluster.last
    data = guest.write()
    power.cut()

    pvefleet.confirmed_change("guest.failover", last, *power.statement)
    target = guest.node
    assert target is not last
    assert guest.read() == data

    newest = guest.write()
    power.restore()
    cluster.wait_until_complete()
    assert guest.runs_on() == [target.name]
    pvefleet.change("guest.failback", last, "--guests", guest)

    assert (guest.read(), guest.runs_on()) == (newest, [last.name])


@pytest.mark.storages("a ZFS storage", where=lambda storage: storage.is_zfs)
def test_failover_salvage_and_failback_keep_all_data(cluster, pvefleet, power, guest) -> None:
    first, last = cluster.first, cluster.last
    replicated = guest.write()
    guest.replicate(first)
    unreplicated = guest.write()
    power.cut()

    pvefleet.confirmed_change("guest.failover", last, *power.statement)
    assert (guest.node, guest.read()) == (first, replicated)

    newest = guest.write()
    power.restore()
    cluster.wait_until_complete()
    assert guest.runs_on() == [first.name]
    pvefleet.change("guest.salvage", last)
    pvefleet.change("guest.failback", last)

    assert (guest.read(), guest.runs_on()) == (newest, [last.name])
    assert {guest.read(volume=volume) for volume in guest.volumes(last)} == {newest, unreplicated}


def test_dead_node_is_removed_and_joins_again(cluster, pvefleet, power) -> None:
    first, last = cluster.first, cluster.last
    if "device {" in first.read("/etc/pve/corosync.conf"):
        pytest.skip("needs a cluster without a QDevice")
    if "\tnodes " in first.read("/etc/pve/storage.cfg"):
        pytest.skip("needs storages without a node list")
    links = [cluster.configured(f"ring{link}_addr") for link in range(8)]
    power.cut()
    try:
        pvefleet.confirmed_change("cluster.remove", last, "--dead", *power.statement)
        assert last.name not in cluster.configured("name")
        assert first.succeeds("corosync-quorumtool -s")
    finally:
        power.restore()
        if last.name not in cluster.configured("name"):
            pvefleet.confirmed_change("cluster.reset", last)
            addresses = (f"--address={last}:{number}={link[last.name]}" for number, link in enumerate(links) if link)
            pvefleet.change("cluster.join", last, *addresses)

    assert [cluster.configured(f"ring{link}_addr") for link in range(8)] == links
    assert last.succeeds("corosync-quorumtool -s")
    assert last.read("/etc/pve/corosync.conf") == first.output("cat /etc/corosync/corosync.conf")
