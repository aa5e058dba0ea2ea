"""A property test on random clusters: no procedure destroys the last copy of a guest's data.

The property must hold even if the operator accepts every finding that can be accepted.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pvefleet.core.errors import PvefleetError
from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.steps import commands_of
from pvefleet.features.failover.salvage import Salvage
from pvefleet.features.guests.replicas.jobs import JobSettings
from pvefleet.features.membership.remove import RemoveNode
from pvefleet.features.migration.migrate_and_failback import Failback, Migrate, Switchover
from pvefleet.features.replication.apply import ApplyJobs
from pvefleet.features.replication.create import CreateJob
from pvefleet.features.replication.delete import DeleteJob
from pvefleet.features.replication.run import RunJob
from pvefleet.features.replication.update import EnableJob
from tests.support.failover_world import make_failover_world
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

DAY = 86400
AGES = (10 * DAY, 2 * DAY, 3600, 300)
"""The ages of the replication runs in seconds, oldest first."""
GUEST = 100
NODES = ("pve01", "pve02", "pve03")


@dataclass(frozen=True)
class Disk:
    """A disk that holds the guest's data as of replication run *run*, or unrelated data under the same name."""

    run: int
    is_unrelated: bool = False


DisksByNode = dict[str, dict[int, Disk]]
"""The disks on each node, by node name and disk number."""


@dataclass
class Cluster:
    """A model of one guest, its replication jobs and its disks on all nodes."""

    owner: str
    disks: int
    jobs: dict[str, tuple[str, bool]]
    """The target node and the disabled flag of each job, by job ID."""
    disks_by_node: DisksByNode
    offline_nodes: frozenset[str]
    removed_nodes: set[str] = field(default_factory=set)

    def newest_complete_run(self) -> int | None:
        """Return the newest replication run for which any remaining node holds all disks of the guest."""
        complete_sets = [
            disks
            for node, disks in self.disks_by_node.items()
            if node not in self.removed_nodes and len(disks) == self.disks
        ]
        runs = [
            min(disk.run for disk in disks.values())
            for disks in complete_sets
            if not any(d.is_unrelated for d in disks.values())
        ]
        return max(runs, default=None)

    def world(self) -> World:
        world = make_failover_world()
        world["pve02"].unreachable, world["pve02"].corosync = None, "running"
        text = "".join(f"scsi{disk}: local-zfs:vm-{GUEST}-disk-{disk},size=4G\n" for disk in range(self.disks))
        world.vm(GUEST, self.owner, text)
        for id, (target, disabled) in self.jobs.items():
            world.job(id, target, on=self.owner, exists=False, **({"disable": True} if disabled else {}))
        for node, disks in self.disks_by_node.items():
            for number, disk in disks.items():
                name = f"vm-{GUEST}-disk-{number}"
                volume = world.pools.volume(node, name)
                for age in AGES[max(0, disk.run - 1) : disk.run + 1]:
                    guid = zlib.crc32(f"{name} {age} {disk.is_unrelated and node}".encode())
                    volume.snapshots.append((f"__replicate_{GUEST}-0_{int(NOW - age)}__", guid, age))
        for node in self.offline_nodes:
            world.kill(node)
        return world

    def apply_command(self, argv: tuple[str, ...], node: str) -> None:
        """Apply the effect of a native command to the modelled disks."""
        match argv:
            case ("pvesr", "delete", job):
                self.disks_by_node[self.jobs.pop(job)[0]].clear()
            case ("pvesr", "create-local-job", job, target, *_):
                self.jobs[job] = (target, False)
                self.run(target)
            case ("pvesr", "enable" | "schedule-now", job) if job in self.jobs:
                self.run(self.jobs[job][0])
            case ("qm", "migrate", _, target, *_):
                if target in {to for to, _ in self.jobs.values()}:
                    self.run(target)
                elif not self.disks_by_node[target]:
                    self.disks_by_node[target] = self.disks_by_node.pop(self.owner)
                    self.disks_by_node[self.owner] = {}
                self.owner = target
            case ("zfs", "destroy", *_):
                raise AssertionError(argv)
            case ("ssh", *rest) if "poweroff" in rest:
                self.removed_nodes.add(
                    next(argument.partition("=")[2] for argument in rest if argument.startswith("HostKeyAlias="))
                )
            case ("/bin/sh", "-c", _, "pvefleet-rename", _, *triples):
                # A renamed volume is safe, because no later command deletes or overwrites it.
                numbers = [int(old.rpartition("-")[2]) for old in triples[::3]]
                self.disks_by_node[f"aside on {node}"] = {
                    number: self.disks_by_node[node].pop(number) for number in numbers
                }
            case ("/bin/sh", "-c", _, "pvefleet-move", _, new):
                self.owner = new.partition("/")[0]

    def run(self, target: str) -> None:
        """Replicate the owner's disks to *target*, unless a real replication run would fail."""
        source_disks, target_disks = self.disks_by_node[self.owner], self.disks_by_node[target]
        if len(source_disks) < self.disks or any(
            source_disks[number].is_unrelated != disk.is_unrelated for number, disk in target_disks.items()
        ):
            return
        if all(abs(source_disks[number].run - disk.run) <= 1 for number, disk in target_disks.items()):
            self.disks_by_node[target] = dict(source_disks)


