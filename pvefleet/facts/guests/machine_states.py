"""QEMU's own state of each VM on a node, and the guests that did not start since the node booted.

A VM that cannot write to its disk is paused while its process lives on, so only QMP shows it. One program asks all VMs
at once: :mod:`pvefleet.facts.guests.machine_states_program`. It needs /etc/pve only to name storages and to read
``onboot``.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from parsers.errors import ParseError
from parsers.task_index import read_upid
from pvefleet.core.failure_reason import first_specific_error
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.facts.guests.tasks import error_lines
from pvefleet.facts.pve import pmxcfs
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, expecting

RUNNING, IO_ERROR = "running", "io-error"
BUSY = "busy"
"""Another client is using the QMP socket, which serves one client at a time. The VM's state is unknown."""
UNRESPONSIVE = "unresponsive"
"""QEMU does not answer although no other client is using its QMP socket."""
FROZEN = "frozen"
"""The VM runs, but its file systems are frozen and no job is going to thaw them."""

_NAME = "machine-states"
_PROGRAM = python_program("pvefleet.facts.guests.machine_states_program")
_READ = f"""\
set -- /run/qemu-server/*.pid
[ -e "$1" ] || [ -s /var/log/pve/tasks/active ] || exit 0
exec python3 -I -S -c {shlex.quote(_PROGRAM)} "${{slowdown:-1}}" "${{_answers}}{pmxcfs.PROBE.name}.rc"
"""
_DISK = re.compile(r"(?:ide|sata|scsi|virtio|efidisk)[0-9]+")
_TRUE = frozenset({"1", "on", "yes", "true"})


@dataclass(frozen=True, slots=True)
class MachineState:
    """The state of one VM whose process exists.

    Attributes:
        status: QEMU's run state, such as ``running``, ``paused`` or ``io-error``; or BUSY, UNRESPONSIVE or FROZEN.
        failed_disks: the I/O status (``nospace`` or ``failed``) of each disk that paused the VM, by key (``scsi0``).
        volumes: the volume of each disk, by key. Read only for a VM with a fault, and only if /etc/pve responds.
        tasks: the types of the running tasks that work on the VM.
        process_state: the kernel's letter for the state of the process; read only if QEMU did not answer.
    """

    status: str
    failed_disks: Mapping[str, str] = field(default_factory=dict)
    volumes: Mapping[str, str] = field(default_factory=dict)
    tasks: tuple[str, ...] = ()
    process_state: str = ""


@dataclass(frozen=True, slots=True)
class FailedStart:
    """A guest whose last start since the node booted has failed, and that no task has stopped or moved since.

    Attributes:
        type: ``qemu`` or ``lxc``.
        upid: the failed task; ``startall`` if the guest did not get a task of its own.
        errors: the error lines of the task log, the summary last.
        onboot: whether the guest is to start at boot; false if its configuration was not read.
        reason: the first specific error of the task log; empty if all its lines are generic.
    """

    vmid: int
    type: str
    upid: str
    errors: tuple[str, ...]
    onboot: bool
    reason: str = ""

    @property
    def started_at(self) -> float:
        """When the failed task began; 0 if the guest had no task of its own."""
        try:
            return read_upid(self.upid).starttime
        except ParseError:
            return 0.0


@dataclass(frozen=True, slots=True)
class MachineStates:
    """The VMs of one node by VMID, and its failed starts.

    Attributes:
        startall_waiting: the node has yet to start its onboot guests; it waits for quorum or for its start delay.
        startall_running: the node is starting guests one after another.
        waiting_guests: the onboot guests of a waiting startall, including HA resources; None if they are unknown.
        missed_guests: the onboot guests that no startall has seen, including HA resources. They have had no start or
            stop task since the boot, are not locked, and their configuration has not changed.
        joined_after_boot: why startall has not seen *missed_guests*. If false, pve-guests.service did not run.
        running_tasks: the type and ID of each running task; None in an older recording.
        latest_tasks: for the node's newest tasks, the PID of the last one with each ID, whether it has ended or not.
    """

    vms: Mapping[int, MachineState] = field(default_factory=dict)
    failed_starts: tuple[FailedStart, ...] = ()
    startall_waiting: bool = False
    startall_running: bool = False
    waiting_guests: tuple[int, ...] | None = ()
    missed_guests: tuple[int, ...] = ()
    joined_after_boot: bool = False
    running_tasks: tuple[tuple[str, str], ...] | None = ()
    latest_tasks: Mapping[str, int] = field(default_factory=dict)


def _parse(text: str) -> MachineStates:
    if not text.strip():
        return MachineStates()
    with expecting(_NAME, "expected the states of the VMs as JSON", text):
        report = json.loads(text)
        missed, tasks = report.get("missed", {}), report.get("tasks")
        unlocked = {vmid: config for vmid, config in missed.get("guests", {}).items() if "lock" not in (config or {})}
        return MachineStates(
            vms={int(vmid): _machine_state(vm, report["backup_running"]) for vmid, vm in report["vms"].items()},
            failed_starts=tuple(map(_failed_start, report["failed_starts"])),
            startall_waiting=report["startall"] == "waiting",
            startall_running=report["startall"] == "running",
            waiting_guests=_onboot_guests(report["waiting"]),
            missed_guests=_onboot_guests(unlocked) or (),
            joined_after_boot=bool(missed.get("has_joined")),
            running_tasks=None if tasks is None else tuple((str(kind), str(task_id)) for kind, task_id in tasks),
            latest_tasks={task_id: int(pid) for task_id, pid in report.get("latest_tasks", {}).items()},
        )


def _machine_state(vm: dict[str, Any], backup_running: bool) -> MachineState:
    config, tasks = vm.get("config"), tuple(map(str, vm.get("tasks", ())))
    # The task of a backup of several guests has no VMID. Only the lock shows which guest it has reached.
    if backup_running and "config" in vm and (config is None or config.get("lock") == "backup"):
        tasks = tasks or ("vzdump",)
    return MachineState(
        status=FROZEN if vm.get("frozen") and not tasks else str(vm["status"]),
        failed_disks={_disk_key(device): str(status) for device, status in vm.get("failed_disks", {}).items()},
        volumes={key: str(volume) for key, volume in (config or {}).items() if _DISK.fullmatch(key)},
        tasks=tasks,
        process_state=str(vm.get("process_state", "")),
    )


def _disk_key(device: str) -> str:
    """Return the configuration key of a QEMU device, such as ``/machine/peripheral/virtio0/virtio-backend``."""
    match = _DISK.search(device)
    return match[0] if match else device


def _failed_start(start: dict[str, Any]) -> FailedStart:
    return FailedStart(
        vmid=int(start["vmid"]),
        type=str(start["type"]),
        upid=str(start["upid"]),
        errors=error_lines(list(map(str, start["log"])), str(start["status"])),
        onboot=is_onboot(start["config"] or {}),
        reason=first_specific_error(map(str, (*start["log"], start["status"]))),
    )


def is_onboot(config: Mapping[str, str]) -> bool:
    """Return whether a guest with these options starts at boot."""
    return config.get("onboot", "").lower() in _TRUE and config.get("template", "").lower() not in _TRUE


def _onboot_guests(configs: dict[str, Any] | None) -> tuple[int, ...] | None:
    if configs is None:
        return None
    return tuple(sorted(int(vmid) for vmid, config in configs.items() if is_onboot(config or {})))


MACHINE_STATES = section_of(Source(_NAME, _READ, 4), "/run/qemu-server/*.qmp", _parse, notes_only=True)
"""QEMU's state of each VM, and the failed starts. A recording without it replays with the state of the processes."""
