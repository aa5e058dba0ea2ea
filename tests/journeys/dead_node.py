"""The in-memory clusters whose last node dies with two running guests, and the goals of their rescue.

``python -m tests.journeys.dead_node NAME`` prints the screens of a journey. Without a name, it measures all journeys.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from io import TextIOWrapper
from pathlib import Path
from tempfile import TemporaryDirectory

from pvefleet.core.bmc import BmcUnreachable
from pvefleet.core.release import VERSION
from pvefleet.features.agent import black_box_content
from tests.advice.clusters import prepare_world
from tests.advice.follower import DeadEnd
from tests.advice.memory_backend import MemoryBackend
from tests.journeys.operator import Operator, Transcript
from tests.support.in_memory.call import Call
from tests.support.in_memory.programs import replication
from tests.support.in_memory.state.backups import HOUR, BackupStorage
from tests.support.in_memory.state.pools import DATA, Volume
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World

VM, CT = GUESTS = (104, 105)
SURVIVOR = "pve01"
MAX_COMMANDS = 3
"""To running guests, including the first status. The way back may take as many after its status."""
MAX_LINES = 120
_COMMON_STORAGES = "dir: local\n\tpath /var/lib/vz\n\tcontent iso,vztmpl\n\npbs: pbs\n\tcontent backup\n\n"
_REPLICATION_INTERVAL = 900.0


class Storage(Enum):
    """Where the guests have their disks: the type, name and options of the storage."""

    REPLICAS = ("zfspool", "local-zfs", f"pool {DATA}")
    SHARED = ("nfs", "nas", "path /mnt/pve/nas\n\tserver 192.0.2.200\n\texport /guests")
    BACKUPS = ("lvmthin", "local-lvm", "thinpool data\n\tvgname pve")


@dataclass(frozen=True)
class Setup:
    """A cluster, and what happens besides the failure.

    Attributes:
        has_jobs: guests on ZFS are replicated.
        loses_bmc: the node's BMC loses power too, until the node is repaired.
        is_moved_by_hand: before the first command, a colleague moves the configurations with ``mv``.
        changes_workstation: each command runs with an empty state directory.
    """

    storage: Storage = Storage.REPLICAS
    has_jobs: bool = True
    nodes: int = 3
    has_qdevice: bool = False
    has_bmc: bool = False
    loses_bmc: bool = False
    has_agent: bool = False
    is_ha: bool = False
    onboot: bool = False
    is_moved_by_hand: bool = False
    changes_workstation: bool = False

    @property
    def is_replicated(self) -> bool:
        return self.storage is Storage.REPLICAS and self.has_jobs


SETUPS = {
    "replicas": Setup(),
    "replicas-agent": Setup(has_agent=True),
    "replicas-onboot": Setup(onboot=True),
    "replicas-bmc": Setup(has_bmc=True),
    "replicas-bmc-agent-onboot": Setup(has_bmc=True, has_agent=True, onboot=True),
    "replicas-dead-bmc": Setup(has_bmc=True, loses_bmc=True),
    "replicas-ha": Setup(is_ha=True),
    "replicas-ha-bmc-agent": Setup(is_ha=True, has_bmc=True, has_agent=True),
    "shared": Setup(Storage.SHARED),
    "shared-bmc-agent-onboot": Setup(Storage.SHARED, has_bmc=True, has_agent=True, onboot=True),
    "shared-ha": Setup(Storage.SHARED, is_ha=True),
    "backups": Setup(Storage.BACKUPS),
    "backups-bmc-agent-onboot": Setup(Storage.BACKUPS, has_bmc=True, has_agent=True, onboot=True),
    "backups-dead-bmc": Setup(Storage.BACKUPS, has_bmc=True, loses_bmc=True),
    "backups-zfs": Setup(has_jobs=False),
    "two-nodes": Setup(nodes=2),
    "two-nodes-bmc-onboot": Setup(nodes=2, has_bmc=True, onboot=True),
    "two-nodes-dead-bmc": Setup(nodes=2, has_bmc=True, loses_bmc=True),
    "two-nodes-qdevice": Setup(nodes=2, has_qdevice=True),
    "moved-by-hand": Setup(is_moved_by_hand=True),
    "moved-by-hand-agent": Setup(is_moved_by_hand=True, has_agent=True),
    "other-workstation": Setup(has_agent=True, changes_workstation=True),
    "two-nodes-other-workstation": Setup(nodes=2, changes_workstation=True),
}


class DeadNode(MemoryBackend):
    """A cluster in which the node ``home`` has just lost power. Both of its guests have a backup."""

    def __init__(self, directory: Path, setup: Setup) -> None:
        self.kind, self.storage, options = setup.storage.value
        storages = f"{_COMMON_STORAGES}{self.kind}: {self.storage}\n\tcontent images,rootdir\n\t{options}\n"
        world = World(setup.nodes, storages=storages)
        world.device = QDeviceModel() if setup.has_qdevice else None
        prepare_world(world)
        super().__init__(directory, world)
        self.setup, self.has_bmcs, self.home = setup, setup.has_bmc, world.listed[-1]
        self.targets = world.listed[:-1] if setup.is_ha else [SURVIVOR]
        self.operator = Operator(self, off={self.home: "its power supply is unplugged"}, timeout=240.0)
        self.newest_backups: dict[int, str] = {}
        self._add_storages()
        for vmid in GUESTS:
            self._add_guest(vmid)
        self.wait(60.0)
        for job in world.replication_jobs.values():
            self.stage.wait_for(job.source, replication.run_job(self.stage, job))
        self.wait(30.0)
        self._fail_home()

    def _add_storages(self) -> None:
        world = self.model
        world.backup_storages["pbs"], world.backup_jobs["nightly"] = BackupStorage(), "all 1;storage pbs"
        if self.setup.storage is not Storage.REPLICAS:
            world.storage_contents = {node: {(self.storage, self.kind): ()} for node in world.nodes}
            world.override("zfs-datasets", (0, "", ""))
            world.override("zfs-references", (0, "\n@holds\n", ""))
            self.stage.after("^(qm create|qmrestore|pct restore) ", self._place_restored_disk)

    def _add_guest(self, vmid: int) -> None:
        world, setup = self.model, self.setup
        name = f"{'subvol' if vmid == CT and setup.storage is Storage.REPLICAS else 'vm'}-{vmid}-disk-0"
        name = f"{vmid}/{name}.raw" if setup.storage is Storage.SHARED else name
        text = "memory: 512\n" + "onboot: 1\n" * setup.onboot
        text += f"{'rootfs' if vmid == CT else 'scsi0'}: {self.storage}:{name},size=4G\n"
        (world.ct if vmid == CT else world.vm)(vmid, self.home, text, status="running")
        if setup.storage is Storage.REPLICAS:
            world.add_disks(vmid)
            for number, target in enumerate(self.targets if setup.has_jobs else ()):
                world.job(f"{vmid}-{number}", target, on=self.home, exists=False, synced=None)
        else:
            for node in world.nodes if setup.storage is Storage.SHARED else (self.home,):
                world.storage_contents[node][self.storage, self.kind] += (name,)
            place = "" if setup.storage is Storage.SHARED else self.home
            world.plain_volumes[place, f"{self.storage}:{name}"] = Volume()
        for age in (26 * HOUR, 2 * HOUR):
            volid = world.backup(vmid, world.shared.confs[world.place(vmid)], age=age)
            world.archives[volid] = world.archives[volid].replace(":local-zfs:raw:", f":{self.storage}:raw:")
            self.newest_backups[vmid] = volid.rpartition("/")[2]
        if setup.is_ha:
            self.stage.run(self.home, f"ha-manager add {world.sid(vmid)}")

    def _place_restored_disk(self, call: Call) -> None:
        """Move a restored disk from ZFS, where the model creates it, to the storage of this cluster."""
        vmid = next(int(argument) for argument in call.argv if argument.isdecimal())
        dataset, volume = self.model.pools.volumes[call.name].popitem()
        name, place = dataset.rpartition("/")[2], self.model.place(vmid)
        self.model.plain_volumes[call.name, f"{self.storage}:{name.replace('subvol-', 'vm-')}"] = volume
        self.model.shared.confs[place] = self.model.shared.confs[place].replace("subvol-", "vm-")
        self.model.storage_contents[call.name][self.storage, self.kind] += (name.replace("subvol-", "vm-"),)

    def _fail_home(self) -> None:
        world = self.model
        summaries = black_box_content.node_summaries(world.facts(*black_box_content.SECTIONS))
        self.black_box = "".join(summary.line for summary in summaries if summary.node == self.home)
        self.replicated = {vmid: self._writes(vmid, SURVIVOR) for vmid in GUESTS}
        self.written = {vmid: self._writes(vmid, self.home) for vmid in GUESTS}
        assert all(self.written.values())
        self.stage.power_off(self.home)
        if self.setup.loses_bmc:
            self.bmc_errors[self.home] = BmcUnreachable(self.home, f"the BMC of {self.home} did not respond: timed out")
        # With HA, the operator arrives before the recovery.
        self.wait(30.0 if self.setup.is_ha else 180.0)
        for vmid in GUESTS if self.setup.is_moved_by_hand else ():
            directory = "lxc" if vmid == CT else "qemu-server"
            move = f"mv /etc/pve/nodes/{self.home}/{directory}/{vmid}.conf /etc/pve/nodes/{SURVIVOR}/{directory}/"
            assert self.stage.run_script(SURVIVOR, ("/bin/sh", "-c", move), "").exit == 0

    def _run(self, arguments: Sequence[str], stdout: TextIOWrapper, stderr: TextIOWrapper) -> int:
        if self.setup.has_agent:
            for node in self.model.nodes.values():
                node.outputs |= {
                    "agent": (0, f"{VERSION} {int(self.stage.now)}\n", ""),
                    "last-seen": (0, self.black_box, ""),
                }
        if self.setup.changes_workstation:
            self.environment.variables["PVEFLEET_STATE"] = str(self.directory / f"state-{self.stage.now}")
        return super()._run(arguments, stdout, stderr)

    # The journeys

    def rescue(self) -> Transcript:
        """Go from the status to running guests."""
        return self.operator.reach(self.guests_not_running)

    def repair_node(self) -> Transcript:
        """Follow the status until it has nothing left to run, and then boot the node."""
        try:
            return self.operator.follow()
        finally:
            self.rescued = {vmid: self._writes(vmid, self.model.owner(vmid)) for vmid in GUESTS}
            self.operator.off.clear()
            self.bmc_errors.clear()
            self.boot(self.home)
            self.wait(self.stage.seconds["boot"] + 120.0)

    def go_back(self) -> Transcript:
        """Go from the status with the returned node to the guests at home."""
        return self.operator.reach(self.guests_not_home)

    # The goals

    def guests_not_running(self) -> list[str]:
        """Return a line for each guest that does not run exactly once, with the newest data that is available."""
        world, problems = self.model, list[str]()
        for vmid in GUESTS:
            if world.nodes_running(vmid) != [world.owner(vmid)]:
                problems.append(f"guest {vmid} is not running")
            elif not self._has_newest_data(vmid):
                problems.append(f"guest {vmid} runs without its newest data")
        return problems

    def guests_not_home(self) -> list[str]:
        """Return a line for each guest that does not run at home, has lost a write, or has a disabled job."""
        world, problems = self.model, self.guests_not_running()
        for vmid in GUESTS:
            if world.owner(vmid) != self.home:
                problems.append(f"guest {vmid} is on {world.owner(vmid)}")
            elif not self.rescued[vmid] <= self._writes(vmid, self.home):
                problems.append(f"guest {vmid} has lost what it wrote after the rescue")
            if not self.has_old_data(vmid):
                problems.append(f"the old data of guest {vmid} is lost")
        return problems + [f"job {name} is disabled" for name, job in world.replication_jobs.items() if job.is_disabled]

    def guests_not_replicated(self) -> list[int]:
        """Let the scheduler run, and return the guests whose present writes have not reached every replica."""
        written = {vmid: self._writes(vmid, self.home) for vmid in GUESTS}
        self.wait(_REPLICATION_INTERVAL + 120.0)
        return [vmid for vmid in GUESTS if any(written[vmid] - self._writes(vmid, node) for node in self.targets)]

    def has_old_data(self, vmid: int) -> bool:
        """Check that what the guest had written on the failed node still exists: on local storage, as salvaged."""
        if self.setup.storage is Storage.SHARED:
            return self.written[vmid] <= self._writes(vmid, self.home)
        plain = {volid: volume for (node, volid), volume in self.model.plain_volumes.items() if node == self.home}
        volumes = (self.model.pools.volumes.get(self.home, {}) | plain).items()
        saved = (volume for name, volume in volumes if "salvage-" in name and f"-{vmid}-" in name)
        return any(self.written[vmid] <= volume.writes for volume in saved)

    def _has_newest_data(self, vmid: int) -> bool:
        owner = self.model.owner(vmid)
        if self.setup.storage is Storage.BACKUPS or not self.setup.has_jobs:
            return [disk.origin for disk in self._disks(vmid, owner)] == [self.newest_backups[vmid]]
        return self.replicated[vmid] <= self._writes(vmid, owner)

    def _disks(self, vmid: int, node: str) -> list[Volume]:
        return [*self.model.disks(vmid, node).values(), *self.model.plain_disks(vmid, node).values()]

    def _writes(self, vmid: int, node: str) -> frozenset[int]:
        return frozenset().union(*(disk.writes for disk in self._disks(vmid, node)))


def main(names: list[str]) -> None:
    for name in names or SETUPS:
        with TemporaryDirectory() as directory:
            site = DeadNode(Path(directory), SETUPS[name])
            for journey in (site.rescue, site.repair_node, site.go_back):
                try:
                    journey()
                    result = "done"
                except DeadEnd as error:
                    result = str(error).partition("\n")[0]
                transcript = site.operator.transcript
                if names:
                    print(transcript)
                counts = f"{len(transcript.commands)} commands, {transcript.line_count} lines"
                print(f"=== {name}, {journey.__name__}: {counts}: {result}", flush=True)


if __name__ == "__main__":
    main(sys.argv[1:])
