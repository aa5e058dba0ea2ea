"""Quorum is forced on a node whose boot has not reached its LRM yet.

Without quorum, Proxmox VE's pveproxy waits 80 s before it starts, and the LRM and pve-guests are queued behind it.
"""

from pathlib import Path

from tests.advice.clusters import Cluster, Layout


def test_the_plan_does_not_promise_that_nothing_starts(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    for node in ("pve01", "pve02", "pve03"):
        cluster.stage.power_off(node)
    cluster.wait(300.0)
    cluster.stage.power_on("pve01")
    cluster.stage.run("pve01", "systemctl stop pve-ha-lrm")
    cluster.stage.world.queue("pve01", "pve-ha-lrm")
    cluster.wait(20.0)

    _, lines = cluster.screen("pvefleet cluster.expected 1 --off pve02=unplugged --off pve03=unplugged --plan")

    screen = " ".join(" ".join(lines).split())
    assert "Impact" in screen, screen
    assert "no guest will start by itself" not in screen, screen
    assert "HA will start on pve01" in screen, screen
