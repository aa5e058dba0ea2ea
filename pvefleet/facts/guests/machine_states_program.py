"""The program that asks all QEMU processes of a node for their state at once, and finds guests that did not start.

It runs on the node as ``python3 -I -S -c TEXT SLOWDOWN PROBE_STATUS_FILE [ROOT]`` and prints one JSON object. It runs
in every status poll, so it imports as little as possible.
"""

# ruff: noqa: PTH110, PTH112, PTH116, PTH123, PTH208
from __future__ import annotations

import json
import os
import resource
import select
import sys
import time
from _socket import AF_UNIX, SOCK_NONBLOCK, SOCK_STREAM, socket

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Generator, Sequence
    from typing import Any, TypeVar

    T = TypeVar("T")
    Json = dict[str, Any]
    Dialogue = Generator[tuple[int | None, float], None, T]
    """A coroutine. It yields the file descriptor that it waits for, if any, and the time at which to stop waiting."""

QMP_SECONDS, BUSY_SECONDS, AGENT_SECONDS, TOTAL_SECONDS, RETRY_SECONDS = 2.5, 0.5, 0.4, 3.2, 0.05
RUN, TASKS, AUTHKEY = "/run/qemu-server", "/var/log/pve/tasks", "/etc/corosync/authkey"
UNITS, UNIT = "/run/systemd/units", "pve-guests.service"
CONFIG_DIRECTORIES = {"qemu": "/etc/pve/local/qemu-server", "lxc": "/etc/pve/local/lxc"}
STARTS = {"qmstart": "qemu", "vzstart": "lxc"}
STATE_CHANGES = ("start", "stop", "shutdown", "suspend", "pause", "migrate", "igrate", "create", "restore", "destroy")
CONSOLES = ("vncproxy", "spiceproxy")
DISKS = ("ide", "sata", "scsi", "virtio", "efidisk")


class Task:
    """One line of the task lists. *status* is None while the task runs."""

    def __init__(self, line: str, *, in_active: bool) -> None:
        self.upid, *rest = line.split(" ", 3 if in_active else 2)
        _, _, pid, ticks, started, self.type, self.id, *_ = self.upid.split(":")
        self.pid, self.ticks, self.started = int(pid, 16), int(ticks, 16), int(started, 16)
        self.status = rest[-1] if len(rest) > 1 else None
        self.log = f"{TASKS}/{started[-1]}/{self.upid}"

    @property
    def failed(self) -> bool:
        """Whether the task has ended with an error."""
        return self.status is not None and not self.status.startswith(("OK", "WARNINGS: "))


class Channel:
    """A connection to a QMP or guest agent socket, which exchanges one JSON object per line."""

    def __init__(self, connection: socket, grace: float) -> None:
        self.connection, self.grace, self.buffer = connection, grace, b""

    def receive(self, deadline: float) -> Dialogue[Json]:
        """Return the next message that is not an event."""
        while True:
            line, newline, rest = self.buffer.partition(b"\n")
            if newline:
                self.buffer = rest
                try:
                    message = json.loads(line.rpartition(b"\xff")[2])
                except ValueError:
                    continue
                if isinstance(message, dict) and "event" not in message:
                    return message
                continue
            yield self.connection.fileno(), deadline
            try:
                data = self.connection.recv(65536)
            except BlockingIOError:
                raise TimeoutError from None
            if not data or len(self.buffer) > 1 << 22 or time.monotonic() > deadline + 4 * self.grace:
                raise ConnectionResetError
            self.buffer += data

    def ask(self, command: str, deadline: float, **arguments: int) -> Dialogue[Any]:
        """Run *command* and return its result; None if it failed."""
        self.connection.send(json.dumps({"execute": command, "arguments": arguments}).encode() + b"\n")
        return (yield from self.receive(max(deadline, time.monotonic() + self.grace))).get("return")


