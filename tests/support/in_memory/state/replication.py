"""The replication jobs of the in-memory cluster: replication.cfg, and the state files and logs of the nodes."""

from __future__ import annotations

import base64
import json
import zoneinfo
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

from lab.pve.replication import config
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.section import Section
from tests.support.in_memory.node import NOW, Answer, WorldNode

ABSENT = 44
MINUTE, HOUR, DAY = 60, 3600, 86400
SSH_ERROR_PREFIX = (
    "command '/usr/bin/ssh -e none -o 'BatchMode=yes' -o 'HostKeyAlias=pve02' root@10.77.0.2 -- pvesr prepare-local-job"
)


@cache
def zone_answer(name: str) -> str:
    """Return the output of the time zone source for a node in the zone *name*."""
    path = next(Path(directory) / name for directory in zoneinfo.TZPATH if (Path(directory) / name).exists())
    return f"/usr/share/zoneinfo/{name}\n{base64.b64encode(path.read_bytes()).decode()}"


class Replication:
    """The part of :class:`World` to which :meth:`job` adds replication jobs. The default time zone is Europe/Berlin."""

    def __init__(self) -> None:
        super().__init__()
        self.cfg: str | None = None
        self.cfg_age, self.cfg_changed_at = DAY, 0
        self.cfgs: dict[str, str] = {}
        """The replication.cfg of each node whose copy differs from the cluster's."""
        self.states: dict[str, dict[str, dict[str, dict[str, Any]]]] = {}
        self.logs: dict[str, dict[str, str]] = {}
        self.processes: dict[str, list[tuple[int, int]]] = {}
        self.zones: dict[str, str] = {}

    def job(
        self,
        id: str,
        target: str,
        *,
        on: str = "pve01",
        source: str | None = "",
        schedule: str | None = "*/15",
        synced: float | None = 300,
        tried: float | None = None,
        took: float | None = 3.25,
        fails: int = 0,
        error: str = "",
        log: str = "",
        exists: bool = True,
        pid: int = 0,
        **options: object,
    ) -> None:
        """Add a replication job, and its state on the node that owns the guest.

        Args:
            id: the job ID.
            target: the target node.
            on: the node that owns the guest.
            source: the job's ``source`` option. An empty string means the owner, and None omits the option.
            schedule: the job's schedule. None omits the option.
            synced: the age of the last successful run in seconds, or None if no run has succeeded.
            tried: the age of the last attempt in seconds. None means the same as *synced*.
            took: the duration of the last run in seconds.
            fails, error: the number of consecutive failures, and the error of the last failure.
            log: the log of the last run, without the timestamp and job ID of each line.
            exists: create the guest's configuration if it is missing.
            pid: the PID of a run in progress.
            options: further options in replication.cfg. True adds an option without a value.
        """
        vmid = int(id.partition("-")[0])
        lines = {"target": target, "schedule": schedule, "source": on if source == "" else source, **options}
        text = "".join(
            f"\t{key}\n" if value is True else f"\t{key} {value}\n" for key, value in lines.items() if value is not None
        )
        self.cfg = (self.cfg or "") + f"local: {id}\n{text}\n"
        if exists and vmid not in self[on].vms:
            self.vm(vmid, on, f"scsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n")
        tried = synced if tried is None else tried
        now = NOW + self[on].clock
        if tried is not None:
            state: dict[str, Any] = {
                "last_sync": 0 if synced is None else int(now - synced),
                "last_try": int(now - tried),
                "last_iteration": int(now - tried),
                "fail_count": fails,
                "duration": took,
                "last_node": on,
                "storeid_list": ["local-zfs"],
            }
            if error:
                state["error"] = error
            if pid:
                state |= {"pid": pid, "ptime": str(pid * 10)}
            self.states.setdefault(on, {}).setdefault(str(vmid), {})[f"local/{target}"] = state
        if log:
            self.logs.setdefault(on, {})[id] = "".join(
                f"2026-11-18 12:00:01 {id}: {line}\n" for line in log.splitlines()
            )

    @property
    def replication_jobs(self) -> dict[str, config.Job]:
        """The jobs in replication.cfg. A change of the result has no effect until it is assigned."""
        return config.parse(self.cfg or "")

    @replication_jobs.setter
    def replication_jobs(self, jobs: dict[str, config.Job]) -> None:
        if jobs != self.replication_jobs:
            self.cfg = config.text(jobs)

    def add_replicas(self, vmid: int, *nodes: str, age: int = 300, disk: int = 0) -> None:
        """Give *nodes* a volume of the guest with a common replication snapshot."""
        self.pools.snapshot(f"vm-{vmid}-disk-{disk}", f"__replicate_{vmid}-0_{int(NOW - age)}__", age, *nodes)

    def guest(
        self,
        vmid: int,
        copies: Mapping[str, int | Mapping[int, int]],
        text: str = "",
        *,
        disks: int = 1,
        node: str = "pve02",
    ) -> None:
        """Add a VM with disks on ZFS, and a replication job to each node that has a replica.

        Args:
            vmid: the VMID.
            copies: the age of each node's replica in seconds at the last membership change. If the disks differ, the
                value maps each disk number to its age.
            text: additional configuration lines; by default ``onboot: 1``.
            disks: the number of disks.
            node: the node that owns the VM.
        """
        lines = "".join(f"scsi{disk}: local-zfs:vm-{vmid}-disk-{disk},size=4G\n" for disk in range(disks))
        self.vm(vmid, node, lines + (text or "onboot: 1\n"), status="running")
        for number, target in enumerate(copies):
            self.job(f"{vmid}-{number}", target, on=node, exists=False)
        for disk in range(disks):
            runs = [(ages if isinstance(ages, int) else ages[disk], target) for target, ages in copies.items()]
            # A replication run also transfers the snapshots that other jobs have left on the source.
            for age, target in sorted(runs, reverse=True):
                later = [other for seconds, other in runs if seconds < age]
                self.replicated(vmid, disk, age, node, target, *later, job=list(copies).index(target))

    def replicated(self, vmid: int, disk: int, age: int, *nodes: str, job: int = 0) -> None:
        """Add the snapshot of a replication run, started *age* seconds before the last membership change."""
        started_at = self.changed_at - age
        name = f"__replicate_{vmid}-{job}_{started_at}__"
        self.pools.snapshot(f"vm-{vmid}-disk-{disk}", name, NOW - started_at, *nodes)

    def replication(self, *sections: Section, here: str = "") -> ClusterFacts:
        """Return the cluster facts, including replication and the guests' configurations."""
        return self.facts(REPLICATION, GUEST_CONFIGS, *sections, here=here)

    def _replication_cfg(self, node: WorldNode) -> Answer:
        text = self.cfgs.get(node.name, self.cfg)
        if text is None:
            return ABSENT, "", ""
        return 0, f"{int(self.cfg_changed_at or NOW + node.clock - self.cfg_age)}\n{text}", ""

    def _replication_state(self, node: WorldNode) -> Answer:
        return (0, json.dumps(self.states[node.name]), "") if node.name in self.states else (ABSENT, "", "")

    def _replication_running(self, node: WorldNode) -> Answer:
        stats = (
            f"{pid} S 1 {pid} {pid} 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 {started} 1 1\n"
            for pid, started in self.processes.get(node.name, [])
        )
        return 0, "".join(stats), ""

    def _replication_logs(self, node: WorldNode) -> Answer:
        logs = self.logs.get(node.name, {})
        return 0, "".join(f"{job}\t{line}\n" for job, text in logs.items() for line in text.splitlines()[-12:]), ""

    def _replication_zone(self, node: WorldNode) -> Answer:
        return 0, zone_answer(self.zones.get(node.name, "Europe/Berlin")), ""