@st.composite
def clusters(draw: st.DrawFn) -> Cluster:
    disks = draw(st.integers(1, 2))
    disk = st.builds(Disk, st.integers(0, 3), st.sampled_from([False, False, False, True]))
    node_disks = st.one_of(
        st.just({}),
        st.integers(0, 3).map(lambda run: dict.fromkeys(range(disks), Disk(run))),
        st.dictionaries(st.integers(0, disks - 1), disk),
    )
    targets = draw(st.lists(st.sampled_from(NODES[1:]), unique=True))
    return Cluster(
        owner="pve01",
        disks=disks,
        jobs={f"{GUEST}-{number}": (target, draw(st.booleans())) for number, target in enumerate(targets)},
        disks_by_node={node: draw(node_disks) for node in NODES},
        offline_nodes=frozenset(draw(st.lists(st.sampled_from(NODES[1:]), max_size=1))),
    )


def risky_procedures(cluster: Cluster) -> Iterator[Procedure[Any]]:
    """Yield every procedure that could destroy a copy of the guest's data."""
    for job in cluster.jobs:
        yield DeleteJob(job)
        yield EnableJob(job)
        yield RunJob(job)
    yield ApplyJobs((), prune=True)
    for node in NODES[1:]:
        yield CreateJob(GUEST, node, JobSettings("*/15"))
        yield Migrate(node, str(GUEST))
        yield Switchover(node, str(GUEST))
        yield Failback(node, str(GUEST))
        yield Salvage(node)
        yield RemoveNode((node,), provable=True)


def plan_accepting_all_risks(procedure: Procedure[Any], cluster: Cluster) -> planning.Planned | None:
    """Return the plan with all acceptable findings accepted, or None if the procedure is still refused."""
    facts = facts_for(procedure, cluster.world())
    try:
        first = planning.plan(procedure, facts, ())
        accepts = [
            Accept(finding.code, finding.subject, "why not") for finding in first.report.findings if finding.acceptable
        ]
        planned = planning.plan(procedure, facts, accepts)
    except PvefleetError:
        return None
    return None if planned.report.refusals else planned


@pytest.mark.slow
@settings(max_examples=40)
@given(clusters(), st.data())
def test_no_procedure_destroys_the_last_copy_of_a_guests_data(cluster: Cluster, data: st.DataObject) -> None:
    procedure = data.draw(st.sampled_from(list(risky_procedures(cluster))))
    before = cluster.newest_complete_run()
    planned = plan_accepting_all_risks(procedure, cluster)
    if planned is None or before is None:
        return

    for lane in planned.lanes:
        for step in lane.steps:
            for command in commands_of(step):
                cluster.apply_command(command.argv, command.node)

    after = cluster.newest_complete_run()
    assert after is not None, "the last copy is gone"
    assert AGES[after] - AGES[before] <= DAY, "the remaining copy is more than a day older"
