"""An in-memory cluster in which HA recovers a replicated VM, whose unreplicated data stays on the dead node."""

from __future__ import annotations

from pathlib import Path

from tests.advice.clusters import prepare_world
from tests.advice.memory_backend import MemoryBackend
from tests.support.in_memory.programs import guests, replication
from tests.support.in_memory.state.backups import BackupStorage
from tests.support.in_memory.world import World

HOME, SURVIVOR, VM = "pve03", "pve01", 100
_STORAGES = (
    "dir: local\n\tpath /var/lib/vz\n\tcontent iso,vztmpl\n\npbs: pbs\n\tcontent backup\n\n"
    "zfspool: local-zfs\n\tcontent images,rootdir\n\tpool rpool/data\n"
)


class HaRecovery(MemoryBackend):
    """VM 100 is an HA resource on pve03, and job 100-0 replicates it to pve01."""

    def __init__(self, directory: Path) -> None:
        world = World(3, storages=_STORAGES)
        prepare_world(world)
        super().__init__(directory, world)
        world.backup_storages["pbs"], world.backup_jobs["nightly"] = BackupStorage(), "all 1;storage pbs"
        # The tests look for lost data themselves.
        self.stage.violations = []
        self.unreplicated: dict[int, frozenset[int]] = {}
        self.add_ha_guest(VM)

    def add_guest(self, vmid: int, *, options: str = "", is_running: bool = True, is_replicated: bool = False) -> str:
        """Create a VM on pve03, and return its configuration."""
        prefix = "base" if "template" in options else "vm"
        text = f"memory: 512\n{options}scsi0: local-zfs:{prefix}-{vmid}-disk-0,size=4G\n"
        self.model.vm(vmid, HOME, text)
        self.model.add_disks(vmid)
        if is_running:
            guests.start(self.stage, HOME, vmid)
        self.wait(20.0)
        if is_replicated:
            self.stage.run(HOME, f"pvesr create-local-job {vmid}-0 {SURVIVOR} --schedule */15")
            self.stage.wait_for(HOME, replication.run_job(self.stage, self.model.replication_jobs[f"{vmid}-0"]))
        return text

    def add_ha_guest(self, vmid: int) -> None:
        self.add_guest(vmid, is_replicated=True)
        self.stage.run(HOME, f"ha-manager add vm:{vmid}")
        self.model.node_affinity(f"keep-{vmid}", f"vm:{vmid}", f"{HOME},{SURVIVOR}", strict=True)
        self.unreplicated[vmid] = frozenset()

    def fail(self, seconds: float = 300.0) -> None:
        """Cut the power of pve03 after its guests have written something. HA needs about 180 *seconds* to recover."""
        self.wait(100.0)
        self.stage.power_off(HOME)
        for vmid in self.unreplicated:
            (disk,), (replica,) = (self.model.disks(vmid, node).values() for node in (HOME, SURVIVOR))
            self.unreplicated[vmid] = disk.writes - replica.writes
            assert self.unreplicated[vmid]
        self.wait(seconds)

    def has_unreplicated_data(self, vmid: int = VM) -> bool:
        """Check that some volume on pve03 still has what the guest wrote there after its last replication."""
        volumes = self.model.pools.volumes[HOME].items()
        return any(self.unreplicated[vmid] <= volume.writes for name, volume in volumes if f"-{vmid}-" in name)
