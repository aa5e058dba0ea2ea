"""Tests for ``cluster.list``."""

from __future__ import annotations

import io
import threading
from dataclasses import dataclass, replace
from math import inf

from pvefleet.core.errors import ExitCode
from pvefleet.core.inventory import Policy
from pvefleet.core.node import CommandResult
from pvefleet.features.status.command import list_clusters
from tests.support.fleets import NetworkedNode, fleet_of
from tests.support.in_memory.world import make_storage_world
from tests.support.report_output import present
from tests.support.waiting import HANG_TIMEOUT_SECONDS


def test_cluster_list_polls_all_clusters_concurrently_and_prints_one_row_for_each() -> None:
    barrier = threading.Barrier(6, timeout=HANG_TIMEOUT_SECONDS)

    @dataclass
    class Waiting(NetworkedNode):
        def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
            barrier.wait()
            return NetworkedNode.run(self, argv, timeout=timeout, stdin=stdin)

    healthy, degraded = make_storage_world(3), make_storage_world(3)
    for node in healthy.nodes.values():
        # The network storages of the cluster model are not mounted, which would cause a second poll.
        node.overrides["replication-storages"] = (0, "dir: local\n\tpath /var/lib/vz\n", "")
    degraded.name = "prod"
    degraded.kill("pve02")
    fleets = [
        replace(fleet_of(world), nodes=tuple(Waiting(world, name) for name in world.nodes))
        for world in (healthy, degraded)
    ]

    # The cluster models use a fixed clock, so the clock skew check is disabled.
    fleets = [replace(fleet, policy=Policy(clock_skew_seconds=inf)) for fleet in fleets]

    report = list_clusters(replace(fleets[0], clusters=tuple(fleets)))

    present(report, out=(out := io.StringIO()), width=80)
    assert report.exit_code is ExitCode.CRITICAL
    assert out.getvalue().splitlines() == [
        "CRITICAL  1 of 2 clusters healthy",
        "",
        "CLUSTER  STATE     NODES READ  QUORUM  WORST FINDING",
        "lab      OK        3/3         yes     -",
        "prod     CRITICAL  2/3         yes     pve02 appears to be down: unreachable ov…",
        "",
        "next: fab -H @prod cluster.status",
    ]
