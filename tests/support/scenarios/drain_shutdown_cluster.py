"""Setup and helpers that tests/cluster_power/test_shutdown_cluster.py shares with other tests."""

from __future__ import annotations

from pvefleet.cluster_power.cluster_command import last_shutdown, start_from_shutdown
from pvefleet.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.cluster_power.start_cluster import StartCluster
from pvefleet.engine import journal_copies
from tests.support.site_stage import SiteStage

NODES = ("pve01", "pve02", "pve03")
SHUTDOWN = ShutdownCluster(nodes=NODES)
HOME = {100: "pve02", 102: "pve02", 103: "pve02", 104: "pve03", 110: "pve01"}


def back(stage: SiteStage, key: str = "a") -> StartCluster:
    """What another machine starts, which has not seen the shutdown."""
    return start_from_shutdown(last_shutdown(journal_copies.read_runs(stage.process("later").site()).runs), key)
