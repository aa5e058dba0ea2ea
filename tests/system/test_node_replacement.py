"""Tests for restore-node, join-failed and replace-node on clusters where their steps differ.

Each guest must keep its marker.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.scenes import shell
from tests.support.rehearsals import RECOVERY_METHODS, Rehearsal, rehearsal
from tests.support.variants import SHARED, Guest, Variant

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]

TWO_NODES = Variant(
    {"nodes": 2, "guests": 0},
    (
        Guest(200, "pve01", replica="pve02"),
        Guest(201, "pve01", storage=SHARED, ha=True, rule="pve01:2,pve02:1"),
        Guest(202, "pve02"),
    ),
    setup=("lab.qdevice",),
)
# Other UDP ports have the effect of a firewall that drops corosync's traffic.
_JOIN_WITHOUT_TRAFFIC = (
    r"sed 's/linknumber: \([0-9]\)/&\n    mcastport: 560\1/' /root/corosync.conf "
    ">/etc/corosync/corosync.conf && cp /root/authkey /etc/corosync/ && systemctl stop pve-cluster && "
    "systemctl start corosync pve-cluster"
)
HALF_JOINED = Variant(
    before_fault=("pve02# cp /etc/corosync/corosync.conf /etc/corosync/authkey /root/",),
    after_fault=(f"pve02# {_JOIN_WITHOUT_TRAFFIC}",),
)


def settings(rehearsed: Rehearsal) -> str:
    votes = "corosync-quorumtool -s | grep -E '^(Quorate|Total|Flags)'"
    return shell(rehearsed.lab, "pve01", f"grep nodes /etc/pve/ha/rules.cfg; pvesr list; {votes}")


@pytest.mark.parametrize("method", RECOVERY_METHODS)
def test_node_replacement_runbooks_keep_the_qdevice_ha_rules_and_jobs_of_two_nodes(method: str, tmp_path: Path) -> None:
    with rehearsal("restore-node", tmp_path, TWO_NODES) as rehearsed:
        before = settings(rehearsed)
        rehearsed.run(method)
        assert shell(rehearsed.lab, "pve02", "grep vmbr0 /etc/network/interfaces")

        for name, variant in (("replace-node", Variant()), ("join-failed", HALF_JOINED)):
            assert settings(rehearsed) == before
            rehearsed.prepared_for(name, variant).run(method)

        assert settings(rehearsed) == before


@pytest.mark.parametrize("method", RECOVERY_METHODS)
def test_node_replacement_runbooks_recreate_the_ceph_monitor_manager_and_osd(method: str, tmp_path: Path) -> None:
    variant = Variant({"guests": 0, "ceph": 1}, (Guest(200, "pve01"),))
    with rehearsal("restore-node", tmp_path, variant) as rehearsed:
        for name in ("restore-node", "replace-node"):
            rehearsed.prepared_for(name).run(method)

            status = shell(rehearsed.lab, "pve03", "ceph mon stat; ceph osd stat; rados -p vm get sample-0 -")
            assert [text for text in ("3 mons", "3 osds: 3 up", "sample-0") if text not in status] == []
