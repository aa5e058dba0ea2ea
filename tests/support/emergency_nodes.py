"""Emergency jobs on simulated nodes with one shared clock. No real program runs, and no real process gets a signal."""

from __future__ import annotations

import hashlib
import json
import shlex
import signal
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from math import inf
from pathlib import Path
from typing import Any

from pvefleet.features.cluster_power.emergency.cluster_files import READ_CLUSTER_FILES
from pvefleet.features.cluster_power.emergency.host_program import FAILED, Host
from pvefleet.features.cluster_power.emergency.job import Job
from pvefleet.features.cluster_power.emergency.job_state import BASE, JobState, Waiting
from pvefleet.features.cluster_power.emergency.order import NO_JOB, RECEIVE, STATE_DIRECTORY, Order
from pvefleet.features.cluster_power.emergency.receive_program import first_record, receive
from pvefleet.features.cluster_power.emergency.record import RECORDS, NodeRecord, read_records

RUN = "20260101-000000-0000"
AUTHKEY_DIGEST = hashlib.sha256(b"key").hexdigest()
_TICK = 0.5
_MAX_SECONDS = 700


class _Hung(BaseException):
    """A command never returns."""


@dataclass
class FakeGuest:
    """A guest that needs *seconds* to shut down once it has been asked to."""

    seconds: float = 2.0
    type: str = "qemu"
    state: str = "running"
    config: dict[str, str] = field(default_factory=dict)
    asked_at: float = inf
    stops_at: float = inf
    is_owned: bool = True
    has_agent: bool = False
    is_frozen: bool = False
    fatal_signals: tuple[int, ...] = (signal.SIGTERM, signal.SIGKILL)
    requests: list[str] = field(default_factory=list)


@dataclass
class Site:
    """The cluster-wide state. The CRM needs *disarm_seconds* to process a disarm request."""

    root: Path
    now: float = 0.0
    quorate: bool = True
    resources: dict[int, str] = field(default_factory=dict)
    disarm_seconds: float = 15.0
    disarmed_at: float = inf
    header: str = ""
    disarm_mode: str = "ignore"
    providers: dict[str, tuple[int, tuple[str, ...]]] = field(default_factory=dict)
    nodes: dict[str, FakeHost] = field(default_factory=dict)

    def add(self, name: str, guests: dict[int, FakeGuest] | None = None) -> FakeHost:
        self.nodes[name] = FakeHost(self, name, guests or {})
        return self.nodes[name]

    def hand_over(
        self, deadline: float, *, to: Sequence[str] = (), run: str = RUN, supports_disarm: bool = True
    ) -> dict[str, dict[str, str]]:
        """Hand the job to the nodes that have responded to a caller, by default all. Return their replies."""
        names = {name: name for name in self.nodes}
        boots = dict.fromkeys(to or names, "boot")
        order = Order(
            run, names, boots, AUTHKEY_DIGEST, supports_disarm, ("mark",), header=self.header, providers=self.providers
        )
        return {
            name: receive(self.nodes[name], {"order": asdict(order), "node": name, "seconds": deadline})
            for name in boots
        }

    def run_jobs(self, until: float = inf) -> None:
        """Run the jobs until their nodes are off, or until the given time."""
        while self.now < until and (running := [host for host in self.nodes.values() if host.job and host.is_on]):
            assert self.now < _MAX_SECONDS, f"{[host.name for host in running]} did not power off"
            for host in running:
                host.run_due_work()
                next(host.job or iter(()), None)
            self.now += _TICK

    def shut_down(self, deadline: float, *, supports_disarm: bool = True) -> None:
        self.hand_over(deadline, supports_disarm=supports_disarm)
        self.run_jobs()

    def records(self, run: str = RUN) -> dict[str, NodeRecord]:
        """Return the records that the nodes have stored for *run*. None of them may report a bug."""
        files = self.root.glob(f"*{BASE}/runs/{run}/{RECORDS}/*.json")
        records = {record.node: record for record in read_records(file.read_text() for file in files)}
        assert not [note for record in records.values() for note in record.notes if "internal error" in note]
        return records


