"""An in-memory cluster in which ``qm`` and ``pct`` change snapshots, with a limit on the parallel tasks per node.

As in the captures of real nodes, a command first writes the lock and an incomplete snapshot section, then changes the
disks, and then completes the section. Only a failed rollback leaves its lock behind.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from lab.pve import guest_config
from lab.pve.guest_config import GuestConfig
from pvefleet.core.node import CommandResult
from tests.support import replication_stage
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.guests import Place
from tests.support.in_memory.state.ha import HA_MANAGER
from tests.support.in_memory.state.pools import Volume
from tests.support.in_memory.state.storages import ALL_STORAGES
from tests.support.in_memory.world import World
from tests.support.stage import Stage
from tests.support.task_queue_shim import python3_shim

# Record the command line in the format of queued tasks. The limit 0 means that the task is not queued.
_SYSTEMD_RUN = """\
#!/bin/sh
while case $1 in --*) true ;; *) false ;; esac; do shift; done
line="task ${4#pvefleet-task-} 0"
shift 6
for word; do line="$line '$word'"; done
echo "$line" >>"$STAGE_ASKED"
"""
# No unit is active, except the timers in the node's file "timers".
_SYSTEMCTL = """\
#!/bin/sh
[ "$1" = list-units ] || exit 3
[ ! -e "$STAGE_NODE/timers" ] || cat "$STAGE_NODE/timers"
"""


@dataclass
class SnapshotTask:
    """A snapshot task of a guest. ``most`` is the limit of parallel tasks on the node, or 0 for no limit."""

    task: str
    argv: list[str]
    most: int
    runs: bool = False
    ended: bool = False
    failure: str = ""
    killed: bool = False

    @property
    def vmid(self) -> int:
        """The VMID of the task's guest."""
        return int(self.argv[2])

    def text(self) -> str:
        """Return the task's entry in the ``detached-tasks`` source."""
        ended = self.ended or self.killed
        output = self.failure if ended else "works" if self.runs else ""
        code = f"exit {255 if self.failure else 0}\n" if self.ended else ""
        return f"task {self.task}\nunit {'inactive' if ended else 'active'}\n{code}said {output}\n"


class SnapshotWorld(World):
    """A cluster model with guests and their snapshot tasks."""

    def __init__(self, count: int = 3) -> None:
        super().__init__(count, storages=ALL_STORAGES)
        self.jobs: dict[str, dict[str, SnapshotTask]] = {name: {} for name in self.nodes}

    @property
    def fingerprint(self) -> str:
        """The cache key, extended by the guests and their tasks."""
        return f"{super().fingerprint} {self.shared} {self.jobs} {self.tasks} {self.syncing}"

    def place(self, vmid: int) -> Place:
        """Return the node, type and VMID of a guest."""
        return next(place for place in self.shared.confs if place[2] == vmid)

    def conf(self, vmid: int) -> GuestConfig:
        """Return a guest's configuration."""
        return guest_config.parse(self.shared.confs[self.place(vmid)])

    def write(self, vmid: int, conf: GuestConfig) -> None:
        """Replace a guest's configuration."""
        self.shared.confs[self.place(vmid)] = conf.to_text()

    def snapshots(self, vmid: int) -> list[str]:
        """Return the names of a guest's snapshots."""
        return list(self.conf(vmid).snapshots)

    def _detached_tasks(self, node: object) -> tuple[int, str, str]:
        return 0, "".join(job.text() for job in self.jobs[node.name].values()), ""  # type: ignore[attr-defined]


