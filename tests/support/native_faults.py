"""Make one native command in an in-memory cluster fail with one of the leftovers in ``native_leftovers.py``."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from pvefleet.core.node import CommandResult
from tests.support import replication_stage
from tests.support.native_leftovers import MISSING_SNAPSHOT_ERROR, Call, Ending, Leftover
from tests.support.snapshot_stage import SnapshotStage, SnapshotTask

BOOT_SECONDS = 60.0
TASK_SECONDS = 300.0
"""The seconds for which a task keeps running after pvefleet is killed."""
_MARK = "native-fault"

# AbstractConfig::check_lock refuses these commands for a locked guest.
_CHECK_LOCK = """\
case $1 in start | stop | shutdown | reboot | migrate)
  lock=$(sed -n '/^\\[/q; s/^lock: //p' "$STAGE_NODE"/../../pve/nodes/"$STAGE_NAME"/*/"$2.conf")
  [ -z "$lock" ] || { echo "VM is locked ($lock)" >&2; exit 255; } ;;
esac
"""
# Without power, the scripts that have called the command end with it, up to the node's task queue.
_END_CALLERS = """\
callers= pid=$PPID
for _ in 1 2 3; do
  callers="$pid $callers"
  [ "$(cat /proc/$pid/comm)" != pvefleet-tasks ] || { kill -9 $callers; break; }
  pid=$(sed -n 's/^PPid:\\t//p' /proc/$pid/status)
done
"""


def native_call(argv: Sequence[str]) -> str:
    """Return a short name for a command line, such as ``qm migrate 100``, ``qmrestore 101`` or ``pvecm add``."""
    argv = argv[3:] if argv[0] == "task" else argv
    if argv[:1] == ["qmrestore"]:
        return f"qmrestore {argv[2]}"
    return " ".join(argv[:2] if argv[:1] == ["pvecm"] else argv[:3])


def verb_of(call: str) -> str:
    """Return the entry of ``Leftover.verbs`` that matches *call*."""
    program, verb, *_ = [*call.split(), "", ""]
    return verb if program in ("qm", "pct", "pvesr", "pvecm") else program


@dataclass
class NativeFault:
    """Makes the first *call* on *stage* end with *leftover*. Later calls succeed.

    Attributes:
        kill_pvefleet: ends the current process of pvefleet.
        was_triggered: whether the call was made.
        lost_power: the guests that were running on a node when it lost power.
        commands_during_task: the native commands for the guest that were run while its task was still running.
    """

    stage: Any
    call: str
    leftover: Leftover
    kill_pvefleet: Callable[[], object] = lambda: None
    was_triggered: bool = False
    lost_power: set[int] = field(default_factory=set)
    commands_during_task: list[str] = field(default_factory=list)
    _task_runs: bool = False
    _after_script: list[Callable[[], object]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._effects, self._run_script = self.stage.effects, self.stage.run_script
        self.stage.effects, self.stage.run_script = self._on_command, self._on_script
        if hasattr(self.stage, "pve") and self.call != "pvecm add":
            self._prepend("qm", _CHECK_LOCK)
            self._prepend("pct", _CHECK_LOCK)
            if not self.call.startswith("pvesr"):
                self._arm_shim()

    def _prepend(self, program: str, text: str) -> None:
        shim = self.stage.root / "shims" / program
        shim.write_text(shim.read_text().replace("\n", f"\n{text}", 1))

    def _arm_shim(self) -> None:
        """Make the command's shim fail, for an in-memory cluster whose task queue really runs its commands."""
        (program, *arguments), leftover, armed = self.call.split(), self.leftover, self.stage.root / _MARK
        armed.touch()
        directory = "lxc" if program == "pct" else "qemu-server"
        actual = "$2" if program == "qmrestore" else "$1 $2"
        self._prepend(
            program,
            f'if [ "{actual}" = "{" ".join(arguments)}" ] && [ -e {shlex.quote(str(armed))} ]; then\n'
            f'rm {shlex.quote(str(armed))}\necho "{_MARK} {program} $*" >>"$STAGE_ASKED"\n'
            f'config="$STAGE_NODE/../../pve/nodes/$STAGE_NAME/{directory}/$2.conf"\n{leftover.shell}\n'
            f"{_END_CALLERS if leftover.ending in (Ending.POWER_CUT, Ending.STILL_RUNS) else ''}"
            f"printf %s {shlex.quote(leftover.error)} >&2\nexit 255\nfi\n",
        )

    def _on_script(self, node: str, argv: Sequence[str], text: str) -> CommandResult:
        result: CommandResult = self._run_script(node, argv, text)
        while self._after_script:
            self._after_script.pop(0)()
        return result

    def _on_command(self, stage: Any, node: str, argv: list[str]) -> None:
        if self._task_runs and native_call(argv).endswith(f" {self.call.split()[-1]}"):
            self.commands_during_task.append(shlex.join(argv))
        if argv[0] == _MARK:
            self._after_script.append(partial(self._end_task, node, argv[1:]))
        elif self._deletes_missing_snapshot(node, argv):
            job = stage.guests.jobs[node][argv[1]] = SnapshotTask(argv[1], argv[3:], int(argv[2]), ended=True)
            job.failure = MISSING_SNAPSHOT_ERROR
        elif self.was_triggered or native_call(argv) != self.call:
            if argv[:2] == ["pvesr", "schedule-now"]:
                self._forget_dead_replication(node)
            self._effects(stage, node, argv)
            return
        elif self.leftover.join_break:
            stage.interruptions[node] = self.leftover.join_break
            self._effects(stage, node, argv)
            if self.leftover.ending is Ending.POWER_CUT:
                stage.call_later(BOOT_SECONDS, partial(self._boot_joining_node, node))
        elif argv[0] == "pvesr":
            stage.call_later(replication_stage.SCHEDULER_INTERVAL_SECONDS, partial(self._apply_leftover, node, argv))
        else:
            job = stage.guests.jobs[node][argv[1]] = SnapshotTask(argv[1], argv[3:], int(argv[2]), runs=True)
            self._after_script.append(partial(self._end_task, node, job.argv, job))
        self.was_triggered = True

    def _forget_dead_replication(self, node: str) -> None:
        """Remove the PID of an interrupted job. Otherwise the simulated ``pvesr`` treats the guest as locked."""
        world = self.stage.world
        for states in () if world.processes.get(node) else world.states.get(node, {}).values():
            for state in states.values():
                state.pop("pid", None)

    def _deletes_missing_snapshot(self, node: str, argv: list[str]) -> bool:
        if argv[0] != "task" or argv[4] != "delsnapshot" or "--force" in argv:
            return False
        volumes = Call(self.stage.world, node, tuple(argv[3:]), self.stage.now).volumes().values()
        return any(argv[6] not in (snapshot[0] for snapshot in volume.snapshots) for volume in volumes)

    def _apply_leftover(self, node: str, argv: Sequence[str]) -> None:
        self.leftover.leave(Call(self.stage.world, node, tuple(argv), self.stage.now))
        if self.leftover.ending is Ending.POWER_CUT:
            self._cut_power(node)

    def _end_task(self, node: str, argv: list[str], job: SnapshotTask | None = None) -> None:
        # The commands that the node has started before this one complete first.
        self.stage.advance_time(2.0)
        self._apply_leftover(node, argv)
        if self.leftover.ending is Ending.STILL_RUNS:
            self._keep_running(node, argv, job)
        elif job is not None:
            self._end_job(node, job)

    def _end_job(self, node: str, job: SnapshotTask) -> None:
        """End a task of a :class:`SnapshotStage`, which does not run the cleanup script of a failed deletion."""
        assert isinstance(self.stage, SnapshotStage)
        job.runs, job.failure = False, self.leftover.error or "unexpected status"
        job.ended = self.leftover.ending in (Ending.ERROR, Ending.KILLED)
        job.killed = not job.ended
        if job.ended and job.argv[1] == "delsnapshot":
            self.stage.started(node, [job.argv[0], "unlock", job.argv[2]])

    def _keep_running(self, node: str, argv: list[str], job: SnapshotTask | None) -> None:
        world, vmid = self.stage.world, argv[2]
        kind = "qmrestore" if argv[0] == "qmrestore" else f"{'qm' if argv[0] == 'qm' else 'vz'}{argv[1]}"
        world.task(node, kind.replace("qmm", "qm"), vmid)
        tasks = self.stage.root / "nodes" / node / "pvefleet" / "tasks"
        records = {
            stat: stat.read_text() for stat in tasks.glob(f"*{vmid}*/stat") if not (stat.parent / "exit").exists()
        }

        def show(contents: dict[Path, str]) -> None:
            for stat, content in contents.items():
                stat.write_text(content)
                world[node].overrides["detached-tasks"] = (0, self.stage._tasks(node), "")

        def end() -> None:
            self._task_runs = False
            world.tasks[node].clear()
            show(records)
            if job is not None:
                self._end_job(node, job)

        # A task counts as running while the process in its record exists.
        show(dict.fromkeys(records, Path("/proc/self/stat").read_text()))
        self._task_runs = True
        self.stage.call_later(TASK_SECONDS, end)
        self.kill_pvefleet()

    def _cut_power(self, name: str) -> None:
        world, node = self.stage.world, self.stage.world[name]
        for guests in (node.vms, node.containers):
            self.lost_power.update(vmid for vmid, status in guests.items() if status == "running")
            guests.update(dict.fromkeys(guests, "stopped"))
        world.kill(name)
        world.ring += 4
        self.stage.call_later(BOOT_SECONDS, partial(self._boot, name))

    def _boot(self, name: str) -> None:
        """Boot a member. ``startall`` starts its unlocked guests, and HA starts HA guests on their current nodes."""
        world, node = self.stage.world, self.stage.world[name]
        node.unreachable, node.corosync = None, "running"
        world.ring += 4
        world[name].boot_number += 1
        services = world.ha.manager.get("service_status", {}) if hasattr(world, "ha") else {}
        started_by_ha = {int(sid[3:]) for sid, service in services.items() if service["state"] == "started"}
        for (owner, kind, vmid), text in world.shared.confs.items():
            if "lock: " not in text and (vmid in started_by_ha or (owner == name and "onboot: 1" in text)):
                (world[owner].vms if kind == "qemu" else world[owner].containers)[vmid] = "running"

    def _boot_joining_node(self, name: str) -> None:
        self.stage.world[name].unreachable, self.stage.world[name].corosync = None, "absent"
        self.stage.end_task(name, "")
