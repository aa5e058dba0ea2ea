"""Whatever is asked for and accepted, a guest that had its data somewhere still has it: clusters drawn at random."""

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
from pvefleet.failover.salvage import Salvage
from pvefleet.guests.replication_jobs import JobSettings
from pvefleet.membership.remove import RemoveNode
from pvefleet.migration.migrate import Failback, Migrate, Switchover
from pvefleet.replication.apply import ApplyJobs
from pvefleet.replication.create import CreateJob
from pvefleet.replication.delete import DeleteJob
from pvefleet.replication.run import RunJob
from pvefleet.replication.update import EnableJob
from tests.support.failover_world import FailoverWorld
from tests.support.world import NOW

DAY = 86400
AGES = (10 * DAY, 2 * DAY, 3600, 300)
"""When replication ran, in seconds before now."""
GUEST = 100
NODES = ("pve01", "pve02", "pve03")


@dataclass(frozen=True)
class Disk:
    """What a disk holds: the guest's data up to the run of that number, or something else of the same name."""

    run: int
    stranger: bool = False


Held = dict[str, dict[int, Disk]]
"""Node, number of the disk, and what it holds."""


@dataclass
class Cluster:
    """One guest, its jobs, and every disk of it that there is."""

    owner: str
    disks: int
    jobs: dict[str, tuple[str, bool]]
    """Id to target, and whether it is off."""
    held: Held
    away: frozenset[str]
    gone: set[str] = field(default_factory=set)

    def newest(self) -> int | None:
        """The last run up to which all of the guest's disks are together on any node."""
        whole = [disks for node, disks in self.held.items() if node not in self.gone and len(disks) == self.disks]
        runs = [
            min(disk.run for disk in disks.values()) for disks in whole if not any(d.stranger for d in disks.values())
        ]
        return max(runs, default=None)

    def world(self) -> FailoverWorld:
        world = FailoverWorld()
        world["pve02"].unreachable, world["pve02"].corosync = None, "running"
        text = "".join(f"scsi{disk}: local-zfs:vm-{GUEST}-disk-{disk},size=4G\n" for disk in range(self.disks))
        world.vm(GUEST, self.owner, text)
        for id, (target, off) in self.jobs.items():
            world.job(id, target, on=self.owner, exists=False, **({"disable": True} if off else {}))
        for node, disks in self.held.items():
            for number, disk in disks.items():
                name = f"vm-{GUEST}-disk-{number}"
                volume = world.pools.volume(node, name)
                for age in AGES[max(0, disk.run - 1) : disk.run + 1]:
                    guid = zlib.crc32(f"{name} {age} {disk.stranger and node}".encode())
                    volume.snapshots.append((f"__replicate_{GUEST}-0_{int(NOW - age)}__", guid, age))
        for node in self.away:
            world.kill(node)
        return world

    def play(self, argv: tuple[str, ...], node: str) -> None:
        """Do to the disks what a native command does."""
        match argv:
            case ("pvesr", "delete", job):
                self.held[self.jobs.pop(job)[0]].clear()
            case ("pvesr", "create-local-job", job, target, *_):
                self.jobs[job] = (target, False)
                self.run(target)
            case ("pvesr", "enable" | "schedule-now", job) if job in self.jobs:
                self.run(self.jobs[job][0])
            case ("qm", "migrate", _, target, *_):
                if target in {to for to, _ in self.jobs.values()}:
                    self.run(target)
                elif not self.held[target]:
                    self.held[target] = self.held.pop(self.owner)
                    self.held[self.owner] = {}
                self.owner = target
            case ("zfs", "destroy", *_):
                raise AssertionError(argv)
            case ("ssh", *rest) if "poweroff" in rest:
                self.gone.add(next(word.partition("=")[2] for word in rest if word.startswith("HostKeyAlias=")))
            case ("/bin/sh", "-c", _, "pvefleet-rename", _, *triples):
                # Under its new name nothing takes it away any more.
                numbers = [int(old.rpartition("-")[2]) for old in triples[::3]]
                self.held[f"aside on {node}"] = {number: self.held[node].pop(number) for number in numbers}
            case ("/bin/sh", "-c", _, "pvefleet-move", _, new):
                self.owner = new.partition("/")[0]

    def run(self, target: str) -> None:
        """Make the target's disks exact copies, as far as replication can."""
        ours, theirs = self.held[self.owner], self.held[target]
        if len(ours) < self.disks or any(ours[number].stranger != disk.stranger for number, disk in theirs.items()):
            return
        if all(abs(ours[number].run - disk.run) <= 1 for number, disk in theirs.items()):
            self.held[target] = dict(ours)


@st.composite
def clusters(draw: st.DrawFn) -> Cluster:
    disks = draw(st.integers(1, 2))
    disk = st.builds(Disk, st.integers(0, 3), st.sampled_from([False, False, False, True]))
    some = st.one_of(
        st.just({}),
        st.integers(0, 3).map(lambda run: dict.fromkeys(range(disks), Disk(run))),
        st.dictionaries(st.integers(0, disks - 1), disk),
    )
    targets = draw(st.lists(st.sampled_from(NODES[1:]), unique=True))
    return Cluster(
        owner="pve01",
        disks=disks,
        jobs={f"{GUEST}-{number}": (target, draw(st.booleans())) for number, target in enumerate(targets)},
        held={node: draw(some) for node in NODES},
        away=frozenset(draw(st.lists(st.sampled_from(NODES[1:]), max_size=1))),
    )


def commands(cluster: Cluster) -> Iterator[Procedure[Any]]:
    """Everything that could cost a copy."""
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


def planned(procedure: Procedure[Any], cluster: Cluster) -> planning.Planned | None:
    """The plan with every risk taken that may be; None where it is refused all the same."""
    facts = cluster.world().facts(*procedure.reads)
    try:
        first = planning.plan(procedure, facts, ())
        accepts = [Accept(one.code, one.subject, "why not") for one in first.report.findings if one.acceptable]
        made = planning.plan(procedure, facts, accepts)
    except PvefleetError:
        return None
    return None if made.report.refusals else made


@pytest.mark.slow
@settings(max_examples=40)
@given(clusters(), st.data())
def test_a_guest_that_had_its_data_still_has_it(cluster: Cluster, data: st.DataObject) -> None:
    procedure = data.draw(st.sampled_from(list(commands(cluster))))
    before = cluster.newest()
    made = planned(procedure, cluster)
    if made is None or before is None:
        return

    for lane in made.lanes:
        for step in lane.steps:
            for command in step.act:
                cluster.play(command.argv, command.node)

    after = cluster.newest()
    assert after is not None, "the last copy is gone"
    assert AGES[after] - AGES[before] <= DAY, "what is left is much older"
