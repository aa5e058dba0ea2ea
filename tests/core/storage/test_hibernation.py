"""The RAM state of a hibernated VM is an ordinary volume, which another node can use if it is on shared storage."""

from __future__ import annotations

import pytest

from pvefleet.features.failover.decide import FailoverOptions, decide_failover
from pvefleet.features.guests.placement.node_fit import can_recover
from tests.support.failover_world import failover_facts, make_failover_world

HIBERNATED = (
    "memory: 512\nonboot: 1\nlock: suspended\nscsi0: {}:vm-100-disk-0,size=4G\nvmstate: {}:vm-100-state-suspend\n"
)


def test_a_hibernated_vm_on_shared_storage_fails_over_without_a_risk() -> None:
    world = make_failover_world()
    world.vm(100, "pve02", HIBERNATED.format("ceph", "ceph"))

    (guest,) = decide_failover(failover_facts(world), FailoverOptions("pve02")).going

    assert (guest.start, guest.unlock) == (True, "suspended")


@pytest.mark.parametrize(
    ("disk", "ram", "why"),
    [
        ("ceph", "local-lvm", "its RAM state is stored on its current node"),
        ("local-zfs", "ceph", "its RAM state matches only the local disks on its current node"),
    ],
)
def test_a_hibernated_vm_does_not_resume_elsewhere_with_a_local_volume(disk: str, ram: str, why: str) -> None:
    world = make_failover_world()
    world.vm(100, "pve02", HIBERNATED.format(disk, ram))
    facts = failover_facts(world)

    assert f"the VM is hibernated, and {why}" in can_recover(facts, facts.guests_by_vmid[100], "pve03").all_obstacles
