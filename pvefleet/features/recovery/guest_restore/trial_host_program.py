"""The files, locks and native commands of a node, as a restore test uses them.

This module runs on the node; use only the standard library.
"""

from __future__ import annotations

import fcntl
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from pvefleet.core.failure_reason import failure_reason, last_message
from pvefleet.core.node_runtime.durable_files import replace_file
from pvefleet.facts.guests.transfers_program import position_of
from pvefleet.features.recovery.guest_restore.trial_config import TrialPlan

_HEARTBEAT_SECONDS = 5.0
_TERMINATION_SECONDS = 60.0
_OUTPUT_BYTES = 1 << 16
_FAILED_PIPELINE = re.compile(r"command '.*' failed")
_ERROR = re.compile(r"error|no space|quota|checksum|unexpected|corrupt", re.IGNORECASE)
_CONFIG_LOCKS = {"qemu": "run/lock/qemu-server/lock-{}.conf", "lxc": "run/lock/lxc/pve-config-{}.lock"}
_CONFIG_DIRECTORIES = {"qemu": "qemu-server", "lxc": "lxc"}


class StepFailed(Exception):
    """A part of the test or of its cleanup has failed. The message says why."""


@dataclass
class TrialState:
    """The content of ``state.json``.

    Attributes:
        started: the test program has taken over the armed test.
        restore_started: the native restore may have run, so there may be something to remove.
        alive_at: when this program last ran a native command for the test guest, in seconds since the epoch.
        outcome: empty until the test has ended.
        problem: why the last attempt to clean up has failed.
    """

    plan: TrialPlan
    started: bool = False
    restore_started: bool = False
    alive_at: float = 0.0
    progress: str = ""
    outcome: str = ""
    reason: str = ""
    ended: int = 0
    seconds: int | None = None
    agent_seconds: int | None = None
    leftover: str = ""
    problem: str = ""

    @property
    def line(self) -> str:
        """The state as one line of JSON."""
        return json.dumps({"format": 1, **asdict(self)})


