"""The procedures that shut down and start the default in-memory site, and the initial placement of its guests."""

from __future__ import annotations

from pvefleet.engine import journal_copies
from pvefleet.features.cluster_power.cluster_command import last_shutdown, start_from_shutdown
from pvefleet.features.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.features.cluster_power.start_cluster import StartCluster
from tests.support.in_memory.stage import Stage

NODES = ("pve01", "pve02", "pve03")
SHUTDOWN = ShutdownCluster(nodes=NODES)
SITE_PLACEMENT = {100: "pve02", 102: "pve02", 103: "pve02", 104: "pve03", 110: "pve01"}


def make_cluster_start(stage: Stage, key: str = "a") -> StartCluster:
    """Return the start procedure that another workstation builds from the run journal of the last shutdown."""
    return start_from_shutdown(last_shutdown(journal_copies.read_runs(stage.process("later").run_context()).runs), key)
