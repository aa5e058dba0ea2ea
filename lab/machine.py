"""Control one emulated node from inside the sandbox: its disk, its power and its processes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path

from lab import cgroups, host, mounts, processes, systemd_boot
from lab.errors import LabError, TimedOut
from lab.node import ENVIRONMENT
from lab.program import LAB_PROGRAM
from lab.spec import NodeSpec
from lab.switch import Switch

DISK_SIZE = "1g"
DISK_SIZE_WITH_POOL = "6g"
"""The disk of a node with real ZFS also holds the image of its pool."""
REBOOT_STATUS = 133
"""The exit status with which a node's PID 1 requests a reboot. See lab.pve.layout."""
_WATCHDOG = "run/pvelab/watchdog0"
_STOPPED = "TtDZX"
_STOP_ROUNDS = 500
_OSD = "/usr/bin/ceph-osd "
_OSD_SAVE_SECONDS = 20.0


class Machine:
    """A node of the lab. Its disk lasts as long as the sandbox; all other state is lost when it is powered off.

    Attributes:
        spec: the node's name, ID and addresses.
        boots: the number of times that the node has been started.
    """

    def __init__(self, spec: NodeSpec, *, last_id: int, switch: Switch, cgroup: Path | None = None) -> None:
        """With the lab's *cgroup*, the node boots real systemd."""
        self.spec = spec
        self.boots = 0
        self._last_id = last_id
        self._switch = switch
        self._lab_cgroup = cgroup
        self._boot_cgroup: Path | None = None
        self._shell: subprocess.Popen[bytes] | None = None
        self._init: int | None = None
        self._frozen = False
        self._hung: set[int] = set()
        self._resetting = False
        self._changing = threading.RLock()

    @property
    def root(self) -> Path:
        """The node's root directory in the sandbox, mounted even while it is off. It excludes /etc/pve, /run, etc."""
        return Path(self.spec.name, "root")

    @property
    def state(self) -> str:
        """The power state: ``running``, ``frozen`` or ``off``."""
        if self._shell is None or self._shell.poll() is not None:
            return "off"
        return "frozen" if self._frozen else "running"

    @property
    def init(self) -> int:
        """The PID of the node's init process in the sandbox's PID namespace.

        Raises:
            LabError: the node is powered off.
        """
        if self.state == "off" or self._init is None:
            raise LabError(f"{self.spec.name} is powered off. Start it: {LAB_PROGRAM} lab.start {self.spec.name}")
        return self._init

    @property
    def pid(self) -> int | None:
        """The PID of the node's init process in the sandbox's PID namespace, or None if the node is powered off."""
        return None if self.state == "off" else self._init

    @property
    def hung(self) -> bool:
        """Whether ``hang`` has suspended the node's pmxcfs."""
        return bool(self._hung) and self.state != "off"

    def insert_disk(self, rootfs: Path, size: str = DISK_SIZE) -> None:
        """Create an empty disk, and mount it at ``root`` as an overlay on the root file system.

        The paths are relative, because a comma or colon in a path would be parsed as part of the overlay options.
        """
        disk = Path(self.spec.name)
        disk.mkdir()
        mounts.mount("tmpfs", disk, 0, f"mode=755,size={size}")
        for directory in ("upper", "work", "root"):
            (disk / directory).mkdir()
        options = f"lowerdir={rootfs},upperdir={disk / 'upper'},workdir={disk / 'work'}"
        if not _in_initial_user_namespace():
            options += ",userxattr"
        mounts.mount("overlay", self.root, 0, options)
        # The programs that prepare the disk need /dev/null. A running node mounts its own /dev over it.
        (self.root / "dev" / "null").touch()
        mounts.bind("/dev/null", self.root / "dev" / "null")

    def start(self) -> None:
        """Power on: create the namespaces, connect the links, and start init. Do not wait for the boot to finish.

        Raises:
            LabError: the node is already on, or failed to start.
        """
        with self._changing:
            self.plug_in()
            self.switch_on()

    def plug_in(self) -> None:
        """Create the namespaces and connect the links, but do not boot yet. This is the first half of ``start``.

        Raises:
            LabError: the node is already on, or failed to start.
        """
        with self._changing:
            if self.state != "off":
                raise LabError(f"{self.spec.name} is already {self.state}")
            namespaces = ["--net", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child"]
            argv = [sys.executable, "-S", "-m", "lab.node", self.spec.name, str(self.spec.id), str(self._last_id)]
            if self._lab_cgroup:
                self._boot_cgroup = self._lab_cgroup / f"{self.spec.name}-{self.boots}"
                namespaces += systemd_boot.time_namespace()
                argv.append(str(self._boot_cgroup))
            launcher = subprocess.Popen(
                [host.tool("unshare", "util-linux"), *namespaces, "--", *argv],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            )
            self._expect_line(launcher, "ready")
            self._init = processes.child_of(launcher.pid)
            self._switch.plug(self.spec, launcher.pid)
            self._shell, self._frozen, self._hung = launcher, False, set()

    def switch_on(self) -> None:
        """Boot a node that ``plug_in`` has prepared. This is the second half of ``start``.

        Raises:
            LabError: the node failed to start.
        """
        with self._changing:
            launcher = self._shell
            assert launcher is not None
            assert launcher.stdin is not None
            with launcher.stdin:
                launcher.stdin.write(b"go\n")
            self._expect_line(launcher, "booting")
            self.boots += 1

    def _expect_line(self, launcher: subprocess.Popen[bytes], expected: str) -> None:
        assert launcher.stdout is not None
        if launcher.stdout.readline().decode().strip() != expected:
            raise LabError(f"{self.spec.name} did not start: exit status {launcher.wait()} (details in lab.log)")

    def kill(self) -> None:
        """Cut the power: disconnect the links first, so that the other nodes get no notice, then kill PID 1.

        Raises:
            LabError: the node is already powered off.
        """
        with self._changing:
            init = self.init
            assert self._shell is not None
            self._switch.silence(self.spec)
            self._save_osds()
            os.kill(init, signal.SIGKILL)
            self._shell.wait(30)
            self._switch.unplug(self.spec)

    def _save_osds(self) -> None:
        """Let the OSDs write their memory to disk: a real OSD keeps every acknowledged write when the power fails.

        The node is already disconnected, and its other processes are frozen, so nothing observes this shutdown.
        """
        if not (self.root / _OSD.strip(" /")).exists():
            return
        osds = [process.pid for process in processes.members(self.init) if process.command.startswith(_OSD)]
        if not osds:
            return
        self.freeze()
        for pid in osds:
            _signal(pid, signal.SIGTERM)
            _signal(pid, signal.SIGCONT)
        deadline = time.monotonic() + _OSD_SAVE_SECONDS
        while time.monotonic() < deadline and any(
            (osd := processes.read_process(pid)) and osd.state != "Z" for pid in osds
        ):
            time.sleep(0.05)

    @property
    def asks_for_reboot(self) -> bool:
        """Whether the node's PID 1 has exited to request a reboot. The kernel reports reboot(2) as SIGHUP."""
        return self._shell is not None and self._shell.poll() in (REBOOT_STATUS, -signal.SIGHUP)

    @property
    def restarts(self) -> bool:
        """Whether the node is only briefly off because it is resetting or rebooting."""
        return self._resetting or self.asks_for_reboot

    def watchdog_age(self) -> float | None:
        """Return the seconds since the last write to the watchdog device, or None if the watchdog is not armed."""
        if self._init is None or self.state == "off":
            return None
        try:
            return time.time() - Path(f"/proc/{self._init}/root", _WATCHDOG).stat().st_mtime
        except OSError:
            return None

    def wants_reset(self, limit: float) -> bool:
        """Return whether the watchdog has expired after *limit* seconds, or the node has requested a reboot."""
        age = self.watchdog_age()
        return self.asks_for_reboot or (age is not None and age > limit)

    def reset(self, limit: float) -> None:
        """Power-cycle the node if it still needs a reset. Another thread may have restarted it in the meantime.

        Raises:
            LabError: the node failed to start.
        """
        with self._changing:
            if not self.wants_reset(limit):
                return
            self._resetting = True
            try:
                if self.state != "off":
                    self.kill()
                self.start()
            finally:
                self._resetting = False

    def freeze(self) -> None:
        """Send SIGSTOP to all processes until none is running, including children that are forked in the meantime.

        Raises:
            LabError: the node is powered off, or new processes keep starting.
        """
        with self._changing:
            init = self.init
            stopped: set[int] = set()
            for _ in range(_STOP_ROUNDS):
                awake = [process for process in processes.members(init) if process.state not in _STOPPED]
                if not awake and stopped:
                    self._frozen = True
                    return
                for process in awake:
                    _signal(process.pid, signal.SIGSTOP)
                    stopped.add(process.pid)
                time.sleep(0.002)
            raise LabError(f"cannot freeze {self.spec.name}: new processes keep starting")

    def thaw(self) -> None:
        """Resume all processes of a frozen node, except those that ``hang`` has suspended."""
        with self._changing:
            if self.state != "frozen":
                raise LabError(f"{self.spec.name} is {self.state}, not frozen")
            for process in processes.members(self.init):
                if process.pid not in self._hung:
                    _signal(process.pid, signal.SIGCONT)
            self._frozen = False

    def hang(self) -> None:
        """Suspend only pmxcfs, so that every access to /etc/pve blocks indefinitely.

        Raises:
            LabError: the node is powered off, or pmxcfs is not running.
        """
        with self._changing:
            pids = {process.pid for process in processes.members(self.init) if "pmxcfs" in process.command}
            if not pids:
                raise LabError(f"pmxcfs is not running on {self.spec.name}")
            for pid in pids:
                _signal(pid, signal.SIGSTOP)
            self._hung = pids

    def unhang(self) -> None:
        """Resume pmxcfs after ``hang``."""
        with self._changing:
            if not self.hung:
                raise LabError(f"the pmxcfs of {self.spec.name} is not hung")
            for pid in self._hung:
                if self.state != "frozen":
                    _signal(pid, signal.SIGCONT)
            self._hung = set()

    def enter(self, argv: Sequence[str]) -> list[str]:
        """Return the command that runs *argv* on the node.

        Raises:
            LabError: the node is powered off or frozen.
        """
        if self.state == "frozen":
            raise LabError(f"{self.spec.name} is frozen. Resume it: {LAB_PROGRAM} lab.thaw {self.spec.name}")
        nsenter = [host.tool("nsenter", "util-linux"), "--target", str(self.init)]
        if self._boot_cgroup:
            nsenter = cgroups.in_group(self._boot_cgroup / "init.scope", [*nsenter, "--cgroup", "--time"])
        # The user namespace is already shared.
        return [*nsenter, "--mount", "--uts", "--ipc", "--net", "--pid", "--root", "--wd", "--", *argv]

    def run(self, argv: Sequence[str], *, timeout: float, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        """Run a command on the node and return its result.

        Raises:
            TimedOut: the command ran for more than ``timeout`` seconds.
            LabError: the node is powered off or frozen.
        """
        try:
            return subprocess.run(
                self.enter(argv), input=stdin, capture_output=True, timeout=timeout, env=ENVIRONMENT, check=False
            )
        except subprocess.TimeoutExpired as error:
            raise TimedOut(f"{' '.join(argv)} took more than {timeout:g} s on {self.spec.name}") from error


def _signal(pid: int, number: int) -> None:
    """Send a signal to a process, unless the process has already exited."""
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return


def _in_initial_user_namespace() -> bool:
    """Return whether this process is in the initial user namespace, whose UID map covers all 32 bits."""
    return Path("/proc/self/uid_map").read_text().split() == ["0", "0", "4294967295"]
