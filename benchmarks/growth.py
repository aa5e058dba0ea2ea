"""Measure how the processor time and the memory of every report and plan grow with the number of guests."""

from __future__ import annotations

import gc
import time
import tracemalloc
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.commands import BenchError
from benchmarks.growth_cluster import (
    GrowthCluster,
    fail_over,
    forget_cached_results,
    lose_node,
    pause_guests,
    unchanged,
    use_groups,
)
from benchmarks.plan import Plan
from benchmarks.report import Growth, Results
from benchmarks.sampling import Sample
from pvefleet.cli.process import collect_rarely
from pvefleet.core.errors import ExitCode
from tests.support.in_memory.world import World

_NODES, _SMALL, _LARGE = 16, 500, 5000
_MAX_ROUNDS = 3
COMPLETED = frozenset({ExitCode.OK, ExitCode.REFUSED, ExitCode.WARNING, ExitCode.CRITICAL})
"""The exit codes of a printed report or plan. The guests with findings block some plans."""

COMMAND_LINES: Mapping[Callable[[World], None], tuple[str, ...]] = {
    unchanged: (
        "cluster.status",
        "cluster.nodes",
        "cluster.links",
        "cluster.check",
        "cluster.changes",
        "cluster.check --json",
        "cluster.compare",
        "cluster.corosync",
        "cluster.qdevice-status",
        "cluster.certs",
        "cluster.acme-status",
        "cluster.shutdown --plan",
        "cluster.shutdown --emergency --deadline 3600 --plan",
        "guest.list",
        "guest.backups",
        "guest.start @tag-stopped --plan",
        "guest.shutdown @all,-@tag-faulty --plan",
        "guest.stop @all --plan",
        "guest.reboot @running,-@tag-faulty --plan",
        "guest.migrate @node-pve02,-@tag-faulty --plan",
        "guest.switchover @node-pve02,-@tag-faulty,-@tag-ha,-@tag-stopped,-@tag-container pve03 --plan",
        "guest.restore @tag-stopped --plan",
        "guest.restore @tag-stopped --test --plan",
        "ha.status",
        "ha.rules",
        "ha.what-if --lost pve02",
        "ha.what-if --drain pve02",
        "ha.add @tag-replicated --plan",
        "ha.set @tag-ha --max-restart 3 --plan",
        "ha.disable @tag-ha --plan",
        "ha.remove @tag-ha --plan",
        "ha.add-rule near --guests @tag-ha,-10005 --prefer pve01 --plan",
        "ha.set-rule first --add-guests @tag-ha --plan",
        "node.drain pve02 --plan",
        "node.reboot pve02 --plan",
        "node.check-boot",
        "node.check-db",
        "replication.status",
        "replication.list",
        "replication.log",
        "replication.apply JOBS --plan",
        "runbook.list",
        "runbook.drill",
        "runbook.drill --html",
        "runbook.print lost-node --set node=pve02",
        "snapshot.list",
        "snapshot.orphans",
        "snapshot.config 10000 daily1",
        "snapshot.create @all,-@tag-faulty before --plan",
        "snapshot.delete @all,-@tag-faulty daily1 --plan",
        "snapshot.prune @all,-@tag-faulty --match daily* --keep-last 1",
        "snapshot.apply daily --plan",
    ),
    lose_node: (
        "cluster.status",
        "cluster.check",
        "runbook.show lost-node --set node=pve02",
        "guest.failover pve02 --guests @all,-@tag-ha --plan",
    ),
    fail_over: (
        "cluster.status",
        "guest.salvage pve02 --plan",
        "guest.failback pve02 --plan",
    ),
    pause_guests: (
        "ha.enable @tag-ha --plan",
        "cluster.status",
        "guest.resume @tag-replicated --plan",
    ),
    use_groups: (
        "ha.groups",
        "ha.add-group db --guests @tag-ha --prefer pve01 --plan",
        "ha.set-group web --add-guests @tag-ha --plan",
    ),
}
"""The measured command lines, by the situation of the cluster."""
_SITUATIONS = {
    unchanged: "normal",
    lose_node: "pve02 is down",
    fail_over: "after a failover",
    pause_guests: "paused guests",
    use_groups: "Proxmox VE 8",
}


def measure(plan: Plan) -> Results:
    """Run each command line alternately with 500 and with 5,000 guests."""
    collect_rarely()
    rows = []
    for situation, lines in COMMAND_LINES.items():
        with TemporaryDirectory() as name:
            clusters = [GrowthCluster(Path(name, str(size)), _NODES, size, situation) for size in (_SMALL, _LARGE)]
            for line in lines:
                plan.report(f"growth: {line}")
                for cluster in clusters:
                    _warm_up(cluster, line)
                rounds = [
                    [_seconds(cluster, line) for cluster in clusters] for _ in range(min(plan.rounds, _MAX_ROUNDS))
                ]
                small, large = (
                    Sample(values, peak_mib=_peak_mib(cluster, line))
                    for cluster, values in zip(clusters, zip(*rounds, strict=True), strict=True)
                )
                rows.append(Growth(line, _SITUATIONS[situation], small, large))
    return Results((), growth=rows)


def _warm_up(cluster: GrowthCluster, line: str) -> None:
    """Load the modules and generate the nodes' answers."""
    code, output = cluster.run(line)
    if code not in COMPLETED:
        raise BenchError(f"`{line}` exited with {code}: {output[-200:]}")


def _seconds(cluster: GrowthCluster, line: str) -> float:
    with _without_earlier_objects():
        began = time.process_time()
        cluster.run(line)
        return time.process_time() - began


def _peak_mib(cluster: GrowthCluster, line: str) -> float:
    with _without_earlier_objects():
        tracemalloc.start()
        try:
            cluster.run(line)
            return tracemalloc.get_traced_memory()[1] / 2**20
        finally:
            tracemalloc.stop()


@contextmanager
def _without_earlier_objects() -> Iterator[None]:
    """Empty the caches, and keep the garbage collector away from the generated clusters, as in a new process."""
    forget_cached_results()
    gc.collect()
    gc.freeze()
    try:
        yield
    finally:
        gc.unfreeze()
