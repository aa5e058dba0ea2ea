"""Running Proxmox VE tasks that have not written to their log for a while, and whether their processes still work.

A silent log alone proves nothing: the backup of a container or the move of a volume prints nothing for hours.
"""

from __future__ import annotations

import json
import re
import shlex
from dataclasses import dataclass

from parsers import task_index
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, expecting
from pvefleet.facts.task_logs import OPTIONS_FOLLOW

MIN_SILENT_SECONDS = 60
_FOLDER = "/var/log/pve/tasks"
_SILENT_BY_DESIGN = (
    *("vncproxy", "vncshell", "termproxy", "spiceproxy", "spiceshell", "qmtunnel", "vzmtunnel", "pbs-download"),
    # These only wait for other tasks, which are checked themselves.
    *("startall", "stopall", "migrateall", "suspendall", "hastart", "hastop", "hamigrate", "bulk-*"),
)
_SAMPLE_SECONDS = 2

# QEMU does the work of a snapshot task, while the task's own process only waits. A task is left out if one of its
# processes ends during the sample, which is progress.
_SAMPLE = f"""\
import json, os, re, sys, time

def read(path):
    try:
        with open(path, "rb") as file:
            file.seek(max(os.fstat(file.fileno()).st_size - 200000, 0))
            return file.read().decode(errors="replace")
    except OSError:
        return ""

def stat(pid):
    return read(f"/proc/{{pid}}/stat").rpartition(")")[2].split()

def counter(pid, file, *keys):
    lines = (line.partition(":") for line in read(f"/proc/{{pid}}/{{file}}").splitlines())
    return sum(int(value) for key, _, value in lines if key in keys)

def sample(pids):
    return {{
        pid: (
            fields[0],
            int(fields[11]) + int(fields[12]),
            counter(pid, "io", "rchar", "wchar", "read_bytes", "write_bytes"),
            counter(pid, "status", "voluntary_ctxt_switches", "nonvoluntary_ctxt_switches"),
        )
        for pid in pids if (fields := stat(pid))
    }}

tasks = []
for upid in sys.argv[1:]:
    _, _, pid, ticks, start, kind, vmid = upid.split(":")[:7]
    pid, log = str(int(pid, 16)), f"{{start[-1]}}/{{upid}}"
    if stat(pid)[19:20] == [str(int(ticks, 16))] and stat(pid)[:1] != ["Z"] and os.path.exists(log):
        silent = time.time() - os.path.getmtime(log)
        qemu = read(f"/run/qemu-server/{{vmid}}.pid").split() if kind in ("qmsnapshot", "qmdelsnapshot") else []
        if silent >= {MIN_SILENT_SECONDS}:
            tasks.append((upid, log, silent, [pid], qemu))
children = {{}}
for pid in filter(str.isdigit, os.listdir("/proc") if tasks else ()):
    children.setdefault("".join(stat(pid)[1:2]), []).append(pid)
for _, _, _, pids, qemu in tasks:
    for pid in pids:
        pids += children.get(pid, [])
    pids += qemu
before = sample(pid for task in tasks for pid in task[3])
time.sleep({_SAMPLE_SECONDS} if tasks else 0)
after = sample(before)
for upid, log, silent, pids, _ in tasks:
    if not all(pid in after for pid in pids):
        continue
    lines = [line for line in read(log).replace("\\r", "\\n").split("\\n") if line.strip()]
    print(json.dumps({{
        "upid": upid,
        "silent": silent,
        "ticks": sum(after[pid][1] - before[pid][1] for pid in pids),
        "bytes": sum(after[pid][2] - before[pid][2] for pid in pids),
        "blocked": [
            [int(pid), read(f"/proc/{{pid}}/comm").strip(), read(f"/proc/{{pid}}/wchan")]
            for pid in pids if before[pid][0] == "D" and before[pid] == after[pid]
        ],
        "last": re.sub("({OPTIONS_FOLLOW}) .*", r"\\1 <redacted>", "".join(lines[-1:]))[:240],
        "backup": "".join(re.findall("Starting Backup of VM [0-9]+", " ".join(lines))[-1:]),
    }}))
"""
_READ = f"""\
[ -e {_FOLDER}/active ] || exit 0
cd {_FOLDER} || exit 3
set --
while read -r upid saved end _; do
  case ${{upid#UPID:*:*:*:*:}} in {" | ".join(f"{kind}:*" for kind in _SILENT_BY_DESIGN)}) continue ;; esac
  case $upid in UPID:*:*:*:*:*:*:*:) [ -n "$end" ] || set -- "$@" "$upid" ;; esac
done <active
[ $# = 0 ] || exec python3 -I -S -c {shlex.quote(_SAMPLE)} "$@"
"""
_BACKUP_OF = re.compile(r"Starting Backup of VM (\d{1,9})")
_MAX_IDLE_TICKS, _MAX_IDLE_BYTES = 10, 64 * 1024
"""A task that only polls QEMU for its progress stays below these during the sample. A tick is 10 ms of CPU time."""


@dataclass(frozen=True, slots=True)
class BlockedProcess:
    """A process that did not leave uninterruptible sleep during the sample. *function* is where the kernel waits."""

    pid: int
    name: str
    function: str


@dataclass(frozen=True, slots=True)
class SilentTask:
    """A running task with a silent log.

    Attributes:
        vmid: the guest that the task works on now, if any.
        is_working: whether its processes moved data or used the processor during the sample.
    """

    upid: task_index.Upid
    vmid: int | None
    silent_seconds: float
    last_line: str
    is_working: bool
    blocked: tuple[BlockedProcess, ...]


def _task(line: str) -> SilentTask:
    with expecting("silent-tasks", "expected the sample of a task", line):
        row = json.loads(line)
        upid = task_index.read_upid(row["upid"])
        backup = _BACKUP_OF.search(row["backup"])
        vmid = backup[1] if backup else upid.id
        return SilentTask(
            upid=upid,
            vmid=int(vmid) if vmid.isdecimal() and upid.type.startswith(("qm", "vz", "move_", "resize")) else None,
            silent_seconds=float(row["silent"]),
            last_line=str(row["last"]),
            is_working=row["ticks"] > _MAX_IDLE_TICKS or row["bytes"] > _MAX_IDLE_BYTES,
            blocked=tuple(BlockedProcess(int(pid), str(name), str(wait)) for pid, name, wait in row["blocked"]),
        )


SILENT_TASKS = section_of(
    Source("silent-tasks", _READ, 8),
    f"{_FOLDER}/active",
    lambda text: tuple(map(_task, text.splitlines())),
    notes_only=True,
)
