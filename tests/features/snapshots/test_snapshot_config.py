"""Tests for snapshot.config, which shows the configuration in a snapshot and the changes of a rollback."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.features.snapshots.config import snapshot_config
from tests.support.in_memory.world import World

CONF = """\
cores: 4
memory: 2048
net0: virtio=BC:24:11:00:00:01
parent: before
unused0: local-zfs:vm-100-disk-7

[before]
cores: 2
memory: 2048
name: vm100
running-nets-host-mtu: net0=1500
scsi1: local-zfs:vm-100-disk-1
snaptime: 1795000000
"""


@pytest.fixture
def world() -> World:
    cluster = World()
    cluster.vm(100, "pve02", CONF)
    cluster.kill("pve02")
    return cluster


def test_snapshot_config_is_shown_for_a_guest_on_a_dead_node(world: World) -> None:
    report = snapshot_config(world.guest_facts(), "vm100", "before", diff=False)

    assert (report.vmid, report.node, report.diff) == (100, "pve02", None)
    assert dict(report.options) == {
        "cores": "2",
        "memory": "2048",
        "name": "vm100",
        "scsi1": "local-zfs:vm-100-disk-1",
    }


def test_the_snapshot_config_diff_shows_what_a_rollback_would_change(world: World) -> None:
    assert snapshot_config(world.guest_facts(), "100", "before", diff=True).diff == (
        "-cores: 4",
        "+cores: 2",
        "-net0: virtio=BC:24:11:00:00:01",
        "+scsi1: local-zfs:vm-100-disk-1",
    )


def test_snapshot_config_shows_the_present_configuration_under_the_name_current(world: World) -> None:
    options = dict(snapshot_config(world.guest_facts(), "100", "current", diff=False).options)

    assert (options["cores"], "net0" in options, "scsi1" in options) == ("4", True, False)
    with pytest.raises(UsageError, match="--diff requires a snapshot name"):
        snapshot_config(world.guest_facts(), "100", "current", diff=True)


def test_snapshot_config_raises_a_usage_error_for_an_unknown_snapshot(world: World) -> None:
    with pytest.raises(UsageError, match="guest 100: there is no snapshot named after"):
        snapshot_config(world.guest_facts(), "100", "after", diff=False)
