"""The runbooks for planned work and for a power loss, on clusters where they take other steps."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.scenes import shell
from tests.support.rehearsals import RECOVERY_METHODS, rehearsal
from tests.support.variants import SHARED, Guest, Variant

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]


@pytest.mark.parametrize("method", RECOVERY_METHODS)
def test_ha_failover_runbook_restores_two_nodes_with_a_failback_rule_and_a_stopped_guest(
    method: str, tmp_path: Path
) -> None:
    guests = (
        Guest(200, "pve02", storage=SHARED, ha=True, rule="pve02:2,pve01:1"),
        Guest(201, "pve02", replica="pve01", ha=True, running=False, onboot=False),
    )
    variant = Variant(shape={"nodes": 2, "guests": 0}, guests=guests, setup=("lab.qdevice",))
    with rehearsal("ha-failover-test", tmp_path, variant) as rehearsed:
        before = rehearsed.cluster_state()

        rehearsed.run(method)

        assert rehearsed.cluster_state() == before
        assert "failback 0" not in shell(rehearsed.lab, "pve01", "cat /etc/pve/ha/resources.cfg")


@pytest.mark.parametrize("method", RECOVERY_METHODS)
def test_power_runbooks_restore_non_ha_guests_with_a_startup_order_and_a_stale_lock(
    method: str, tmp_path: Path
) -> None:
    guests = (Guest(200, "pve01", storage=SHARED), Guest(201, "pve02", replica="pve01", onboot=False))
    order = ("pve01# qm set 200 --startup order=1", "pve02# qm set 201 --startup order=2,down=300")
    variant = Variant(shape={"nodes": 2, "guests": 0, "ha": False}, guests=guests, setup=order)
    with rehearsal("site-power", tmp_path, variant) as rehearsed:
        before = rehearsed.cluster_state()

        rehearsed.run(method)
        assert rehearsed.cluster_state() == before

        lock = "pve02# sed -i '$a lock: migrate' /etc/pve/local/qemu-server/201.conf"
        rehearsed.prepared_for("power-loss", Variant(after_fault=(lock,))).run(method)
        assert rehearsed.cluster_state() == before


def test_printed_rolling_reboot_runbook_reboots_each_ceph_node_once(tmp_path: Path) -> None:
    with rehearsal("rolling-reboot", tmp_path, Variant(shape={"ceph": 1})) as rehearsed:
        before = rehearsed.cluster_state()

        rehearsed.run("paper")

        assert rehearsed.cluster_state() == before
        assert [row["boots"] for row in rehearsed.lab.status()["nodes"]] == [2, 2, 2]
