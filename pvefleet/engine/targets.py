"""The guests, snapshots and replication jobs that a step acts on. The engine checks that they are the planned ones."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto


class Access(Enum):
    """What a step does to an object."""

    USES = auto()
    """The step starts, moves, unlocks or reconfigures the object."""
    INTERRUPTS = auto()
    """The step shuts the guest down or restarts it, if it is running."""
    DISCARDS = auto()
    """The step deletes or overwrites data. If the object changes while the run is stopped, consent is needed again."""
    CREATES = auto()
    """The step creates or replaces the object. Later steps expect the object that this step has left."""


@dataclass(frozen=True, slots=True)
class Target:
    """The guest *vmid*, or its *snapshot*, or its replication *job*.

    Attributes:
        task: the Proxmox VE task that does the step's work, without ``qm`` or ``vz``. If such a task has succeeded
            while the run was stopped and the effect is there, the step was completed manually.
    """

    vmid: int
    access: Access = Access.USES
    snapshot: str = ""
    job: str = ""
    task: str = ""

    @property
    def key(self) -> str:
        """The object's name in the run journal: ``100``, ``100@before-upgrade`` or ``100-0``."""
        return self.job or (f"{self.vmid}@{self.snapshot}" if self.snapshot else str(self.vmid))

    @property
    def label(self) -> str:
        """The object's name in a message."""
        if self.job:
            return f"replication job {self.job}"
        return f"snapshot {self.snapshot} of guest {self.vmid}" if self.snapshot else f"guest {self.vmid}"


def guest_targets(vmids: Iterable[int], access: Access = Access.USES) -> tuple[Target, ...]:
    """Return a target for each guest."""
    return tuple(Target(vmid, access) for vmid in vmids)


def resource_targets(sids: Iterable[str], access: Access = Access.USES) -> tuple[Target, ...]:
    """Return a target for the guest of each HA resource, such as ``vm:100``."""
    return guest_targets((int(sid.partition(":")[2]) for sid in sids), access)


def guests_of_jobs(jobs: Iterable[str]) -> tuple[Target, ...]:
    """Return a target for the guest of each replication job. Use it if the run itself changes where the jobs lead."""
    return guest_targets(dict.fromkeys(int(job.partition("-")[0]) for job in jobs))


def job_targets(job: str, *accesses: Access) -> tuple[Target, ...]:
    """Return the targets for a replication job and its guest."""
    (guest,) = guests_of_jobs((job,))
    return (guest, *(Target(guest.vmid, access, job=job) for access in accesses or (Access.USES,)))