@dataclass(frozen=True)
class Host:
    """The node. *folder*, *records* and *unit* are those of ``guests/sources/trials.py``; *root* is for tests."""

    folder: Path
    records: Path
    unit: str
    root: Path = Path("/")

    @property
    def state_file(self) -> Path:
        """The file that exists from the arming of the timer until the test guest is removed."""
        return self.folder / "state.json"

    def now(self) -> float:
        """Return the node's time in seconds since the epoch."""
        return time.time()

    def monotonic(self) -> float:
        """Return a time for measuring durations."""
        return time.monotonic()

    def pause(self, seconds: float) -> None:
        """Wait."""
        time.sleep(seconds)

    def load(self) -> TrialState | None:
        """Return the state, or None if no test is armed."""
        try:
            fields = json.loads(self.state_file.read_text())
        except FileNotFoundError:
            return None
        del fields["format"]
        return TrialState(**fields | {"plan": TrialPlan(**fields["plan"])})

    def save(self, state: TrialState) -> None:
        """Write the state so that it survives a power loss."""
        replace_file(self.state_file, f"{state.line}\n".encode(), mode=0o644, temporary=self.folder / "state.new")

    def try_to_save(self, state: TrialState) -> None:
        """Write the state if possible. A disk that the restore has filled must not prevent the cleanup."""
        with suppress(OSError):
            self.save(state)

    def config_file(self, plan: TrialPlan) -> Path:
        """Return the path of the test guest's configuration."""
        return self.root / "etc/pve/local" / _CONFIG_DIRECTORIES[plan.type] / f"{plan.test_id}.conf"

    def owner(self, vmid: int) -> str:
        """Return the node that owns a VMID; empty if it is free."""
        guests = json.loads((self.root / "etc/pve/.vmlist").read_text()).get("ids", {})
        return str(guests[str(vmid)]["node"]) if str(vmid) in guests else ""

    def replace_cluster_file(self, path: Path, text: str) -> None:
        """Replace a file in /etc/pve atomically."""
        temporary = path.with_name(f"{path.name}.tmp.pvefleet")
        temporary.write_text(text)
        temporary.replace(path)

    @contextmanager
    def lock(self, path: str, timeout: float) -> Iterator[bool]:
        """Lock a file below the root directory. Yield False if another process still holds it after *timeout*."""
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        end = self.monotonic() + timeout
        with (self.root / path).open("a") as file:
            while not (locked := _try_lock(file.fileno())) and self.monotonic() < end:
                self.pause(0.2)
            yield locked

    @contextmanager
    def config_lock(self, plan: TrialPlan) -> Iterator[None]:
        """Hold Proxmox VE's lock on the test guest's configuration, which a native restore holds until it ends."""
        with self.lock(_CONFIG_LOCKS[plan.type].format(plan.test_id), 10.0) as locked:
            if not locked:
                raise StepFailed(f"a Proxmox VE task is still working on guest {plan.test_id}")
            yield

    def free_memory(self) -> int:
        """Return the available memory in bytes, including what the ZFS ARC would release."""
        memory = dict(line.split()[:2] for line in (self.root / "proc/meminfo").read_text().splitlines())
        arc = {}
        with suppress(FileNotFoundError):
            rows = map(str.split, (self.root / "proc/spl/kstat/zfs/arcstats").read_text().splitlines())
            arc = {row[0]: int(row[2]) for row in rows if row[:1] in (["size"], ["c_min"])}
        return int(memory["MemAvailable:"]) * 1024 + max(0, arc.get("size", 0) - arc.get("c_min", 0))

    def run(
        self,
        argv: Sequence[str],
        timeout: float,
        state: TrialState | None = None,
        *,
        follow: bool = False,
        name: str = "",
    ) -> str:
        """Run a native command and return its output. Raise StepFailed if it fails; *name* labels it there.

        Meanwhile, *state* gets a heartbeat. With *follow*, the command copies data: its last line is the progress of
        *state*, and *timeout* limits only a stall.
        """
        name, end = name or " ".join(argv[:3]), self.monotonic() + timeout
        position = None
        # The output goes to a file, because a started guest would keep a pipe open.
        with tempfile.TemporaryFile("ab+", dir=self.root / "run") as output:

            def lines(limit: int) -> list[str]:
                size = os.fstat(output.fileno()).st_size
                return os.pread(output.fileno(), size, max(0, size - limit)).decode(errors="replace").splitlines()

            process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0)
            while process.poll() is None:
                if state is not None:
                    state.alive_at = self.now()
                    state.progress = (last_message(lines(_OUTPUT_BYTES)) if follow else "") or state.progress
                    self.try_to_save(state)
                if follow and (current := position_of(process.pid)) != position:
                    position, end = current, self.monotonic() + timeout
                if self.monotonic() > end:
                    _terminate(process)
                    raise StepFailed(
                        f"{name} {'made no progress for' if follow else 'timed out after'} {timeout:.0f} s"
                    )
                with suppress(subprocess.TimeoutExpired):
                    process.wait(_HEARTBEAT_SECONDS)
            printed = lines(_OUTPUT_BYTES)
        if process.returncode:
            raise StepFailed(f"{name} failed: {_cause(printed) or f'exit status {process.returncode}'}")
        return "\n".join(printed)

    def log(self, message: str) -> None:
        """Write a line to the system log."""
        with suppress(StepFailed, OSError):
            self.run(("logger", "-t", "pvefleet", "--", f"restore test: {message}"), 10)

    def disarm(self) -> None:
        """Remove the state, the timer and this program. If this is interrupted, the timer completes it."""
        self.state_file.unlink(missing_ok=True)
        units = self.root / "etc/systemd/system"
        with suppress(StepFailed):
            self.run(("systemctl", "disable", "--now", f"{self.unit}.timer"), 60)
        for suffix in ("timer", "service"):
            (units / f"{self.unit}.{suffix}").unlink(missing_ok=True)
        shutil.rmtree(self.folder, ignore_errors=True)
        with suppress(StepFailed):
            self.run(("systemctl", "daemon-reload"), 60)


def _cause(output: Sequence[str]) -> str:
    """Return why a command has failed. If it only names a pipeline that failed, an earlier line has the cause."""
    reason = failure_reason(output)
    if not _FAILED_PIPELINE.search(reason):
        return reason
    return next((line.strip() for line in output if _ERROR.search(line) and not _FAILED_PIPELINE.search(line)), reason)


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _terminate(process: subprocess.Popen[bytes]) -> None:
    """Stop a command, with time for Proxmox VE's own cleanup."""
    for number in (signal.SIGTERM, signal.SIGKILL):
        with suppress(ProcessLookupError, subprocess.TimeoutExpired):
            os.killpg(process.pid, number)
            process.wait(_TERMINATION_SECONDS)
            return