@dataclass
class SnapshotStage(Stage):
    """An in-memory cluster that runs snapshot tasks.

    Attributes:
        seconds: the duration of a task.
        fails: the error message for each guest whose tasks fail.
        dies: the guests whose tasks are killed halfway.
        cannot_start: the guests whose start fails. HA puts them into the state ``error``.
        most: the highest number of parallel tasks that each node has had.
        run: the command line of every task that was started.
    """

    seconds: float = 1.0
    fails: dict[int, str] = field(default_factory=dict)
    dies: set[int] = field(default_factory=set)
    cannot_start: set[int] = field(default_factory=set)
    most: Counter[str] = field(default_factory=Counter)
    run: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        """Create the shims that start tasks."""
        Stage.__post_init__(self)
        texts = {"systemd-run": _SYSTEMD_RUN, "python3": python3_shim(record_only=True), "systemctl": _SYSTEMCTL}
        texts |= {name: f'#!/bin/sh\necho "{name} $*" >>"$STAGE_ASKED"\n' for name in ("qm", "pct", "pvesr")}
        texts |= {"ha-manager": HA_MANAGER, "sleep": "#!/bin/sh\n"}
        for name, text in texts.items():
            path = self.root / "shims" / name
            path.write_text(text)
            path.chmod(0o755)

    @property
    def guests(self) -> SnapshotWorld:
        """The cluster model, typed as a :class:`SnapshotWorld`."""
        assert isinstance(self.world, SnapshotWorld)
        return self.world

    def leftover_files(self) -> list[str]:
        """Return the leftover guest locks, incomplete snapshots, and files in the nodes' directories in /etc/pve."""
        leftovers = [str(path.relative_to(self.root)) for path in self.root.glob("nodes/*/pve/*") if path.is_file()]
        for node, _, vmid in sorted(self.guests.shared.confs):
            conf = self.guests.conf(vmid)
            leftovers += [f"{node}: {vmid} is locked"] if "lock" in conf.options else []
            leftovers += [
                f"{node}: {vmid}/{name}" for name, section in conf.snapshots.items() if "snapstate" in section
            ]
        return leftovers

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node that has the configurations of its guests."""
        local = self.root / "nodes" / name / "pve"
        local.mkdir(parents=True, exist_ok=True)
        for (node, kind, vmid), conf in self.guests.shared.confs.items():
            path = local / ("qemu-server" if kind == "qemu" else "lxc") / f"{vmid}.conf"
            if node == name and "pvefleet-unlock" in text:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(conf)
        return Stage.run_script(self, name, argv, text.replace("/etc/pve/local", str(local)))

    def started(self, node: str, argv: list[str]) -> None:
        """Apply a native command to the cluster model. A task is queued, and starts when the node has a free slot."""
        if argv[1] == "unlock":
            conf = self.guests.conf(int(argv[2]))
            conf.options.pop("lock", None)
            self.guests.write(int(argv[2]), conf)
        if argv[0] == "task":
            job = SnapshotTask(argv[1], argv[3:], int(argv[2]))
            self.guests.jobs[node][job.task] = job
            self._next(node)
        if argv[0] == "ha-manager":
            self.guests.apply_ha_manager(argv)
            if "ignored" in argv:
                self.call_later(5.0, lambda: self.guests.ha.manager["service_status"].pop(argv[2], None))
            elif "started" in argv:
                node, _, vmid = self.guests.place(int(argv[2][3:]))
                running = self._start(node, vmid)
                state = {"state": "started", "running": 1} if running else {"state": "error"}
                self.guests.ha.manager["service_status"][argv[2]] = {"node": node, "uid": argv[2], **state}
        if argv[0] == "pvesr":
            replication_stage.apply_pvesr(self, node, argv)
            vmid = int(argv[2].partition("-")[0])
            self.call_later(
                replication_stage.SCHEDULER_INTERVAL_SECONDS + 1, lambda: self._add_replication_snapshot(vmid, node)
            )

    def _statuses(self, node: str, vmid: int) -> dict[int, str]:
        return self.guests[node].containers if vmid in self.guests[node].containers else self.guests[node].vms

    def _start(self, node: str, vmid: int) -> bool:
        if vmid not in self.cannot_start:
            self._statuses(node, vmid)[vmid] = "running"
        return vmid not in self.cannot_start

    def _add_replication_snapshot(self, vmid: int, node: str) -> None:
        """Add the replication snapshot on the source. A run creates it first, named after the run's start time."""
        (state,) = self.guests.states[node][str(vmid)].values()
        replication_stage.add_replicas(self.guests, vmid, node, age=int(NOW) - state["last_try"])

    def _next(self, node: str) -> None:
        jobs = self.guests.jobs[node]
        for job in [other for other in jobs.values() if not (other.runs or other.ended or other.killed)]:
            running = sum(other.runs for other in jobs.values())
            if running < job.most or not job.most:
                job.runs = True
                self.run.append(shlex.join(job.argv))
                self.most[node] = max(self.most[node], running + 1)
                self._begin(node, job)

    def _config_write_error(self, node: str, job: SnapshotTask) -> str:
        """Return the error of a command that cannot write the guest's configuration, or an empty string if it can."""
        if self.guests[node].pmxcfs == "running":
            return ""
        directory = "qemu-server" if job.argv[0] == "qm" else "lxc"
        return f"unable to open file '/etc/pve/nodes/{node}/{directory}/{job.vmid}.conf.tmp.1503' - Permission denied"

    def _begin(self, node: str, job: SnapshotTask) -> None:
        conf = self.guests.conf(job.vmid)
        name = job.argv[3]
        planned_error = self.fails.get(job.vmid, "")
        if error := self._config_write_error(node, job) or (
            planned_error if planned_error.startswith("can't lock") else ""
        ):
            self._end(node, job, error)
            return
        if "lock" in conf.options:
            self._end(node, job, f"{'VM' if job.argv[0] == 'qm' else 'CT'} is locked ({conf.options['lock']})")
            return
        if job.argv[1] == "snapshot":
            parent = {"parent": conf.options["parent"]} if "parent" in conf.options else {}
            conf.snapshots[name] = parent | {"snaptime": str(int(self.now)), "snapstate": "prepare"}
            conf.options["lock"] = "snapshot"
        elif job.argv[1] == "rollback":
            conf.options["lock"] = "rollback"
            self._statuses(node, job.vmid)[job.vmid] = "stopped"
        else:
            conf.snapshots[name]["snapstate"] = "delete"
            conf.options["lock"] = "snapshot-delete"
        self.guests.write(job.vmid, conf)
        self.call_later(self.seconds, lambda: self._done(node, job))

    def _done(self, node: str, job: SnapshotTask) -> None:
        if job.vmid in self.dies:
            job.runs, job.killed = False, True
            self._next(node)
            return
        write_error = self._config_write_error(node, job)
        if write_error and job.argv[1] == "snapshot":
            # The task keeps running until it can remove the incomplete snapshot.
            job.failure = write_error
            self.call_later(1.0, lambda: self._done(node, job))
            return
        conf, name = self.guests.conf(job.vmid), job.argv[3]
        failure = job.failure or write_error or self.fails.get(job.vmid, "")
        if job.argv[1] == "snapshot":
            if failure:
                del conf.snapshots[name]
            else:
                del conf.snapshots[name]["snapstate"]
                conf.options["parent"] = name
        elif job.argv[1] == "rollback" and not failure:
            conf.options["parent"] = name
            self._roll_back_disks(node, job.vmid, name)
            if "--start" in job.argv or "vmstate" in conf.snapshots[name]:
                self._start(node, job.vmid)
        elif not failure:
            del conf.snapshots[name]
            self._drop(node, job.vmid, name)
        # After a failed deletion, the queued task removes the guest's lock itself.
        if job.argv[1] != "rollback" or not failure:
            del conf.options["lock"]
        self.guests.write(job.vmid, conf)
        self._end(node, job, failure)

    def _end(self, node: str, job: SnapshotTask, failure: str) -> None:
        job.runs, job.ended, job.failure = False, True, failure
        if not failure and job.most:
            del self.guests.jobs[node][job.task]
        self._next(node)

    def _disks(self, node: str, vmid: int) -> list[Volume]:
        volumes = self.guests.pools.volumes.get(node, {})
        return [volume for name, volume in volumes.items() if f"-{vmid}-" in name]

    def _roll_back_disks(self, node: str, vmid: int, name: str) -> None:
        for volume in self._disks(node, vmid):
            names = [snapshot[0] for snapshot in volume.snapshots]
            del volume.snapshots[names.index(name) + 1 :]

    def _drop(self, node: str, vmid: int, name: str) -> None:
        for volume in self._disks(node, vmid):
            volume.snapshots[:] = [snapshot for snapshot in volume.snapshots if snapshot[0] != name]


def make_snapshot_stage(directory: Path, world: SnapshotWorld, **options: object) -> SnapshotStage:
    """Return an in-memory cluster for *world*."""
    return SnapshotStage(directory, world, lambda stage, node, argv: stage.started(node, argv), **options)  # type: ignore
