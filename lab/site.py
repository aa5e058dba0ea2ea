"""The whole lab from inside the bubble: its machines, its switch, the ways in, and every fault they can have."""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from lab import bmc, lies, load, packages
from lab.errors import LabError
from lab.forward import Forwarder
from lab.machine import DISK_SIZE, DISK_SIZE_WITH_POOL, Machine
from lab.spec import LINKS, LabSpec
from lab.state import StateDir
from lab.switch import Switch

_AT_A_TIME = 4


class Site:
    """Everything in the bubble. The working directory is the bubble's memory file system.

    Attributes:
        spec: what the lab looks like.
        machines: by node name, in order of the ids.
        qnetd: the host of the QNetd server, once the lab has one; every fault but a BMC's may happen to it, too.
        changing: held while something is changed.
        bmc_fingerprint: SHA-256 of the certificate that the nodes' management controllers show.
    """

    _bmcs: bmc.BmcService
    bmc_fingerprint: str

    def __init__(self, spec: LabSpec, *, rootfs: Path, forwarder: Forwarder) -> None:
        self.spec = spec
        self._switch = Switch(rootfs)
        self._forwarder = forwarder
        self._rootfs = rootfs
        self._groups: tuple[tuple[str, ...], ...] = ()
        self.changing = threading.RLock()
        self.qnetd: Machine | None = None
        self.machines = {node.name: Machine(node, last_id=spec.nodes, switch=self._switch) for node in spec.members}

    def build(self) -> None:
        """Make the switch and every node's disk."""
        self._switch.build(self.spec.members)
        size = DISK_SIZE_WITH_POOL if self.spec.zfs else DISK_SIZE
        self.on_all(lambda machine: machine.insert_disk(self._rootfs, size))

    def add_qnetd(self) -> Machine:
        """Put in the host of the QNetd server, with a disk as the nodes had it at first; it is off."""
        self.qnetd = Machine(self.spec.qnetd, last_id=self.spec.nodes, switch=self._switch)
        self.qnetd.insert_disk(self._rootfs)
        return self.qnetd

    def on_all(self, work: Callable[[Machine], Any]) -> list[Any]:
        """Do something with every machine, several at a time; the first error is raised."""
        with ThreadPoolExecutor(_AT_A_TIME) as pool:
            return list(pool.map(work, self.machines.values()))

    def add_bmcs(self, listeners: Mapping[str, socket.socket], folder: StateDir) -> None:
        """Give every node its management controller, on sockets that listen already."""
        first = next(iter(self.machines.values()))
        addresses = [node.bmc for node in self.spec.members]
        self._bmcs = bmc.install(first.root, addresses, self.bmc, folder)
        self.bmc_fingerprint = bmc.fingerprint(folder)
        for node, listener in listeners.items():
            self._bmcs.serve(node, listener)

    def operations(self) -> dict[str, Callable[..., Any]]:
        """What the control socket offers, by name."""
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
        return {method.__name__: method for method in methods}

    def machine(self, name: str) -> Machine:
        """The machine of that name.

        Raises:
            LabError: there is none.
        """
        if self.qnetd is not None and name == self.qnetd.spec.name:
            return self.qnetd
        if name not in self.machines:
            raise LabError(f"the lab has no node {name!r}; its nodes are {', '.join(self.machines)}")
        return self.machines[name]

    def enter(self, node: str, argv: Sequence[str]) -> list[str]:
        """The command that runs ``argv`` in a node."""
        return self.machine(node).enter(argv)

    def status(self) -> dict[str, Any]:
        """The lab as it is: its spec, its partition, and per machine state, pid (in the bubble), boots and faults."""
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
            **asdict(lies.told(machine.root)),
        }

    def kill(self, node: str) -> None:
        """Pull a node's plug."""
        self.machine(node).kill()

    def start(self, node: str) -> None:
        """Power a node on; it comes back with its disk, into the cables and partition as they are now."""
        self.machine(node).start()

    def freeze(self, node: str) -> None:
        """Stop every process of a node."""
        self.machine(node).freeze()

    def thaw(self, node: str) -> None:
        """Let a frozen node run on."""
        self.machine(node).thaw()

    def hang(self, node: str) -> None:
        """Stop a node's cluster file system."""
        self.machine(node).hang()

    def unhang(self, node: str) -> None:
        """Let a hung cluster file system run on."""
        self.machine(node).unhang()

    def bmc(self, node: str, action: str) -> str:
        """Do what a node's management controller does, and say the power's state: ``on`` or ``off``.

        Raises:
            LabError: no such action.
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
        """Make a node's management controller faulty: one of ``lab.spec.BMC_FAULTS``, ``ok`` ends it."""
        self.machine(node)
        self._bmcs.break_(node, fault)

    def skew(self, node: str, seconds: float) -> None:
        """Have a node's `date` be off by so much; 0 ends it."""
        root = self.machine(node).root
        with self.changing:
            lies.tell(root, replace(lies.told(root), date_skew=seconds))

    def latency(self, node: str, milliseconds: float | None) -> None:
        """Have a node's `ping` show this round trip; None ends it."""
        root = self.machine(node).root
        with self.changing:
            lies.tell(root, replace(lies.told(root), ping_ms=milliseconds))

    def slow(self, node: str, seconds: float) -> None:
        """Make a node report an overload and delay its status commands; 0 ends the fault."""
        with self.changing:
            load.set_delay(self.machine(node).root, seconds)

    def uninstall(self, node: str, package: str) -> None:
        """Take a Debian package off a node."""
        packages.remove(self.machine(node).root, package)

    def install(self, node: str, package: str) -> None:
        """Put it back."""
        packages.install(self.machine(node).root, self._rootfs, package)

    def cut(self, node: str, links: Sequence[int], outside: bool) -> None:
        """Cut a node off: from the other nodes (switch ports down), or only from this machine (``outside``)."""
        spec, wanted = self.machine(node).spec, _checked(links)
        with self.changing:
            if outside:
                self._forwarder.set_cut(node, wanted, True)
            else:
                self._switch.cut(spec, wanted)

    def heal(self, node: str, links: Sequence[int], outside: bool) -> None:
        """Undo ``cut``."""
        spec, wanted = self.machine(node).spec, _checked(links)
        with self.changing:
            if outside:
                self._forwarder.set_cut(node, wanted, False)
            else:
                self._switch.heal(spec, wanted)

    def partition(self, groups: Sequence[Sequence[str]]) -> None:
        """Let groups of nodes not hear each other on any link; nodes in no group form one together.

        The QNetd server hears all, unless it is in a group.

        Raises:
            LabError: a node is named twice or does not exist, or nothing would be parted.
        """
        named = [node for group in groups for node in group]
        if len(set(named)) != len(named):
            raise LabError("a node can be on one side of a partition only")
        for node in named:
            self.machine(node)
        rest = [node for node in self.machines if node not in named]
        sides = [tuple(group) for group in [*groups, rest] if group]
        if len(sides) < 2:
            raise LabError("a partition needs two sides: pve01,pve02/pve03")
        with self.changing:
            self._switch.part([[self.machine(node).spec for node in side] for side in sides])
            self._groups = tuple(sides)

    def join(self) -> None:
        """Undo ``partition``."""
        with self.changing:
            self._switch.part([])
            self._groups = ()


def _checked(links: Sequence[int]) -> tuple[int, ...]:
    wanted = tuple(sorted(set(links))) or LINKS
    if not set(wanted) <= set(LINKS):
        raise LabError(f"the lab has the links {' and '.join(map(str, LINKS))}, not {', '.join(map(str, wanted))}")
    return wanted
