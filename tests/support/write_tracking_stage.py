"""An in-memory cluster that tracks every disk write while guests run, jobs replicate, and a node fails and returns."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from lab.pve.replication import config
from lab.pve.replication.config import Job
from tests.support import failover_stage
from tests.support.failover_stage import FailoverStage, make_proof
from tests.support.failover_world import FailoverWorld
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.pools import DATA
from tests.support.stage import Stage

Writes = tuple[int, ...]
"""The sequence numbers of all writes that a disk contains, in order."""


def make_write_tracking_stage(directory: Path) -> WriteTrackingStage:
    """Return three healthy nodes. VMs 100 and 101 run on pve02 with replicas on pve03; 101 also has one on pve01."""
    world = FailoverWorld()
    world["pve02"].unreachable, world["pve02"].corosync = None, "running"
    for vmid, targets in ((100, ("pve03",)), (101, ("pve03", "pve01"))):
        world.vm(vmid, "pve02", f"onboot: 1\nscsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n", status="running")
        for number, target in enumerate(targets):
            world.job(f"{vmid}-{number}", target, on="pve02", exists=False)
    stage = WriteTrackingStage(directory, world, _apply_command)
    stage.proofs, stage.dead = (), set()
    for vmid in (100, 101):
        stage.disks[("pve02", vmid)] = ()
        world.pools.volume("pve02", f"vm-{vmid}-disk-0")
    for job in stage.jobs():
        stage.copy(job)
    return stage


def _apply_command(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply the effect of a native command to the cluster model and to the tracked disks."""
    assert isinstance(stage, WriteTrackingStage)
    if argv[:2] == ["pvesr", "schedule-now"]:
        stage.call_later(5.0, partial(stage.run_replication, argv[2]))
        return
    if argv[:2] == ["zfs", "rename"]:
        vmid = int(argv[2].rpartition("/")[2].partition("-")[2].partition("-")[0])
        if (name, vmid) in stage.disks:
            stage.aside.append(stage.disks.pop((name, vmid)))
        elif "salvage-" in argv[2]:
            vmid = int(argv[3].rpartition("/")[2].split("-")[1])
            stage.disks[(name, vmid)] = stage.aside.pop()
    failover_stage.apply_failover_command(stage, name, argv)


@dataclass
class WriteTrackingStage(FailoverStage):
    """An in-memory cluster that detects lost writes.

    Attributes:
        disks: the writes on each disk, by node and VMID.
        aside: the writes on the disks that were renamed for salvage.
        lost_writes: a description of each case in which writes were silently overwritten.
        given_up: the VMIDs whose unreplicated data may be overwritten.
        count: the sequence number of the last write.
    """

    disks: dict[tuple[str, int], Writes] = field(default_factory=dict)
    aside: list[Writes] = field(default_factory=list)
    lost_writes: list[str] = field(default_factory=list)
    given_up: set[int] = field(default_factory=set)
    count: int = 0

    def jobs(self) -> list[Job]:
        """Return the replication jobs. Like the scheduler, reverse a job whose guest has moved to its target."""
        jobs = config.parse(self.cluster.cfg or "")
        for job in jobs.values():
            owner = self.owners[job.guest]
            if job.source != owner:
                if job.target == owner:
                    job.options["target"] = job.source
                job.options["source"] = owner
        self.cluster.cfg = config.text(jobs)
        return list(jobs.values())

    def write(self) -> None:
        """Make every running guest write once."""
        for vmid, node in self.running_on.items():
            self.count += 1
            self.disks[(node, vmid)] = (*self.disks[(node, vmid)], self.count)
            self.cluster.pools.volume(node, f"vm-{vmid}-disk-0").written += 4096

    def run_replication(self, only: str = "") -> None:
        """Run every enabled replication job whose nodes are up and connected, or only the job with the ID *only*."""
        for job in self.jobs():
            are_up = not {job.source, job.target} & self.dead
            are_connected = self.world[job.source].partition == self.world[job.target].partition == 0
            if are_up and are_connected and not job.is_disabled and only in ("", job.id):
                self.copy(job)

    def copy(self, job: Job) -> None:
        """Make the target's disk an exact copy of the source's."""
        self.replace_disk(job.guest, job.source, job.target)
        volumes = self.cluster.pools.volumes
        name = f"{DATA}/vm-{job.guest}-disk-0"
        started_at = int(self.now)
        snapshot = (f"__replicate_{job.id}_{started_at}__", self.count * 1000 + job.guest, NOW - started_at)
        kept = [entry for entry in volumes[job.source][name].snapshots if f"_{job.id}_" not in entry[0]]
        volumes[job.source][name].snapshots = [*kept, snapshot]
        volumes[job.target][name].snapshots = [*kept, snapshot]
        volumes[job.source][name].written = volumes[job.target][name].written = 0
        state = {
            "last_sync": started_at,
            "last_try": started_at,
            "last_iteration": started_at,
            "fail_count": 0,
            "duration": 1.0,
        }
        entries = self.cluster.states.setdefault(job.source, {}).setdefault(str(job.guest), {})
        entries[f"local/{job.target}"] = state

    def replace_disk(self, vmid: int, source: str, target: str) -> None:
        """Overwrite the disk on *target* with the disk on *source*, and record the writes that are lost."""
        new, old = self.disks[(source, vmid)], self.disks.get((target, vmid), ())
        if new[: len(old)] != old and vmid not in self.given_up:
            self.lost_writes.append(f"writes {set(old) - set(new)} of {vmid} on {target}")
        self.disks[(target, vmid)] = new
        self.cluster.pools.volume(target, f"vm-{vmid}-disk-0")

    def migrated(self, vmid: int, source: str, target: str) -> None:
        """Move the disk together with the guest."""
        if self.owners[vmid] == source:
            self.replace_disk(vmid, source, target)
            FailoverStage.migrated(self, vmid, source, target)
            self.cluster.pools.volumes[target][f"{DATA}/vm-{vmid}-disk-0"].written = 0

    def rest(self) -> None:
        """Shut down every running guest on a node that is not isolated, and take its nightly snapshot."""
        for vmid, node in self.running_on.items():
            if not self.world[node].partition:
                self.world[node].vms[vmid] = "stopped"
                disk = self.cluster.pools.volume(node, f"vm-{vmid}-disk-0")
                disk.snapshots = [*disk.snapshots, (f"nightly-{self.count}", self.count * 1000 + vmid, NOW - self.now)]
                disk.written = 0

    def die(self) -> None:
        """Cut the power of pve02."""
        self.world["pve02"].partition = 0
        self.dead.add("pve02")
        self.world.kill("pve02")
        self._record_membership_change()
        self.proofs = (make_proof("pve02"),)

    def isolate(self) -> None:
        """Isolate pve02 from the other nodes. Its guests keep running."""
        self.world["pve02"].partition = 1
        self._record_membership_change()
        self.proofs = (make_proof("pve02", suffices=False),)

    def _record_membership_change(self) -> None:
        """Record the time of a membership change, and advance the node clocks, which are otherwise fixed, past it."""
        self.cluster.changed_at = int(self.now)
        self.cluster.ha.lrm_ages["pve02"] = 4
        for node in self.world.nodes.values():
            node.clock = self.now + 1.0 - NOW

    def heal(self) -> None:
        """Reconnect pve02 to the other nodes."""
        self.world["pve02"].partition = 0
        self.proofs = ()
