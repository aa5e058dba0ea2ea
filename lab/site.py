"""The lab inside the sandbox: its nodes, its switch, its port forwarding, and the faults that can be injected."""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from lab import bmc, load, packages, simulated_output
from lab.errors import LabError
from lab.forward import Forwarder
from lab.machine import DISK_SIZE, DISK_SIZE_WITH_POOL, Machine
from lab.own_kernel.machine import UNSUPPORTED_FAULTS, KernelMachine
from lab.spec import LINKS, LabSpec
from lab.state import StateDir
from lab.switch import Switch

_MAX_PARALLEL = 4


class Site:
    """All components of a lab. The working directory must be the sandbox's tmpfs.

    Attributes:
        spec: the lab's specification.
        machines: the nodes by name, in the order of their IDs.
        qnetd: the QNetd host, if the lab has one. It supports all faults except BMC faults.
        changing: the lock that is held during a change.
        bmc_fingerprint: the SHA-256 fingerprint of the BMCs' certificate.
    """

    _bmcs: bmc.BmcService
    bmc_fingerprint: str

    def __init__(self, spec: LabSpec, *, rootfs: Path, forwarder: Forwarder, cgroup: Path | None = None) -> None:
        self.spec = spec
        self._switch = Switch(rootfs)
        self._forwarder = forwarder
        self._rootfs = rootfs
        self._groups: tuple[tuple[str, ...], ...] = ()
        self.changing = threading.RLock()
        self.qnetd: Machine | None = None
        kind = KernelMachine if spec.kernel else Machine
        self.machines = {
            node.name: kind(node, last_id=spec.nodes, switch=self._switch, cgroup=cgroup) for node in spec.members
        }

    def build(self) -> None:
        """Create the switch and every node's disk."""
        self._switch.build(self.spec.members)
        size = DISK_SIZE_WITH_POOL if self.spec.zfs or self.spec.kernel else DISK_SIZE
        self.on_all(lambda machine: machine.insert_disk(self._rootfs, size))

    def add_qnetd(self) -> Machine:
        """Add the QNetd host, powered off and with a fresh disk."""
        self.qnetd = Machine(self.spec.qnetd, last_id=self.spec.nodes, switch=self._switch)
        self.qnetd.insert_disk(self._rootfs)
        return self.qnetd

    def on_all(self, work: Callable[[Machine], Any]) -> list[Any]:
        """Call *work* for every node, several in parallel, and return the results. Raise the first error."""
        with ThreadPoolExecutor(_MAX_PARALLEL) as pool:
            return list(pool.map(work, self.machines.values()))

    def add_bmcs(self, listeners: Mapping[str, socket.socket], state_dir: StateDir) -> None:
        """Start a BMC for every node, on sockets that are already listening."""
        first = next(iter(self.machines.values()))
        addresses = [node.bmc for node in self.spec.members]
        self._bmcs = bmc.install(first.root, addresses, self.bmc, state_dir)
        self.bmc_fingerprint = bmc.fingerprint(state_dir)
        for node, listener in listeners.items():
            self._bmcs.serve(node, listener)

    def operations(self) -> dict[str, Callable[..., Any]]:
        """Return the operations of the control socket, by name."""
        methods = (
            self.status,
            self.kill,
            self.start,
            self.freeze,
            self.thaw,
            self.hang,
            self.unhang,
            self.cut,
            self.heal,
            self.partition,
            self.join,
            self.bmc,
            self.bmc_fault,
            self.skew,
            self.latency,
            self.slow,
            self.uninstall,
            self.install,
        )
        operations: dict[str, Callable[..., Any]] = {method.__name__: method for method in methods}
        if self.spec.kernel:
            operations |= dict.fromkeys(UNSUPPORTED_FAULTS, _refuse_fault)
        return operations

    def machine(self, name: str) -> Machine:
        """Return the node or the QNetd host with this name.

        Raises:
            LabError: the name is unknown.
        """
        if self.qnetd is not None and name == self.qnetd.spec.name:
            return self.qnetd
        if name not in self.machines:
            raise LabError(f"the lab has no node {name!r}; its nodes are {', '.join(self.machines)}")
        return self.machines[name]

    def enter(self, node: str, argv: Sequence[str]) -> list[str]:
        """Return the command that runs *argv* on a node."""
        return self.machine(node).enter(argv)

    def status(self) -> dict[str, Any]:
        """Return the specification, the partition, and each node's state, PID in the sandbox, boot count and faults."""
        return {
            "spec": asdict(self.spec),
            "bubble": os.getpid(),
            "partition": [list(group) for group in self._groups],
            "nodes": [
                {**self._status_of(machine), "bmc": self._bmcs.fault(name)} for name, machine in self.machines.items()
            ],
            "qnetd": None if self.qnetd is None else self._status_of(self.qnetd),
        }

    def _status_of(self, machine: Machine) -> dict[str, Any]:
        spec = machine.spec
        return {
            "name": spec.name,
            "state": "running" if machine.restarts else machine.state,
            "pid": machine.pid,
            "boots": machine.boots,
            "cut": list(self._switch.cut_links(spec)),
            "outside_cut": list(self._forwarder.cut_links(spec.name)),
            "hung": machine.hung,
            "delay": load.delay(machine.root),
            "uninstalled": list(packages.removed(machine.root)),
            **asdict(simulated_output.read_simulation(machine.root)),
        }

    def kill(self, node: str) -> None:
        """Cut a node's power."""
        self.machine(node).kill()

    def start(self, node: str) -> None:
        """Power on a node with its existing disk. Disconnected links and a partition stay in effect."""
        self.machine(node).start()

    def freeze(self, node: str) -> None:
        """Suspend all processes of a node."""
        self.machine(node).freeze()

    def thaw(self, node: str) -> None:
        """Resume a frozen node."""
        self.machine(node).thaw()

    def hang(self, node: str) -> None:
        """Suspend a node's pmxcfs."""
        self.machine(node).hang()

    def unhang(self, node: str) -> None:
        """Resume a node's pmxcfs after ``hang``."""
        self.machine(node).unhang()

    def bmc(self, node: str, action: str) -> str:
        """Run a BMC action on a node, and return the resulting power state: ``on`` or ``off``.

        Raises:
            LabError: the action is unknown.
        """
        machine = self.machine(node)
        if action not in ("status", "on", "off"):
            raise LabError(f"unknown BMC action {action!r}; choose from status, on, off")
        with self.changing:
            power = "off" if machine.state == "off" else "on"
            if action != "status" and action != power:
                machine.start() if action == "on" else machine.kill()
                power = action
        return power

    def bmc_fault(self, node: str, fault: str) -> None:
        """Inject one of ``lab.spec.BMC_FAULTS`` into a node's BMC; ``ok`` clears the fault."""
        self.machine(node)
        self._bmcs.set_fault(node, fault)

    def skew(self, node: str, seconds: float) -> None:
        """Offset the output of a node's `date` command by *seconds*; 0 clears the offset."""
        root = self.machine(node).root
        with self.changing:
            simulated_output.apply_simulation(root, replace(simulated_output.read_simulation(root), date_skew=seconds))

    def latency(self, node: str, milliseconds: float | None) -> None:
        """Make a node's `ping` report this round-trip time; None clears the fault."""
        root = self.machine(node).root
        with self.changing:
            simulated_output.apply_simulation(
                root, replace(simulated_output.read_simulation(root), ping_ms=milliseconds)
            )

    def slow(self, node: str, seconds: float) -> None:
        """Make a node report an overload and delay its status commands; 0 ends the fault."""
        with self.changing:
            load.set_delay(self.machine(node).root, seconds)

    def uninstall(self, node: str, package: str) -> None:
        """Remove a Debian package from a node."""
        packages.remove(self.machine(node).root, package)

    def install(self, node: str, package: str) -> None:
        """Reinstall a Debian package after ``uninstall``."""
        packages.install(self.machine(node).root, self._rootfs, package)

    def cut(self, node: str, links: Sequence[int], outside: bool) -> None:
        """Disconnect a node from the other nodes at the switch or, with *outside*, only from the workstation."""
        spec, selected = self.machine(node).spec, _validate_links(links)
        with self.changing:
            if outside:
                self._forwarder.set_cut(node, selected, True)
            else:
                self._switch.cut(spec, selected)

    def heal(self, node: str, links: Sequence[int], outside: bool) -> None:
        """Undo ``cut``."""
        spec, selected = self.machine(node).spec, _validate_links(links)
        with self.changing:
            if outside:
                self._forwarder.set_cut(node, selected, False)
            else:
                self._switch.heal(spec, selected)

    def partition(self, groups: Sequence[Sequence[str]]) -> None:
        """Isolate groups of nodes from each other on all links. Nodes that are in no group form one more group.

        The QNetd host stays connected to all nodes, unless it is in a group.

        Raises:
            LabError: a node is named twice or does not exist, or there would be only one group.
        """
        named = [node for group in groups for node in group]
        if len(set(named)) != len(named):
            raise LabError("a node can be on one side of a partition only")
        for node in named:
            self.machine(node)
        rest = [node for node in self.machines if node not in named]
        sides = [tuple(group) for group in [*groups, rest] if group]
        if len(sides) < 2:
            raise LabError("a partition needs two sides, for example: pve01,pve02/pve03")
        with self.changing:
            self._switch.part([[self.machine(node).spec for node in side] for side in sides])
            self._groups = tuple(sides)

    def join(self) -> None:
        """Undo ``partition``."""
        with self.changing:
            self._switch.part([])
            self._groups = ()


def _refuse_fault(**_arguments: object) -> None:
    raise LabError("a lab with a real kernel does not support this fault. Use a lab without --kernel")


def _validate_links(links: Sequence[int]) -> tuple[int, ...]:
    selected = tuple(sorted(set(links))) or LINKS
    if not set(selected) <= set(LINKS):
        raise LabError(f"the lab has the links {' and '.join(map(str, LINKS))}, not {', '.join(map(str, selected))}")
    return selected
