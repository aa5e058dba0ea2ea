"""Emergency jobs on simulated nodes with one shared clock. No real program runs, and no real process gets a signal."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import asdict, dataclass, field
from math import inf
from pathlib import Path
from typing import Any

from pvefleet.drain.emergency.cluster_files import READ_CLUSTER_FILES
from pvefleet.drain.emergency.host_program import FAILED, Host
from pvefleet.drain.emergency.job import Job
from pvefleet.drain.emergency.job_state import BASE, JobState
from pvefleet.drain.emergency.order import STATE_DIRECTORY, Order
from pvefleet.drain.emergency.record import RECORDS, NodeRecord, read_records

RUN = "20260101-000000-0000"
_TICK = 0.5


@dataclass
class FakeGuest:
    """A guest that needs *seconds* to shut down once it has been asked to."""

    seconds: float = 2.0
    type: str = "qemu"
    state: str = "running"
    config: dict[str, str] = field(default_factory=dict)
    asked_at: float = inf
    stops_at: float = inf


@dataclass
class Site:
    """The cluster-wide state. The CRM needs *disarm_seconds* to process a disarm request."""

    root: Path
    now: float = 0.0
    quorate: bool = True
    resources: dict[int, str] = field(default_factory=dict)
    disarm_seconds: float = 15.0
    disarmed_at: float = inf
    nodes: dict[str, FakeHost] = field(default_factory=dict)

    def add(self, name: str, guests: dict[int, FakeGuest] | None = None) -> FakeHost:
        self.nodes[name] = FakeHost(self, name, guests or {})
        return self.nodes[name]

    def shut_down(self, deadline: float, *, supports_disarm: bool = True) -> None:
        """Run the jobs of all nodes until they are off."""
        names = {name: name for name in self.nodes}
        order = Order(RUN, names, dict.fromkeys(names, "boot"), "", supports_disarm, ("mark",))
        jobs = {}
        for name, host in self.nodes.items():
            host.write(f"{STATE_DIRECTORY}/deadline", str(deadline))
            jobs[name] = Job(JobState(host, {"order": asdict(order)}, NodeRecord(RUN, name, "boot"))).run()
        while running := [name for name, host in self.nodes.items() if host.off_at > self.now]:
            assert self.now < deadline + 60, f"{running} did not power off"
            for name in running:
                next(jobs[name], None)
            self.now += _TICK

    def records(self) -> dict[str, NodeRecord]:
        files = self.root.glob(f"*{BASE}/runs/{RUN}/{RECORDS}/*.json")
        return {record.node: record for record in read_records(file.read_text() for file in files)}


class FakeHost(Host):
    def __init__(self, site: Site, name: str, guests: dict[int, FakeGuest]) -> None:
        super().__init__(str(site.root / name))
        self.site, self.name, self.guests = site, name, guests
        self.commands: list[str] = []
        self.tasks: list[tuple[str, int]] = []
        self.signals: list[tuple[int, int]] = []
        self.is_hung = self.is_read_only = self.is_armed = False
        self.reaches_peers = True
        self.off_at = inf

    def now(self) -> float:
        return self.site.now

    clock = now

    def log(self, message: str) -> None:
        pass

    def background(self, work: Callable[[], Any]) -> Future[Any]:
        future: Future[Any] = Future()
        future.set_result(work())
        return future

    def write(self, name: str, text: str, *, append: bool = False) -> bool:
        if self.is_read_only and name.startswith(BASE):
            return False
        self.path(name).parent.mkdir(parents=True, exist_ok=True)
        with self.path(name).open("a" if append else "w") as file:
            file.write(text)
        return True

    def glob(self, pattern: str) -> list[str]:
        if pattern == "/run/watchdog-mux.active":
            return [pattern] if self.is_armed and self.now() < self.site.disarmed_at else []
        return super().glob(pattern)

    def running_guests(self) -> dict[int, tuple[str, int]]:
        return {vmid: (guest.type, vmid) for vmid, guest in self.guests.items() if self.now() < guest.stops_at}

    def running_tasks(self) -> list[tuple[str, int]]:
        return self.tasks

    def kill(self, pid: int, number: int) -> bool:
        self.signals.append((pid, number))
        if pid in self.guests:
            self.guests[pid].stops_at = self.now()
        return True

    def ask_vm(self, vmid: int, channel: str, *commands: str) -> dict[str, Any] | None:
        if channel != "qmp":
            return None
        if "cont" in commands:
            self.guests[vmid].state = "running"
        if "system_powerdown" in commands:
            self._ask(vmid)
        return {"status": self.guests[vmid].state}

    def _ask(self, vmid: int) -> None:
        guest = self.guests[vmid]
        if guest.state == "running" and guest.asked_at == inf:
            guest.asked_at, guest.stops_at = self.now(), self.now() + guest.seconds

    def run(self, argv: Sequence[str], seconds: float, stdin: str = "") -> tuple[int, str]:
        if argv[-1] == READ_CLUSTER_FILES:
            return (FAILED, "") if self.is_hung else (0, self._cluster_files())
        if argv[0] == "ssh":
            peer = self.site.nodes[argv[-2].removeprefix("root@")]
            if not self.reaches_peers or peer.off_at <= self.now():
                return 255, ""
            peer.write(f"{STATE_DIRECTORY}/inbox/{self.name}", stdin)
            return 0, peer.read(f"{STATE_DIRECTORY}/records")
        self.commands.append(shlex.join(argv))
        match argv:
            case ["systemctl", "poweroff", *_]:
                self.off_at = self.now()
            case ["ha-manager", "crm-command", "disarm-ha", _]:
                self.site.disarmed_at = min(self.site.disarmed_at, self.now() + self.site.disarm_seconds)
            case ["qm" | "pct", "shutdown", vmid, *_] | ["lxc-stop", "-n", vmid, "--nokill", *_]:
                self._ask(int(vmid))
            case ["lxc-stop", "-n", vmid, "--kill"]:
                self.guests[int(vmid)].stops_at = self.now()
            case ["qm" | "pct", "unlock", vmid]:
                del self.guests[int(vmid)].config["lock"]
            case ["ceph", "osd", "dump", *_]:
                return 0, json.dumps({"flags": "sortbitwise", "osds": [{"osd": 0, "up": 1, "in": 1}]})
        return 0, ""

    def _cluster_files(self) -> str:
        site = self.site
        is_disarmed = self.now() >= site.disarmed_at
        lrm = {
            "mode": "disarm" if is_disarmed else "active",
            "state": "active" if self.is_armed and not is_disarmed else "wait_for_agent_lock",
            "timestamp": self.now() if site.quorate else 0,
        }
        configs = (
            f"local/{'lxc' if guest.type == 'lxc' else 'qemu-server'}/{vmid}.conf:{line}\n"
            for vmid, guest in self.guests.items()
            for line in ("", *(f"{key}: {value}" for key, value in guest.config.items()))
        )
        files = {
            ".members": json.dumps({"nodelist": {name: {"online": 1} for name in site.nodes}}),
            "ha/manager_status": json.dumps({"disarm": {"mode": "ignore"}} if is_disarmed else {}),
            "local/lrm_status": json.dumps(lrm),
            "ha/resources.cfg": "".join(f"vm: {vmid}\n\tstate {state}\n\n" for vmid, state in site.resources.items()),
            "ha/crm_commands": "",
            "guests": "".join(configs),
        }
        mode = "lrwxr-xr-x\n" if site.quorate else "lr-xr-xr-x\n"
        return mode + "".join(f"\n@@{name}\n{text}" for name, text in files.items())