class Probe:
    """One reading of a node. All paths are below *root*."""

    def __init__(self, slowdown: float, probe_status: str, root: str = "") -> None:
        self.slowdown, self.probe_status, self.root = slowdown, probe_status, root
        self.began = time.monotonic()
        self.sockets_read_at, self.sockets_in_use = -1.0, set[str]()
        self.booted = int(self.read("/proc/stat").partition("\nbtime ")[2].partition("\n")[0] or 0)
        tasks = self.read_tasks("index.1", "index", "active")
        self.tasks = [task for task in tasks if task.started >= self.booted]
        self.running_tasks = [task for task in tasks if task.status is None]
        # The index is renamed to index.1 at 50 kB, which discards the previous index.1.
        self.knows_all_tasks = len(tasks) > len(self.tasks) or not os.path.exists(f"{root}{TASKS}/index.1")

    def after(self, seconds: float) -> float:
        """Return the time *seconds* after the start, extended on a busy node."""
        return self.began + seconds * self.slowdown

    def read(self, path: str) -> str:
        """Return a file's text; empty if the file does not exist."""
        try:
            with open(self.root + path, "rb") as file:
                return file.read().decode(errors="replace")
        except (FileNotFoundError, ProcessLookupError):
            return ""

    def vmids_in(self, directory: str, suffix: str) -> tuple[str, ...]:
        """Return the VMIDs of the files in *directory* that end in *suffix*."""
        names = os.listdir(self.root + directory) if os.path.isdir(self.root + directory) else ()
        return tuple(name[: -len(suffix)] for name in names if name.endswith(suffix) and name[: -len(suffix)].isdigit())

    def process(self, pid: object) -> tuple[str, int]:
        """Return the state letter and the start time of a process; an empty state if it has ended."""
        fields = self.read(f"/proc/{pid}/stat").rpartition(")")[2].split()
        return (fields[0], int(fields[19])) if fields and fields[0] != "Z" else ("", -1)

    def read_tasks(self, *files: str) -> tuple[Task, ...]:
        """Return the tasks in the order in which they started."""
        tasks: dict[str, Task] = {}
        for file in files:
            for line in self.read(f"{TASKS}/{file}").splitlines():
                try:
                    task = Task(line, in_active=file == "active")
                except ValueError:
                    continue
                # The lists are updated only when another task starts, or by pvestatd.
                if task.status is None and self.process(task.pid)[1] != task.ticks:
                    last = self.read(task.log).rstrip().rpartition("\n")[2]
                    task.status = last[5:].removeprefix("ERROR: ") if last.startswith("TASK ") else "unexpected status"
                tasks.setdefault(task.upid, task)
        return tuple(sorted(tasks.values(), key=lambda task: (task.started, task.ticks)))

    def has_client(self, name: str) -> bool:
        """Return whether QEMU has accepted a connection on socket *name* whose client is still there.

        The kernel lists an accepted connection under the socket's path in state 03. A client holds a third reference.
        """
        if time.monotonic() > self.sockets_read_at + RETRY_SECONDS:
            rows = [line.split() for line in self.read("/proc/net/unix").splitlines() if self.root + RUN in line]
            self.sockets_in_use = {row[-1].rpartition("/")[2] for row in rows if row[5] == "03" and int(row[1], 16) > 2}
            self.sockets_read_at = time.monotonic()
        return name in self.sockets_in_use

    def connect(self, name: str) -> Channel:
        """Connect to socket *name*. Raise BlockingIOError if its queue is full."""
        connection = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK)
        try:
            connection.connect(f"{self.root}{RUN}/{name}")
        except OSError:
            connection.close()
            raise
        return Channel(connection, 0.2 * self.slowdown)

    def ask_qemu(self, vmid: str, vm: Json) -> Dialogue[bool]:
        """Store QEMU's state in *vm*, and return whether a guest agent has opened its virtio port."""
        name, deadline, channel = f"{vmid}.qmp", self.after(QMP_SECONDS), None
        while channel is None:
            in_use = self.has_client(name)
            if time.monotonic() > (self.after(BUSY_SECONDS) if in_use else deadline):
                vm["status"] = "busy" if in_use else "unresponsive"
                return False
            try:
                channel = None if in_use else self.connect(name)
            except BlockingIOError:
                channel = None
            if channel is None:
                yield None, time.monotonic() + RETRY_SECONDS
        try:
            # Send nothing before the greeting: a queued command would run after this program has ended.
            try:
                yield from channel.receive(max(deadline, time.monotonic() + channel.grace))
            except TimeoutError:
                vm["status"] = "busy" if self.has_client(name) else "unresponsive"
                return False
            yield from channel.ask("qmp_capabilities", deadline)
            vm["status"] = (yield from channel.ask("query-status", deadline))["status"]
            if vm["status"] == "io-error":
                disks = (yield from channel.ask("query-block", deadline)) or ()
                failed = (disk for disk in disks if isinstance(disk, dict) and disk.get("io-status", "ok") != "ok")
                vm["failed_disks"] = {disk.get("qdev") or disk["device"]: disk["io-status"] for disk in failed}
            if vm["status"] != "running" or not os.path.exists(f"{self.root}{RUN}/{vmid}.qga"):
                return False
            devices = (yield from channel.ask("query-chardev", deadline)) or ()
            return any(device["label"] == "qga0" and device["frontend-open"] for device in devices)
        finally:
            channel.connection.close()

    def ask_agent(self, vmid: str) -> Dialogue[bool]:
        """Return whether the guest agent reports frozen file systems.

        Proxmox VE's client discards everything before the delimiter that it requests. Neither of these commands
        produces that delimiter, so a late reply cannot be taken for an answer to Proxmox VE.
        """
        channel, token = self.connect(f"{vmid}.qga"), time.time_ns() // 1000
        try:
            deadline = time.monotonic() + AGENT_SECONDS * self.slowdown
            reply = yield from channel.ask("guest-sync", deadline, id=token)
            while reply != token:
                reply = (yield from channel.receive(deadline)).get("return")
            deadline = time.monotonic() + AGENT_SECONDS * self.slowdown
            return bool((yield from channel.ask("guest-fsfreeze-status", deadline)) == "frozen")
        finally:
            channel.connection.close()

    def is_replicating(self, vmid: str) -> bool:
        """Return whether the guest's migration lock is held. A replication job holds it, and is not a task."""
        path = f"{self.root}/run/lock/pve-manager/pve-migrate-{vmid}"
        if not os.path.exists(path):
            return False
        file = os.stat(path)
        return f" {os.major(file.st_dev):02x}:{os.minor(file.st_dev):02x}:{file.st_ino} " in self.read("/proc/locks")

    def examine(self, vmid: str, vm: Json) -> Dialogue[None]:
        """Store everything about one VM in *vm*, which stays empty if the VM's process has ended."""
        pid = self.read(f"{RUN}/{vmid}.pid").strip()
        try:
            has_agent = yield from self.ask_qemu(vmid, vm)
        except (OSError, TypeError, KeyError):
            vm.setdefault("status", "unresponsive")
            has_agent = False
        if vm["status"] in ("busy", "unresponsive"):
            state = self.process(pid)[0] if pid.isdigit() else ""
            if not state:
                vm.clear()
                return
            vm.update(process_state=state, status="unresponsive" if state in "Tt" else vm["status"])
        vm["tasks"] = tasks_of(vmid, self.running_tasks)
        if not has_agent or vm["tasks"] or self.has_client(f"{vmid}.qga"):
            return
        # An ISA port always counts as open, and the guest may use it for a login prompt.
        if "isa-serial,chardev=qga0" in self.read(f"/proc/{pid}/cmdline"):
            return
        try:
            frozen = yield from self.ask_agent(vmid)
            if frozen:
                # Ask again after looking for the job that froze the guest: that job may just have ended.
                self.running_tasks = [task for task in self.read_tasks("active") if task.status is None]
                vm["tasks"] = tasks_of(vmid, self.running_tasks) + ["replication"] * self.is_replicating(vmid)
                frozen = bool(vm["tasks"]) or (yield from self.ask_agent(vmid))
            vm["frozen"] = frozen
        except OSError:
            return

    def has_pmxcfs(self) -> bool:
        """Wait for the poll's probe of /etc/pve, and return whether it succeeded. A read could hang otherwise."""
        while not (status := self.read(self.probe_status)) and time.monotonic() < self.after(TOTAL_SECONDS):
            time.sleep(0.01)
        return status.strip() == "0"

    def config(self, kind: str, vmid: str) -> Json | None:
        """Return the few options that the findings need, and of each disk only its volume. None if unknown."""
        text = self.read(f"{CONFIG_DIRECTORIES[kind]}/{vmid}.conf") if self.has_pmxcfs() else ""
        options = {}
        for line in f"\n{text}".partition("\n[")[0].splitlines():
            key, _, value = line.partition(": ")
            if key in ("onboot", "template", "lock"):
                options[key] = value.strip()
            elif key.rstrip("0123456789") in DISKS and "media=cdrom" not in value:
                volumes = [part for part in value.split(",") if "=" not in part or part.startswith("file=")]
                options[key] = "".join(volumes[:1]).removeprefix("file=")
        return options if text else None

    def failed_starts(self, startall: Task | None) -> Generator[Json]:
        """Yield each guest whose last start or stop is a failed start, or that *startall* did not get to start."""
        last = {task.id: task for task in self.tasks if is_state_change(task)}
        for vmid, task in last.items():
            if task.type in STARTS and task.failed:
                yield self.failure(STARTS[task.type], vmid, task, self.read(task.log).splitlines()[-40:], task.status)
        if startall is None or startall.status is None:
            return
        log = self.read(startall.log).splitlines()
        # An error before the guest's own task was forked appears only here, after the guest's line.
        for line, following in zip(log, log[1:], strict=False):  # noqa: RUF007
            kind, vmid = "qemu" if line.startswith("Starting VM ") else "lxc", line[len("Starting VM ") :]
            is_error = following and not following.startswith(("Starting ", "Waiting ", "TASK "))
            if line.startswith("Starting ") and vmid.isdigit() and vmid not in last and is_error:
                last[vmid] = startall
                yield self.failure(kind, vmid, startall, (), following)
        for kind, vmid in self.untouched_guests(startall.started) if startall.failed else ():
            if vmid not in last:
                yield self.failure(kind, vmid, startall, (), startall.status)

    def local_guests(self) -> list[tuple[str, str]]:
        """Return the type and VMID of each of the node's guests."""
        return [(kind, vmid) for kind, path in CONFIG_DIRECTORIES.items() for vmid in self.vmids_in(path, ".conf")]

    def modified(self, path: str) -> float:
        """Return a file's modification time; NaN, which is neither earlier nor later, if the file does not exist."""
        try:
            return int(os.stat(self.root + path).st_mtime)
        except FileNotFoundError:
            return float("nan")

    def untouched_guests(self, since: int) -> Generator[tuple[str, str]]:
        """Yield the guests without a start or stop in this boot that were not changed or moved here after *since*."""
        changed = {task.id for task in self.tasks if is_state_change(task)}
        for kind, vmid in self.local_guests() if self.knows_all_tasks and self.has_pmxcfs() else ():
            if vmid not in changed and self.modified(f"{CONFIG_DIRECTORIES[kind]}/{vmid}.conf") <= since:
                yield kind, vmid

    def missed_guests(self, *, unit_is_down: bool) -> Json:
        """Return the options of the guests that no startall has seen. A normal boot has none, and reads no file."""
        first = next((task for task in self.tasks if task.type == "startall"), None)
        # A join writes the authkey and replaces /etc/pve, but does not run startall again.
        has_joined = first is not None and self.modified(AUTHKEY) > first.started
        guests = self.untouched_guests(first.started if first else self.booted) if has_joined or unit_is_down else ()
        return {"has_joined": has_joined, "guests": {vmid: self.config(kind, vmid) for kind, vmid in guests}}

    def failure(self, kind: str, vmid: str, task: Task, log: Sequence[str], status: str | None) -> Json:
        """Return the record of one failed start."""
        from pvefleet.facts.task_logs import without_options

        status, log = status and without_options(status), [without_options(line) for line in log]
        record = {"vmid": int(vmid), "type": kind, "upid": task.upid, "status": status, "log": log}
        return record | {"config": self.config(kind, vmid)}

    def has_unit_started(self) -> bool:
        """Return whether pve-guests.service is starting or active; also true if that is unknown."""
        return not os.path.isdir(self.root + UNITS) or os.path.lexists(f"{self.root}{UNITS}/invocation:{UNIT}")

    def is_unit_down(self) -> bool:
        """Return whether pve-guests.service has failed or is disabled. A masked unit holds guests back on purpose."""
        if self.has_unit_started():
            return False
        import subprocess

        argv = (f"{self.root}/usr/bin/systemctl", "show", "--property=LoadState,ActiveState,Job", UNIT)
        try:
            shown = set(subprocess.check_output(argv, text=True, timeout=BUSY_SECONDS * self.slowdown).split())
        except (OSError, subprocess.SubprocessError):
            return False
        return shown - {"ActiveState=failed", "ActiveState=inactive"} == {"LoadState=loaded", "Job="}

    def startall_state(self, startall: Task | None) -> str:
        """Return ``waiting`` if the node has yet to start its onboot guests, ``running`` while it does, else empty."""
        if startall is None:
            # The unit may first wait for pveproxy, and then sleeps for startall-onboot-delay.
            is_enabled = os.path.lexists(f"{self.root}/etc/systemd/system/multi-user.target.wants/{UNIT}")
            is_queued = is_enabled and not self.has_unit_started()
            return "waiting" if is_queued or self.read(f"/sys/fs/cgroup/system.slice/{UNIT}/cgroup.procs") else ""
        if startall.status is not None:
            return ""
        return "waiting" if self.read(startall.log).strip() in ("", "waiting for quorum ...") else "running"

    def local_configs(self) -> Json | None:
        """Return the options of each of the node's guests by VMID; None if /etc/pve does not respond."""
        return {vmid: self.config(kind, vmid) for kind, vmid in self.local_guests()} if self.has_pmxcfs() else None

    def report(self) -> Json:
        """Return the state of every VM, the running tasks, and the guests that did not start."""
        vms: dict[str, Json] = {vmid: {} for vmid in self.vmids_in(RUN, ".pid")}
        run_concurrently([self.examine(vmid, vm) for vmid, vm in vms.items()])
        for vmid, vm in vms.items():
            if vm.get("frozen") or vm.get("status") in ("io-error", "unresponsive"):
                vm["config"] = self.config("qemu", vmid)
        startall = next((task for task in reversed(self.tasks) if task.type == "startall"), None)
        unit_is_down = self.is_unit_down()
        state = "" if unit_is_down and startall is None else self.startall_state(startall)
        return {
            "vms": {vmid: vm for vmid, vm in vms.items() if vm},
            "backup_running": any(task.type == "vzdump" for task in self.running_tasks),
            "tasks": [(task.type, task.id) for task in self.running_tasks],
            "latest_tasks": {task.id: task.pid for task in self.tasks[-25:]},
            "startall": state,
            "waiting": self.local_configs() if state == "waiting" else {},
            "failed_starts": list(self.failed_starts(startall)),
            "missed": {} if state else self.missed_guests(unit_is_down=unit_is_down),
        }


