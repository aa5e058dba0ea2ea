"""Print one JSON line for each running transfer, such as a migration. Runs on a node; standard library only."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Mapping
from pathlib import Path

_TAIL_BYTES, _TAIL_LINES = 4096, 4
_STATE, _PARENT, _USER_TICKS, _SYSTEM_TICKS, _START = 0, 1, 11, 12, 19
"""Fields of /proc/PID/stat, counted from the one after the name."""
IO_UNIT, _CPU_UNIT = 64 * 2**20, 60
"""Work is counted in these bytes and seconds. A stalled task, which only polls and logs, needs hours for one unit."""

_TASK_KINDS = {"migrate": "migration", "rollback": "rollback", "delsnapshot": "snapshot deletion", "restore": "restore"}
"""The kind of each type of Proxmox VE task, without its prefix ``qm``, ``q`` or ``vz``."""

_Found = Iterator[tuple[str, str, str, str, Path]]
"""The kind, the VMID, an ID of the attempt, the PID and the log of each transfer."""


def _read(path: Path | str, tail: int = 0) -> str:
    """Return a file, or its last *tail* bytes. A process or a task may end at any time, and then has no file."""
    try:
        with Path(path).open("rb") as file:
            if tail:
                file.seek(max(os.fstat(file.fileno()).st_size - tail, 0))
            return file.read().decode(errors="replace")
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return ""


class _Processes:
    """The node's live processes, by PID."""

    def __init__(self) -> None:
        self.stats: dict[str, list[str]] = {}
        self.children: dict[str, list[str]] = {}
        for directory in Path("/proc").glob("[0-9]*"):
            fields = _read(directory / "stat").rpartition(")")[2].split()
            if fields and fields[_STATE] != "Z":
                self.stats[directory.name] = fields
                self.children.setdefault(fields[_PARENT], []).append(directory.name)

    def is_alive(self, pid: object, start: object) -> bool:
        return str(pid) in self.stats and self.stats[str(pid)][_START] == str(start)

    def work(self, root: str) -> dict[str, float]:
        """Return what a process and its descendants have done, and the output and age of the busiest leaf process."""
        pids, ticks = [root], os.sysconf("SC_CLK_TCK")
        for pid in pids:
            pids += self.children.get(pid, [])
        io, cpu, written, start = 0, 0, 0, 0
        for pid in pids:
            counters, fields = dict(line.split(": ") for line in _read(f"/proc/{pid}/io").splitlines()), self.stats[pid]
            # rchar is left out, because it counts reads of /proc by programs that only watch the copy.
            io += sum(int(counters.get(key, 0)) for key in ("wchar", "read_bytes", "write_bytes"))
            cpu += int(fields[_USER_TICKS]) + int(fields[_SYSTEM_TICKS])
            if pid != root and pid not in self.children:
                written, start = max((written, start), (int(counters.get("wchar", 0)), int(fields[_START])))
        age = float(_read("/proc/uptime").split()[0]) - start / ticks
        return {"io": io, "cpu": cpu / ticks, "written": written, "age": age, "size": max(map(_input_size, pids))}


def work_units(work: Mapping[str, float]) -> tuple[float, float]:
    """Return a value that changes as long as the processes with this *work* copy data."""
    return work["io"] // IO_UNIT, work["cpu"] // _CPU_UNIT


def position_of(pid: int) -> tuple[float, float] | None:
    """Return the :func:`work_units` of a process and its descendants; None if the process has ended."""
    processes = _Processes()
    return work_units(processes.work(str(pid))) if str(pid) in processes.stats else None


def _input_size(pid: str) -> int:
    """Return the size of the block device that a ``dd`` process reads, or 0. The device is not opened."""
    if _read(f"/proc/{pid}/comm") != "dd\n":
        return 0
    device = _open_file(pid, 0)
    return 512 * int(_read(f"/sys/class/block/{device[5:]}/size") or 0) if device.startswith("/dev/") else 0


def _open_file(pid: str, descriptor: int) -> str:
    """Return the path of an open file without accessing its file system, which may hang."""
    try:
        return str(Path(f"/proc/{pid}/fd/{descriptor}").readlink())
    except OSError:
        return ""


def _native_tasks(processes: _Processes, logs: Path) -> _Found:
    for line in _read(logs / "active").splitlines():
        upid = line.partition(" ")[0]
        match upid.split(":"):
            case ["UPID", _, pid, start, time, task_type, vmid, *_] if vmid.isdecimal():
                kind = _TASK_KINDS.get("migrate" if task_type == "qmigrate" else task_type[2:])
                if kind and processes.is_alive(int(pid, 16), int(start, 16)):
                    yield kind, vmid, upid, str(int(pid, 16)), logs / time[-1] / upid


def _replications(processes: _Processes, state: Path, logs: Path) -> _Found:
    for vmid, jobs in json.loads(_read(state) or "{}").items():
        for job in jobs.values():
            if processes.is_alive(job.get("pid"), job.get("ptime")):
                log = max(logs.glob(f"{vmid}-*"), key=lambda path: path.stat().st_mtime, default=Path(os.devnull))
                yield "replication", vmid, str(job.get("last_try")), str(job["pid"]), log


def _restores(processes: _Processes, queue: Path, upids: Mapping[str, str]) -> _Found:
    """Find each queued restore that has started. Its process is the queue's child that writes to its log.

    *upids* has the native restore task of each VMID. There is none while the script only prepares or verifies.
    """
    for log in queue.resolve().glob("restore-[0-9]*/log"):
        worker = _read(log.with_name("stat")).partition(" ")[0]
        for pid in processes.children.get(worker, ()):
            if str(log) in (_open_file(pid, 1), _open_file(pid, 2)):
                vmid = log.parent.name.partition("-")[2]
                yield "restore", vmid, upids.get(vmid, pid), pid, log


def main(task_logs: str, replication_state: str, replication_logs: str, queue: str) -> None:
    """Print the transfers that these files and directories record."""
    processes = _Processes()
    tasks = list(_native_tasks(processes, Path(task_logs)))
    restore_upids = {vmid: upid for kind, vmid, upid, _, _ in tasks if kind == "restore"}
    for kind, vmid, attempt, pid, log in (
        *(task for task in tasks if task[0] != "restore"),
        *_replications(processes, Path(replication_state), Path(replication_logs)),
        *_restores(processes, Path(queue), restore_upids),
    ):
        # The log of a replication is buffered, so its last line may be incomplete.
        lines = _read(log, _TAIL_BYTES).replace("\r", "\n").split("\n")[:-1]
        row = {"kind": kind, "vmid": vmid, "attempt": attempt, "pid": pid, "log": lines[-_TAIL_LINES:]}
        os.write(1, f"{json.dumps({**row, **processes.work(pid), 'estimate': _zfs_estimate(log, lines)})}\n".encode())


def _zfs_estimate(log: Path, lines: list[str]) -> str:
    """Return the line in which ``zfs send`` has announced the size of the snapshot that it is sending."""
    snapshot = "".join(lines[-1:]).rpartition(" ")[2]
    if "@" not in snapshot:
        return ""
    # The size precedes one line for each second of the copy. This reaches back about two days.
    _, found, rest = _read(log, 2**24).rpartition(f" {snapshot} estimated size is ")
    return found + rest[:20].partition("\n")[0] if found else ""
