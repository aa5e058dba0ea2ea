"""The client with which tests and the ``lab.*`` tasks start, query and stop a lab, and inject faults."""

from __future__ import annotations

import contextlib
import os
import re
import select
import signal
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from io import FileIO
from pathlib import Path
from typing import Any

from lab import cgroups, host, processes, rootfs
from lab.control import Client
from lab.errors import LabError
from lab.launch import Listeners, Sandbox, launch, open_listeners
from lab.pidfd import open_pidfd
from lab.program import LAB_PROGRAM
from lab.spec import LINKS, LabSpec
from lab.state import StateDir
from lab.zfs_image import build as zfs_image

_DOWN_SECONDS = 15.0


def _exit_waiter(pid: int, stack: contextlib.ExitStack) -> Callable[[float], object]:
    """Return a function that waits, with a timeout in seconds, until the process that now has this PID exits."""
    try:
        descriptor = open_pidfd(pid)
    except ProcessLookupError:
        return lambda _seconds: None
    stack.callback(os.close, descriptor)
    return lambda seconds: select.select([descriptor], [], [], seconds)


class Lab:
    """A running lab.

    Attributes:
        state: the lab's state directory.
        spec: the lab's specification.
        disturbed: the number of faults that this object has injected or cleared.
    """

    def __init__(self, state: StateDir, spec: LabSpec, sandbox: Sandbox | None = None) -> None:
        self.disturbed = 0
        self.state = state
        self.spec = spec
        self._sandbox = sandbox
        self._client = Client(state.control)

    @classmethod
    def up(
        cls,
        state_dir: Path,
        *,
        nodes: int = 3,
        pve: str = "9.2",
        blank: bool = False,
        guests: int = 6,
        token: int | None = None,
        block: int = 77,
        prefix: str = "pve",
        scale: float = 0.25,
        ha: bool = True,
        haste: float = 1.0,
        ceph: int = 0,
        zfs: bool = False,
        systemd: bool = False,
        kernel: bool = False,
        tied: bool = False,
        report: Callable[[str], None] = lambda _line: None,
    ) -> Lab:
        """Start a lab and wait until its cluster has formed.

        Args:
            state_dir: the lab's state directory on the workstation.
            nodes: the number of nodes.
            pve: the Proxmox VE release, a key of ``lab.spec.RELEASES``.
            blank: start standalone nodes, without a cluster.
            guests: the number of sample guests.
            token: the corosync token timeout in milliseconds. None selects the default of ``LabSpec.token_ms``.
            block: the nodes are reachable at 127.BLOCK.1.N and in the next block. Concurrent labs need different
                blocks.
            prefix: the prefix of the node names.
            scale: the factor applied to the emulated delays.
            ha: add sample guests to HA, if the lab has at most 8 nodes.
            haste: the factor by which HA rounds and scheduler passes run more often than *scale* implies.
            ceph: the number of OSDs on each node; 0 for a lab without Ceph.
            zfs: run real OpenZFS in a storage VM on each node.
            systemd: boot real systemd and journald on each node. This requires root.
            kernel: start one standalone node with its own kernel. *nodes*, *blank*, *guests* and *ha* have no effect.
            tied: stop the lab when this process exits, even if the process is killed.
            report: receives one progress line for each step.

        Raises:
            LabError: a prerequisite is missing, a lab is already running in the directory, or the lab failed to start.
        """
        if kernel:
            nodes, blank = 1, True
        spec = LabSpec(
            nodes,
            pve,
            blank,
            guests,
            token,
            block,
            prefix,
            scale,
            ha,
            haste,
            ceph=ceph,
            zfs=zfs,
            systemd=systemd,
            kernel=kernel,
        )
        return cls.of(spec, state_dir, tied=tied, report=report)

    @classmethod
    def of(
        cls, spec: LabSpec, state_dir: Path, *, tied: bool = False, report: Callable[[str], None] = lambda _line: None
    ) -> Lab:
        """Start a lab from *spec*. The other arguments are those of :meth:`up`."""
        host.check()
        if spec.systemd:
            cgroups.own_group()
        image = zfs_image.ensure(rootfs.cache_dir(), report) if spec.zfs else None
        base = rootfs.ensure(
            spec.suite,
            rootfs.cache_dir(),
            report,
            ceph=bool(spec.ceph),
            zfs=spec.zfs,
            systemd=spec.boots_systemd,
            kernel=spec.kernel,
        )
        state = StateDir(Path(state_dir).absolute())
        lock = state.claim()
        listeners: Listeners = []
        try:
            listeners = open_listeners(spec)
            sandbox = launch(state, spec, base, lock, listeners, report, image=image)
        finally:
            os.close(lock)
            for _, _, listener in listeners:
                listener.close()
        if not tied:
            sandbox.release()
        return cls(state, spec, sandbox)

    @classmethod
    def attach(cls, state_dir: Path) -> Lab:
        """Connect to the lab that is running in *state_dir*.

        Raises:
            LabError: no lab is running in that directory.
        """
        state = StateDir(Path(state_dir).absolute())
        if not state.alive():
            raise LabError(f"no lab is running here. Start one: {LAB_PROGRAM} lab.up")
        return cls(state, LabSpec.from_json(state.spec_file.read_text()))

    @staticmethod
    def is_running_in(state_dir: Path) -> bool:
        """Return whether a lab is running in *state_dir*."""
        return StateDir(Path(state_dir).absolute()).alive()

    @property
    def hosts_toml(self) -> Path:
        """The inventory of this lab."""
        return self.state.hosts_toml

    @property
    def known_hosts(self) -> Path:
        """The nodes' host keys, by node name."""
        return self.state.known_hosts

    @property
    def identity(self) -> Path:
        """The private key that every node accepts for root."""
        return self.state.identity

    @property
    def names(self) -> tuple[str, ...]:
        """The nodes' names in order."""
        return tuple(node.name for node in self.spec.members)

    def down(self) -> None:
        """Stop the lab, with SIGKILL if it does not respond, and wait until all of its processes have exited."""
        sandbox_pid = self.state.pid()
        with contextlib.ExitStack() as stack:
            wait_for_exit = _exit_waiter(sandbox_pid, stack)
            with contextlib.suppress(LabError, TimeoutError):
                self._client.ask("down", within=5)
            if not self.state.wait_until_stopped(_DOWN_SECONDS):
                os.kill(sandbox_pid, signal.SIGKILL)
                if not self.state.wait_until_stopped(_DOWN_SECONDS):
                    raise LabError(f"the lab in {self.state.path} (pid {sandbox_pid}) did not stop")
            # A process releases its locks shortly before it exits.
            wait_for_exit(_DOWN_SECONDS)
        if self._sandbox is not None:
            self._sandbox.release()
            self._sandbox.process.wait()

    def status(self) -> dict[str, Any]:
        """Return the lab's status. Its PIDs are those of the workstation, so ``ps`` and ``nsenter`` accept them."""
        status = self._client.ask("status")
        sandbox_pid = self.state.pid()
        host_pids = {
            process.pids[1]: pid for pid, process in processes.descendants(sandbox_pid).items() if len(process.pids) > 1
        }
        status["pid"] = sandbox_pid
        del status["bubble"]
        for machine in _machines(status):
            machine["pid"] = host_pids.get(machine["pid"])
        return dict(status)

    def exec(
        self, node: str, argv: Sequence[str], *, stdin: bytes = b"", timeout: float = 60.0
    ) -> tuple[int, bytes, bytes]:
        """Run a command on a node without SSH, and return its exit status, standard output and standard error.

        Raises:
            TimeoutError: the command ran for more than ``timeout`` seconds and was killed.
            LabError: the node is powered off or frozen.
        """
        with tempfile.TemporaryFile() as source, tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
            source.write(stdin)
            source.seek(0)
            streams = (source.fileno(), out.fileno(), err.fileno())
            status = self._client.execute(node, argv, streams, seconds=timeout)
            out.seek(0)
            err.seek(0)
            return status, out.read(), err.read()

    def follow(self, node: str, argv: Sequence[str]) -> AbstractContextManager[FileIO]:
        """Run a command on a node and stream its output. The stream is empty if the node is powered off."""
        return self._client.follow(node, argv)

    def exec_here(self, node: str, argv: Sequence[str]) -> int:
        """Run a command on a node with this process's standard streams, and return its exit status."""
        return self._client.execute(node, argv, (0, 1, 2), seconds=None, term=os.environ.get("TERM", ""))

    def kill(self, node: str) -> None:
        """Cut a node's power, without a clean shutdown."""
        self._disturb("kill", node=node)

    def start(self, node: str) -> None:
        """Power on a node with its existing disk. Return without waiting for the boot to finish."""
        self._disturb("start", node=node)

    def freeze(self, node: str) -> None:
        """Suspend all processes of a node. Its kernel still responds on the network."""
        self._disturb("freeze", node=node)

    def thaw(self, node: str) -> None:
        """Resume a frozen node."""
        self._disturb("thaw", node=node)

    def cut(self, node: str, *, link: int | None = None, outside: bool = False) -> None:
        """Disconnect *link*, or all links, of a node from the other nodes or, with *outside*, from the workstation."""
        self._disturb("cut", node=node, links=_links(link), outside=outside)

    def heal(self, node: str, *, link: int | None = None, outside: bool = False) -> None:
        """Undo ``cut``."""
        self._disturb("heal", node=node, links=_links(link), outside=outside)

    def partition(self, *groups: Sequence[str]) -> None:
        """Isolate groups of nodes from each other on all links. Nodes that are in no group form one more group."""
        self._disturb("partition", groups=[list(group) for group in groups])

    def join(self) -> None:
        """Undo ``partition``."""
        self._disturb("join")

    def hang(self, node: str) -> None:
        """Suspend a node's pmxcfs, so that every access to /etc/pve blocks."""
        self._disturb("hang", node=node)

    def unhang(self, node: str) -> None:
        """Resume a node's pmxcfs after ``hang``."""
        self._disturb("unhang", node=node)

    def bmc(self, node: str, action: str = "status") -> str:
        """Send ``status``, ``on`` or ``off`` to a node's BMC, and return the power state: ``on`` or ``off``."""
        send = self._client.ask if action == "status" else self._disturb
        return str(send("bmc", node=node, action=action))

    def bmc_fault(self, node: str, fault: str) -> None:
        """Inject the fault ``hang``, ``deny`` or ``lie`` into a node's BMC, or clear the fault with ``ok``."""
        self._disturb("bmc_fault", node=node, fault=fault)

    def skew(self, node: str, seconds: float) -> None:
        """Offset the output of a node's `date` command by *seconds*; 0 clears the offset. The clock is unchanged."""
        self._disturb("skew", node=node, seconds=seconds)

    def latency(self, node: str, milliseconds: float | None) -> None:
        """Make a node's `ping` report this round-trip time; None clears the fault. The real latency is unchanged."""
        self._disturb("latency", node=node, milliseconds=milliseconds)

    def slow(self, node: str, seconds: float) -> None:
        """Make a node report an overload and delay its status commands by *seconds*; 0 ends the fault."""
        self._disturb("slow", node=node, seconds=seconds)

    def uninstall(self, node: str, package: str) -> None:
        """Remove a Debian package, such as ``corosync-qdevice``, from a node."""
        self._disturb("uninstall", node=node, package=package)

    def install(self, node: str, package: str) -> None:
        """Undo ``uninstall``."""
        self._disturb("install", node=node, package=package)

    def qnetd(self) -> str:
        """Start a separate QNetd host unless the lab has one, and return the address at which the nodes reach it.

        The host is named ``qnetd`` and accepts the lab's SSH key and root password. Like a node, it can be powered off,
        disconnected and frozen.

        Raises:
            LabError: the host failed to start.
        """
        return str(self._client.ask("qnetd"))

    def settle(self, *, seconds: float = 120.0) -> None:
        """Wait until every node has all votes and connected links, can write to /etc/pve, and responds to SSH.

        Raises:
            LabError: a node is powered off or frozen, or the wait timed out. The message names the node and its
                problem.
        """
        self._client.ask("settle", within=seconds + 5, limit=seconds)

    def restore(self, *, seconds: float = 120.0) -> None:
        """Undo every fault and wait until every node is ready again."""
        status = self.status()
        if status["partition"]:
            self.join()
        for row in _machines(status):
            name = row["name"]
            if row["cut"]:
                self.heal(name)
            if row["outside_cut"]:
                self.heal(name, outside=True)
            if row["state"] == "off":
                self.start(name)
            if row["state"] == "frozen":
                self.thaw(name)
            if row["hung"]:
                self.unhang(name)
            if row.get("bmc", "ok") != "ok":
                self.bmc_fault(name, "ok")
            for package in row["uninstalled"]:
                self.install(name, package)
            if row["delay"]:
                self.slow(name, 0.0)
            if row["date_skew"]:
                self.skew(name, 0.0)
            if row["ping_ms"] is not None:
                self.latency(name, None)
        self.settle(seconds=seconds)

    def wait_quorate(self, nodes: Sequence[str] | None = None, *, seconds: float = 60.0) -> None:
        """Wait until each of *nodes* (default: all) is quorate with at least as many votes as there are *nodes*.

        Raises:
            LabError: the wait timed out.
        """
        names = tuple(nodes) if nodes is not None else self.names
        deadline = time.monotonic() + seconds
        for node in names:
            while not self._is_quorate(node, len(names)):
                if time.monotonic() > deadline:
                    raise LabError(f"{node} did not reach quorum with {len(names)} votes within {seconds:g} s")
                time.sleep(0.1)

    def _disturb(self, operation: str, **arguments: Any) -> Any:
        self.disturbed += 1
        return self._client.ask(operation, **arguments)

    def _is_quorate(self, node: str, votes: int) -> bool:
        _, out, _ = self.exec(node, ["corosync-quorumtool", "-s"], timeout=20)
        text = out.decode(errors="replace")
        total = re.search(r"^Total votes:\s+(\d+)", text, re.MULTILINE)
        return "Quorate:          Yes" in text and total is not None and int(total[1]) >= votes


def _machines(status: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the status entries of all nodes, and of the QNetd host if the lab has one."""
    return [*status["nodes"], *([status["qnetd"]] if status["qnetd"] else [])]


def _links(link: int | None) -> list[int]:
    return list(LINKS) if link is None else [link]