class FakeHost(Host):
    """A simulated node. Faults select commands by a part of their text.

    Attributes:
        failing, hanging, ineffective: commands that fail, never return, or succeed without an effect.
        delays: the seconds after which a command takes effect and returns.
        latency: the same for all other background work, including writes to the disk.
        lrm_lag, release_lag: the seconds from the CRM's disarm until the LRM follows, and releases its watchdog.
        is_master: the CRM also holds the watchdog.
        ran_at: when each command first ran.
    """

    def __init__(self, site: Site, name: str, guests: dict[int, FakeGuest]) -> None:
        super().__init__(str(site.root / name))
        self.site, self.name, self.guests = site, name, guests
        self.commands: list[str] = []
        self.tasks: list[tuple[str, int]] = []
        self.signals: list[tuple[int, int]] = []
        self.is_hung = self.is_read_only = self.is_armed = False
        self.reaches_peers = True
        self.failing: tuple[str, ...] = ()
        self.hanging: tuple[str, ...] = ()
        self.ineffective: tuple[str, ...] = ()
        self.delays: dict[str, float] = {}
        self.ran_at: dict[str, float] = {}
        self.latency = self.lrm_lag = self.release_lag = 0.0
        self.is_master = False
        self._scheduled: list[tuple[float, Callable[[], None]]] = []
        self.lrm_enabled, self.lrm_mode = "enabled", "active"
        self.off_at = self.lrm_stopped_at = inf
        self.job: Waiting | None = None
        self.write("/proc/sys/kernel/hostname", name)
        self.write("/proc/sys/kernel/random/boot_id", "boot")
        self.write("/etc/corosync/authkey", "key")
        self.path("/run").mkdir()

    @property
    def is_on(self) -> bool:
        return self.monotonic() < self.off_at

    def detach(self, argv: Sequence[str]) -> None:
        bundle = json.loads(self.read(argv[-1]))
        self.job = Job(JobState(self, bundle, first_record(self, bundle))).run()
        self.write(f"{STATE_DIRECTORY}/alive", "7")
        self.write("/proc/7/cmdline", "\0".join(argv))

    def monotonic(self) -> float:
        return self.site.now

    clock = monotonic

    def log(self, message: str) -> None:
        pass

    def background(self, work: Callable[[], Any]) -> Future[Any]:
        return self.schedule(work, self.latency)

    def start(self, *argv: str, seconds: float, stdin: str = "") -> Future[tuple[int, str]]:
        delay = next((delay for text, delay in self.delays.items() if text in shlex.join(argv)), self.latency)
        return self.schedule(lambda: self.run(argv, seconds, stdin), delay)

    def schedule(self, work: Callable[[], Any], delay: float) -> Future[Any]:
        future: Future[Any] = Future()

        def complete() -> None:
            with suppress(_Hung):
                future.set_result(work())

        self._scheduled.append((self.monotonic() + delay, complete))
        self.run_due_work()
        return future

    def run_due_work(self) -> None:
        due = [work for at, work in self._scheduled if at <= self.monotonic()]
        self._scheduled = [(at, work) for at, work in self._scheduled if at > self.monotonic()]
        for work in due:
            work()

    @property
    def _released_at(self) -> float:
        return self.site.disarmed_at + max(self.lrm_lag, self.release_lag)

    def write(self, name: str, text: str, *, append: bool = False) -> bool:
        if self.is_read_only and name.startswith(BASE):
            return False
        self.path(name).parent.mkdir(parents=True, exist_ok=True)
        with self.path(name).open("a" if append else "w") as file:
            file.write(text)
        return True

    def glob(self, pattern: str) -> list[str]:
        if pattern == "/run/watchdog-mux.active":
            is_held = self.is_armed and self.monotonic() < min(self._released_at, self.lrm_stopped_at)
            return [pattern] if is_held or self.is_master else []
        return super().glob(pattern)

    def running_guests(self) -> dict[int, tuple[str, int]]:
        return {vmid: (guest.type, vmid) for vmid, guest in self.guests.items() if self.monotonic() < guest.stops_at}

    def running_tasks(self) -> list[tuple[str, int]]:
        return self.tasks

    def kill(self, pid: int, number: int) -> bool:
        self.signals.append((pid, number))
        if pid in self.guests and number in self.guests[pid].fatal_signals:
            self.guests[pid].stops_at = self.monotonic()
        return True

    def ask_vm(self, vmid: int, channel: str, *commands: str) -> dict[str, Any] | None:
        guest = self.guests[vmid]
        if channel == "qga" and not guest.has_agent:
            return None
        if "guest-fsfreeze-thaw" in commands:
            guest.is_frozen = False
        if "guest-shutdown" in commands and not guest.is_frozen:
            self._ask(vmid, "agent")
        if commands == ({"suspended": "system_wakeup"}.get(guest.state, "cont"),):
            self.guests[vmid].state = "running"
        if "system_powerdown" in commands:
            self._ask(vmid, "ACPI")
        return {"status": self.guests[vmid].state}

    def _ask(self, vmid: int, method: str) -> None:
        guest = self.guests[vmid]
        guest.requests.append(method)
        if guest.state == "running" and guest.asked_at == inf:
            guest.asked_at, guest.stops_at = self.monotonic(), self.monotonic() + guest.seconds

    def run(self, argv: Sequence[str], seconds: float, stdin: str = "") -> tuple[int, str]:
        if argv[-1] == READ_CLUSTER_FILES:
            return (FAILED, "") if self.is_hung else (0, self._cluster_files())
        if argv[0] == "ssh":
            peer = self.site.nodes[argv[-2].removeprefix("root@")]
            if not (self.reaches_peers and peer.is_on) or any(text in argv[-1] for text in self.failing):
                return 255, ""
            if argv[-1] == shlex.join(RECEIVE):
                return 0, json.dumps(receive(peer, json.loads(stdin)))
            if peer.job is None:
                return NO_JOB, ""
            peer.write(f"{STATE_DIRECTORY}/inbox/{self.name}", stdin)
            return 0, peer.read(f"{STATE_DIRECTORY}/records")
        self.commands.append(shlex.join(argv))
        self.ran_at.setdefault(self.commands[-1], self.monotonic())
        if any(text in self.commands[-1] for text in self.failing):
            return FAILED, ""
        if any(text in self.commands[-1] for text in self.hanging):
            raise _Hung
        if any(text in self.commands[-1] for text in self.ineffective):
            return 0, ""
        match argv:
            case ["systemd-run", *_]:
                self.detach(argv)
            case ["systemctl", "is-enabled", _]:
                return 0, self.lrm_enabled
            case ["systemctl", "stop", "pve-ha-lrm"]:
                self.lrm_stopped_at = self.monotonic()
            case ["systemctl", "poweroff", *_] | ["poweroff", *_]:
                self.off_at = self.monotonic()
            case ["ha-manager", "crm-command", "disarm-ha", _]:
                self.site.disarmed_at = min(self.site.disarmed_at, self.monotonic() + self.site.disarm_seconds)
            case ["qm" | "pct", "shutdown", vmid, "--timeout", _] if "lock" in self.guests[int(vmid)].config:
                return 255, ""
            case ["qm" | "pct", "shutdown", vmid, *_] | ["lxc-stop", "-n", vmid, "--nokill", *_]:
                self._ask(int(vmid), argv[0])
            case ["lxc-stop", "-n", vmid, "--kill"]:
                self.guests[int(vmid)].stops_at = self.monotonic()
            case ["qm" | "pct", "set", vmid, "--onboot", value]:
                self.guests[int(vmid)].config["onboot"] = value
            case ["qm" | "pct", "unlock", vmid]:
                del self.guests[int(vmid)].config["lock"]
            case ["ceph", "osd", "dump", *_]:
                return 0, json.dumps(
                    {"flags": "sortbitwise", "osds": [{"osd": 0, "up": 1, "in": 1}, {"osd": 1, "up": 0, "in": 1}]}
                )
        return 0, ""

    def _cluster_files(self) -> str:
        site = self.site
        is_disarmed = self.monotonic() >= site.disarmed_at
        lrm = {
            "mode": "disarm" if self.monotonic() >= site.disarmed_at + self.lrm_lag else self.lrm_mode,
            "state": "active" if self.is_armed and self.monotonic() < self._released_at else "wait_for_agent_lock",
            "timestamp": self.monotonic() if site.quorate else 0,
        }
        configs = (
            f"local/{'lxc' if guest.type == 'lxc' else 'qemu-server'}/{vmid}.conf:{line}\n"
            for vmid, guest in self.guests.items()
            if guest.is_owned
            for line in ("", *(f"{key}: {value}" for key, value in guest.config.items()))
        )
        files = {
            ".members": json.dumps(
                {"nodelist": {name: {"online": int(host.is_on)} for name, host in site.nodes.items()}}
            ),
            "ha/manager_status": json.dumps({"disarm": {"mode": site.disarm_mode}} if is_disarmed else {}),
            "local/lrm_status": json.dumps(lrm),
            "ha/resources.cfg": "".join(f"vm: {vmid}\n\tstate {state}\n\n" for vmid, state in site.resources.items()),
            "ha/crm_commands": "disarm-ha ignore\n" if self.monotonic() < site.disarmed_at < inf else "",
            "guests": "".join(configs),
        }
        mode = "lrwxr-xr-x\n" if site.quorate else "lr-xr-xr-x\n"
        return mode + "".join(f"\n@@{name}\n{text}" for name, text in files.items())
