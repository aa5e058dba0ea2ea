"""``cluster.list``."""

from __future__ import annotations

import io
import threading
from dataclasses import dataclass, replace
from math import inf

from pvefleet.core.errors import ExitCode
from pvefleet.core.inventory import Policy
from pvefleet.core.node import CommandResult
from pvefleet.status.command import list_clusters
from tests.support.fleets import Wired, fleet_of
from tests.support.presented import present
from tests.support.replication_world import ReplicationWorld
from tests.support.waiting import HANGS


def test_each_has_a_line_and_all_are_read_at_once() -> None:
    together = threading.Barrier(6, timeout=HANGS)

    @dataclass
    class Waiting(Wired):
        def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
            together.wait()
            return Wired.run(self, argv, timeout=timeout, stdin=stdin)

    well, hurt = ReplicationWorld(3), ReplicationWorld(3)
    for node in well.nodes.values():
        # The world's network storages are not mounted, which would cause a second poll.
        node.overrides["replication-storages"] = (0, "dir: local\n\tpath /var/lib/vz\n", "")
    hurt.name = "prod"
    hurt.kill("pve02")
    fleets = [replace(fleet_of(one), nodes=tuple(Waiting(one, name) for name in one.nodes)) for one in (well, hurt)]

    # The worlds have a time of their own.
    fleets = [replace(one, policy=Policy(clock_skew_seconds=inf)) for one in fleets]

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
