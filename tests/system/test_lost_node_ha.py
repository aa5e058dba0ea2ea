"""Tests for the lost-node runbook on clusters where its steps differ.

Each guest must keep its marker, and unreplicated data must be saved.
"""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

import pytest

from lab.client import Lab
from lab.scenes import shell
from tests.support.rehearsals import RECOVERY_METHODS, Rehearsal, rehearsal
from tests.support.variants import SHARED, Guest, Variant, await_recovery
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]

HOME = "pve02:2,pve01:1"
FAILS_BACK = Guest(200, "pve02", replica="pve01", ha=True, rule=HOME)
WITH_HA = (
    FAILS_BACK,
    Guest(201, "pve02", replica="pve01", ha=True, rule=HOME, container=True),
    Guest(202, "pve02", storage=SHARED, ha=True, rule=HOME),
)
WITHOUT_HA = (Guest(203, "pve02", replica="pve01", onboot=False), Guest(204, "pve02", storage=SHARED))
LOAD_BALANCER = ("pve01# echo 'crs: ha-auto-rebalance=1' >>/etc/pve/datacenter.cfg",)
LATE = (await_recovery(FAILS_BACK, "pve01"),)


def old_disk(guest: Guest, prefix: str = "") -> str:
    if guest.container:
        return f"/rpool/data/{prefix}subvol-{guest.vmid}-disk-0/marker"
    return f"/dev/zvol/rpool/data/{prefix}vm-{guest.vmid}-disk-0"


def variant(*guests: Guest, **shape: object) -> Variant:
    writes = tuple(f"pve02# echo UNREPLICATED >>{old_disk(guest)}" for guest in guests if guest.replica)
    return Variant({"guests": 0, **shape}, guests, settings=("node=pve02", "start=onboot"), before_fault=writes)


VARIANTS = {
    "no-ha": variant(*WITHOUT_HA, Guest(205, "pve02", replica="pve03", container=True)),
    "failback-rule": replace(variant(*WITH_HA, *WITHOUT_HA), setup=LOAD_BALANCER),
    "late-operator": replace(variant(*WITH_HA, *WITHOUT_HA), after_fault=LATE),
    "two-nodes-with-groups": replace(variant(FAILS_BACK, *WITHOUT_HA, nodes=2, pve="8"), setup=("lab.qdevice",)),
}


def assert_recovered(rehearsed: Rehearsal) -> None:
    lab = rehearsed.lab
    for guest in rehearsed.variant.guests:
        status = f"{'pct' if guest.container else 'qm'} status {guest.vmid}"
        shell(lab, "pve02", f"until {status} | grep -q running; do sleep 1; done", seconds=60)
        if guest.replica:
            assert "UNREPLICATED" in shell(lab, "pve02", f"cat {old_disk(guest, 'salvage-*-')}")
    settings = shell(lab, "pve02", "cd /etc/pve && cat datacenter.cfg replication.cfg $(find ha -name \\*.cfg)")
    assert re.findall(r"\b(?:failback 0|nofailback 1|disable|rebalance=0)", settings) == []


@pytest.mark.parametrize("method", RECOVERY_METHODS)
@pytest.mark.parametrize("name", VARIANTS)
def test_lost_node_runbook_fails_the_guests_back_and_saves_their_unreplicated_data(
    name: str, method: str, tmp_path: Path
) -> None:
    with rehearsal("lost-node", tmp_path, VARIANTS[name]) as rehearsed:
        rehearsed.run(method)

        assert_recovered(rehearsed)


def boot_outside_the_cluster(lab: Lab) -> None:
    lab.cut("pve02")
    lab.start("pve02")
    shell(lab, "pve02", "until corosync-cfgtool -s; do sleep 1; done; systemctl stop corosync", seconds=60)
    lab.heal("pve02")


def test_lost_node_runbook_saves_the_data_of_a_fenced_node_that_has_rebooted(tmp_path: Path) -> None:
    with rehearsal("lost-node", tmp_path, replace(variant(FAILS_BACK), after_fault=LATE)) as rehearsed:
        fault = rehearsed.inject_runbook_fault()
        boot_outside_the_cluster(rehearsed.lab)
        operator = Operator(rehearsed.lab.hosts_toml)
        status = operator.until(("REP-W-0027", "pve02"), ("COR-E-0001", "pve02"), others=True)
        refused = operator.fab("cluster.refresh-node", "pve02", "--plan")

        assert status.document["findings"][0]["commands"][0].startswith("fab replication.disable ")
        assert (refused.exit, "FOV-W-0020" in refused.out) == (3, True)
        rehearsed.recover_with_pvefleet(fault)
        assert_recovered(rehearsed)
