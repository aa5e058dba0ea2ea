"""The healthy clusters into which the in-memory faults are injected, and the check of their guests."""

from __future__ import annotations

from enum import Enum
from pathlib import Path

from lab.pve.replication import config
from tests.advice import guests, replication, services
from tests.advice.ha_daemons import ha_manager
from tests.advice.memory_backend import MemoryBackend
from tests.advice.model import QDEVICE, Disk, Model
from tests.support.in_memory.state.qdevice import QDeviceModel


class Layout(Enum):
    """A kind of cluster.

    Every layout has VM 103 and CT 104, each with the snapshot ``good``, and all guests start at boot. In a cluster,
    pve02 runs only VM 101, which job 101-0 replicates to pve01. THREE_NODES has VM 103 and CT 104 on pve03, and the HA
    resource vm:100 on pve01, with a replica on both other nodes. The other layouts have them on pve01, and no HA.
    """

    THREE_NODES = "three nodes"
    TWO_NODES = "two nodes"
    QDEVICE = "two nodes and a QDevice"
    STANDALONE = "standalone host"


class Cluster(MemoryBackend):
    """A healthy cluster.

    Attributes:
        first_writes: the writes that every snapshot and replica of a guest holds.
        may_lose_writes: the guests whose later writes the fault has destroyed, or the operator wants to discard.
    """

    def __init__(self, directory: Path, layout: Layout) -> None:
        super().__init__(directory, Model({Layout.THREE_NODES: 3, Layout.STANDALONE: 1}.get(layout, 2)))
        self.may_lose_writes: set[int] = set()
        model, last = self.model, "pve03" if layout is Layout.THREE_NODES else "pve01"
        model.device = QDeviceModel() if layout is Layout.QDEVICE else None
        model.conf = model.generate_conf(3) if model.nodelist else ""
        for host in model.hosts.values():
            host.local_conf = host.shared_conf = host.loaded_conf = model.conf
            host.enabled |= {QDEVICE} if model.device else set()
            host.active |= host.enabled
        services.update_membership(model)
        self._add_guest(103, last)
        self._add_guest(104, last, container=True)
        if layout is not Layout.STANDALONE:
            self._add_guest(101, "pve02", "pve01")
        if layout is Layout.THREE_NODES:
            self._add_guest(100, "pve01", "pve02", "pve03")
            ha_manager(model, "pve01", ["add", "vm:100"])
        self.vmids = sorted(vmid for _, _, vmid in model.shared.confs)
        self.wait(60.0)
        self.first_writes = self._writes()
        for vmid in (103, 104):
            guests.snapshot(model, last, vmid, "good")
        for job in config.parse(model.cfg or "").values():
            replication.run_job(model, job)
        self.wait(30.0)
        self.note_surviving_writes()

    def _add_guest(self, vmid: int, node: str, *targets: str, container: bool = False) -> None:
        model, volume = self.model, f"{'subvol' if container else 'vm'}-{vmid}-disk-0"
        text = f"memory: 512\nonboot: 1\n{'rootfs' if container else 'scsi0'}: local-zfs:{volume},size=4G\n"
        (model.ct if container else model.vm)(vmid, node, text, status="running")
        model.pools.volumes.setdefault(node, {})[model.dataset(vmid)] = Disk(size=None) if container else Disk()
        for number, target in enumerate(targets):
            model.job(f"{vmid}-{number}", target, on=node, exists=False, synced=None)

    def _writes(self) -> dict[int, frozenset[int]]:
        return {vmid: disk.writes for vmid in self.vmids if (disk := self.model.disk(vmid))}

    def _writes_anywhere(self, vmid: int) -> frozenset[int]:
        volumes = (item for volumes in self.model.pools.volumes.values() for item in volumes.items())
        return frozenset().union(
            *(disk.writes for name, disk in volumes if isinstance(disk, Disk) and f"-{vmid}-" in name)
        )

    def note_surviving_writes(self) -> None:
        """Require from now on that no write is lost which any volume holds."""
        self.surviving_writes = {vmid: self._writes_anywhere(vmid) for vmid in self.vmids}

    def guest_problems(self) -> list[str]:
        """Return a line for each guest that is down, has run twice or lacks data. A salvaged volume counts as data."""
        model, problems = self.model, list(self.model.ran_twice)
        for vmid in self.vmids:
            disk = model.disk(vmid)
            if model.running_on(vmid) != [model.owner(vmid)]:
                problems.append(f"guest {vmid} is not running")
            elif vmid in model.qemu_states:
                problems.append(f"VM {vmid} is in the state {model.qemu_states[vmid]}")
            elif disk is None or disk.is_damaged or not self.first_writes[vmid] <= disk.writes:
                problems.append(f"guest {vmid} runs without its data")
            elif vmid not in self.may_lose_writes and self.surviving_writes[vmid] - self._writes_anywhere(vmid):
                problems.append(f"guest {vmid} has lost writes")
        return problems