def is_state_change(task: Task) -> bool:
    """Return whether *task* starts, stops, moves or replaces one guest. Starting a running guest changes nothing."""
    is_redundant = (task.status or "").endswith("already running")
    return task.id.isdigit() and task.type[2:] in STATE_CHANGES and not is_redundant


def tasks_of(vmid: str, tasks: list[Task]) -> list[str]:
    """Return the types of the *tasks* that work on a guest."""
    return [task.type for task in tasks if task.id == vmid and task.type not in CONSOLES]


def run_concurrently(dialogues: list[Dialogue[None]]) -> None:
    """Run all *dialogues* to their end."""
    waiting: dict[Dialogue[None], tuple[int | None, float]] = {}
    while True:
        for dialogue in dialogues:
            waiting.pop(dialogue, None)
            if wait := next(dialogue, None):
                waiting[dialogue] = wait
        if not waiting:
            return
        poll = select.poll()
        for descriptor, _ in waiting.values():
            if descriptor is not None:
                poll.register(descriptor, select.POLLIN)
        ready = dict(poll.poll(max(0.0, min(until for _, until in waiting.values()) - time.monotonic()) * 1000))
        now = time.monotonic()
        dialogues = [dialogue for dialogue, (fd, until) in waiting.items() if fd in ready or until <= now]


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    os.write(1, f"{json.dumps(Probe(float(sys.argv[1]), *sys.argv[2:]).report())}\n".encode())
