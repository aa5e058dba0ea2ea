"""A model of a small cluster that answers the facts script as real nodes do. It is the test double for ``Node``."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

from pvefleet.core.errors import NodeError, Unreachable, UnreachableReason
from pvefleet.core.inventory import Endpoint, NodeEntry
from pvefleet.core.node import CommandResult, Outcome
from pvefleet.facts import cluster as cluster_facts
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.corosync import REACH
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.section import Reads, Section, all_sections
from tests.support.default_answers import DefaultAnswers
from tests.support.default_usage import DefaultUsage
from tests.support.qdevice_model import QDeviceModel

T = TypeVar("T")

NOW = 1_795_000_000.0


@dataclass
class WorldNode:
    """The state of one node, including its faults."""

    name: str
    nodeid: int
    unreachable: UnreachableReason | None = None
    uid: int = 0
    """The user ID of the SSH login."""
    address: str = "192.0.2.1:22"
    """The address at which the SSH login is attempted."""
    corosync: str = "running"
    """``running``, ``stopped``, ``frozen``, or ``absent`` for a node without a corosync configuration."""
    pmxcfs: str = "running"
    """``running``, ``stopped``, ``hung`` or ``read-only``."""
    partition: int = 0
    uptime: float = 86400.52
    started: int = 1000
    """The start time of the corosync process, in kernel ticks."""
    config_version: int = 3
    file_version: int = 3
    record_version: int = 3
    clock: float = 0.0
    version: str = "9.2.11"
    authority: str = "c" * 64
    """The digest of the node's /etc/pve/pve-root-ca.pem."""
    memory: int = 48 * 2**30
    """The bytes of memory that are available for guests."""
    hostname: str = ""
    vms: dict[int, str] = field(default_factory=dict)
    containers: dict[int, str] = field(default_factory=dict)
    unconfigured_vms: set[int] = field(default_factory=set)
    """The VMs that run on this node without a configuration file."""
    processes: dict[int, tuple[int, str]] = field(default_factory=dict)
    """The parent PID and the command line of each pvesm and zfs process, by PID."""
    database_entries: list[tuple[str, int, int]] = field(default_factory=list)
    """The files in the node's pmxcfs database: path, version and modification time in seconds since the epoch."""
    truncates_output: bool = False
    """Whether the node accepts the connection but returns truncated output."""
    overrides: dict[str, tuple[int, str, str]] = field(default_factory=dict)
    """The exit code, stdout and stderr that replace the default answer, by source name."""
    load: str = ""
    """The load sample: CPUs, load average, runnable tasks, CPU pressure, memory pressure. Empty reports no sample."""
    delays: dict[str, float] = field(default_factory=dict)
    """The seconds that a source needs, by source name. The source times out if the script allows less."""


class World(DefaultAnswers, DefaultUsage):
    """A cluster of *count* nodes named pve01, pve02 and so on. By default, it is healthy and has two corosync links."""

    def __init__(self, count: int = 3, *, links: int = 2, name: str = "lab") -> None:
        self.name = name
        self.key = "a" * 64
        """The digest of the cluster's authkey."""
        self.links = links
        self.link_addresses: dict[int, dict[str, str]] | None = None
        """The addresses that corosync is using, by link and node. None means *links* links with the default addresses.
        """
        self.nodes = {self.node_name(n): WorldNode(self.node_name(n), n) for n in range(1, count + 1)}
        self.cut: set[tuple[str, int]] = set()
        self.listed = list(self.nodes)
        self.expected: int | None = None
        self.ring = 13
        self.changed_at = int(NOW) - 600
        """The time of the last membership change."""
        self.device: QDeviceModel | None = None
        self.pmxcfs_disconnected: set[str] = set()
        """The nodes whose pmxcfs is not connected to that of the other nodes."""
        self.standalone_nodes: set[str] = set()
        """The nodes that are listed in hosts.toml but belong to no cluster."""
        self.removed_nodes: list[str] = []
        """The removed nodes whose directories remain in /etc/pve."""
        self.node_mentions: list[tuple[str, str, str]] = []
        """The file, section and line of each setting that mentions a node."""
        self.finished_tasks: dict[str, list[str]] = {}
        """The lines of each node's /var/log/pve/tasks/index."""

    def finished_task(self, node: str, kind: str, vmid: int, *, at: float, status: str = "OK") -> None:
        """Add a task such as ``qmstart`` to a node's history. *at* is its time in seconds since the epoch."""
        tasks = self.finished_tasks.setdefault(node, [])
        tasks.append(
            f"UPID:{node}:{len(tasks) + 1:08X}:00001234:{int(at):08X}:{kind}:{vmid}:root@pam: {int(at):08X} {status}"
        )

    def _task_history(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "".join(f"{line}\n" for line in ("complete", *self.finished_tasks.get(node.name, ()))), ""

    def node_name(self, nodeid: int) -> str:
        """Return the Proxmox VE name of the node with this ID."""
        return f"pve{nodeid:02d}"

    def __getitem__(self, name: str) -> WorldNode:
        return self.nodes[name]

    @property
    def fingerprint(self) -> str:
        """A cache key that changes with the model's state. A subclass must add state that ``repr`` omits."""
        return f"{type(self).__qualname__} {sorted(vars(self).items())}"

    def add_standalone_node(self, name: str) -> WorldNode:
        """Add a node that belongs to no cluster yet."""
        number = len(self.nodes) + 1
        self.nodes[name] = WorldNode(name, number, corosync="absent", authority=f"{number:064x}")
        self.listed.append(name)
        self.standalone_nodes.add(name)
        return self.nodes[name]

    @property
    def nodelist(self) -> list[WorldNode]:
        """The nodes in the corosync nodelist."""
        return [node for node in self.nodes.values() if node.name not in self.standalone_nodes]

    def kill(self, name: str) -> None:
        """Make a node unreachable, and remove it from the corosync membership."""
        self.nodes[name].unreachable = UnreachableReason.TIMEOUT
        self.nodes[name].corosync = "stopped"

    def facts(self, *sections: Section, here: str = "") -> ClusterFacts:
        """Return the cluster's facts, collected by the product's code. The default sections are REACH and GUESTS."""
        return cluster_facts.assemble(self.poll(*sections, here=here))

    def with_other_clusters(self, facts: ClusterFacts, reads: Reads) -> ClusterFacts:
        """Return *facts* with the other clusters that *reads* requests. This model has no other clusters."""
        return facts

    def poll(self, *sections: Section, here: str = "") -> cluster_facts.RawFacts:
        """Poll the nodes as pvefleet does, and return their raw answers."""
        names = [here] if here else self.listed
        entries = [
            NodeEntry(n, n, "" if here else self.name, Endpoint(f"192.0.2.{i}", 22)) for i, n in enumerate(names, 1)
        ]

        def fan_out(work: Callable[[WorldConnection], T]) -> Sequence[Outcome[T]]:
            return [self._outcome(name, work) for name in names]

        return cluster_facts.poll_nodes(
            entries,
            cluster_facts.script_for_sections(*(sections or (REACH, GUESTS))),
            fan_out,  # type: ignore[arg-type]
            cluster="" if here else self.name,
            taken_at="2026-11-21T03:21:04Z",
            nonce="feedface",
            clock=lambda: NOW,
            clock_limit=1.0,
            here=here,
        )

    def _outcome(self, name: str, work: Callable[[WorldConnection], T]) -> Outcome[T]:
        try:
            return Outcome(name, work(WorldConnection(self, name)), None, 0.1, "192.0.2.1:22")
        except NodeError as error:
            return Outcome(name, None, error, 0.1)

    def members(self, name: str) -> list[WorldNode]:
        """Return the nodes in the corosync membership of node *name*."""
        viewer = self.nodes[name]
        return [n for n in self.nodes.values() if n.partition == viewer.partition and n.corosync == "running"]

    def answer(self, name: str, source: str) -> tuple[int, str | bytes, str]:
        """Return the exit code, stdout and stderr of *source* on node *name*."""
        node = self.nodes[name]
        if source in node.overrides:
            return node.overrides[source]
        kind = {"quorum": "corosync", "links": "corosync", "reach": "corosync", "cmap": "corosync"}.get(source)
        if kind and node.corosync in ("stopped", "absent"):
            return 1, "", "Cannot initialize CMAP service"
        if kind and node.corosync == "frozen":
            return 124, "", ""
        return getattr(self, "_" + source.replace("-", "_"))(node)

    def _machine(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, f"{node.hostname or node.name}\n11111111-2222-3333-4444-555555555555\n{node.uptime} 1000.00\n", ""

    def _pveversion(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, f"pve-manager/{node.version}/14a22df35955d97d (running kernel: 6.14.8-2-pve)\n", ""

    def _quorum(self, node: WorldNode) -> tuple[int, str, str]:
        members = self.members(node.name)
        device = self.device
        expected = self.expected or len(self.nodelist) + (device.votes if device else 0)
        needed = expected // 2 + 1
        cast = device.votes if device and device.votes_for(node.name) else 0
        total = len(members) + cast
        quorate = total >= needed
        blocked = "" if quorate else "Activity blocked"
        rows = "".join(
            f"{m.nodeid:10d}          1 {self._flags(m):>10} {m.name}{' (local)' if m is node else ''}\n"
            for m in members
        )
        if device:
            rows += f"         0 {cast:10d}            Qdevice{'' if cast else f' (votes {device.votes})'}\n"
        text = (
            "Quorum information\n------------------\nDate:             Sat Nov 21 03:21:04 2026\n"
            f"Quorum provider:  corosync_votequorum\nNodes:            {len(members)}\n"
            f"Node ID:          {node.nodeid}\n"
            f"Ring ID:          {members[0].nodeid}.{self.ring:x}\nQuorate:          {'Yes' if quorate else 'No'}\n\n"
            f"Votequorum information\n----------------------\n"
            f"Expected votes:   {expected}\nHighest expected: {expected}\n"
            f"Total votes:      {total}\nQuorum:           {needed} {blocked}\n"
            f"Flags:            {'Quorate ' if quorate else ''}{'Qdevice ' if device else ''}\n\n"
            "Membership information\n----------------------\n    Nodeid      Votes    Qdevice Name\n" + rows
        )
        return (0 if quorate else 2), text, ""

    def _flags(self, node: WorldNode) -> str:
        if self.device is None or self.device.states.get(node.name) == "stopped":
            return "NR"
        return f"A,{'V' if self.device.votes_for(node.name) else 'NV'},NMW"

    def _qdevice(self, node: WorldNode) -> tuple[int, str, str]:
        if self.device is None:
            return 97, "", ""
        ids = [n.nodeid for n in self.nodelist]
        return self.device.answer(self.name, node.name, node.nodeid, ids, [m.nodeid for m in self.members(node.name)])

    def _is_link_connected(self, node: WorldNode, other: WorldNode, link: int) -> bool:
        cut = (node.name, link) in self.cut or (other.name, link) in self.cut
        return not cut and other in self.members(node.name)

    def running_links(self) -> dict[int, dict[str, str]]:
        """Return the addresses that corosync is using, by link and node."""
        if self.link_addresses is not None:
            return self.link_addresses
        return {link: {n.name: f"10.{77 + link}.0.{n.nodeid}" for n in self.nodelist} for link in range(self.links)}

    def _links(self, node: WorldNode) -> tuple[int, str, str]:
        text = f"Local node ID {node.nodeid}, transport knet\n"
        for link, addresses in sorted(self.running_links().items()):
            text += f"LINK ID {link} udp\n\taddr\t= {addresses[node.name]}\n\tstatus:\n"
            for other in self.nodelist:
                up = "connected" if self._is_link_connected(node, other, link) else "disconnected"
                text += f"\t\tnodeid:{other.nodeid:11d}:\t{'localhost' if other is node else up}\n"
        return 0, text, ""

    def _reach(self, node: WorldNode) -> tuple[int, str, str]:
        text = f"Local node ID {node.nodeid}, transport knet\n"
        for other in self.members(node.name):
            if other is node:
                continue
            text += f"nodeid: {other.nodeid} reachable\n"
            for link, addresses in sorted(self.running_links().items()):
                up = "enabled connected" if self._is_link_connected(node, other, link) else "enabled"
                route = f"{addresses[node.name]}->{addresses[other.name]}"
                text += f"   LINK: {link} udp ({route}) {up} mtu: 1397\n"
            text += "\n"
        return 0, text, ""

    def _cmap(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, f"totem.config_version (u64) = {node.config_version}\ntotem.cluster_name (str) = {self.name}\n", ""

    def _conf(self, version: int) -> str:
        nodes = "".join(
            f"  node {{\n    name: {n.name}\n    nodeid: {n.nodeid}\n    quorum_votes: 1\n"
            + "".join(f"    ring{k}_addr: 10.{77 + k}.0.{n.nodeid}\n" for k in range(self.links))
            + "  }\n"
            for n in self.nodelist
        )
        device = ""
        if self.device:
            votes = "" if self.device.algorithm == "lms" else f"    votes: {self.device.votes}\n"
            device = (
                f"  device {{\n    model: net\n    net {{\n      algorithm: {self.device.algorithm}\n"
                f"      host: 192.0.2.100\n      tls: on\n    }}\n{votes}  }}\n"
            )
        interfaces = "".join(f"  interface {{\n    linknumber: {k}\n  }}\n" for k in range(self.links))
        return (
            f"nodelist {{\n{nodes}}}\n\nquorum {{\n{device}  provider: corosync_votequorum\n}}\n\n"
            f"totem {{\n  cluster_name: {self.name}\n  config_version: {version}\n{interfaces}  ip_version: ipv4-6\n"
            "  link_mode: passive\n  secauth: on\n  version: 2\n}\n\n"
        )

    def _conf_local(self, node: WorldNode) -> tuple[int, str, str]:
        if node.corosync == "absent":
            return 1, "", "cat: /etc/corosync/corosync.conf: No such file or directory"
        return 0, self._conf(node.file_version), ""

    def _conf_cluster(self, node: WorldNode) -> tuple[int, str, str]:
        if node.corosync == "absent":
            return 1, "", "cat: /etc/pve/corosync.conf: No such file or directory"
        return 0, self._conf(node.record_version), ""

    def _pmxcfs(self, node: WorldNode) -> tuple[int, str, str]:
        if node.pmxcfs == "hung":
            return 124, "", ""
        if node.pmxcfs == "stopped":
            return 3, "", ""
        quorate = node.corosync == "running" and self._quorum(node)[0] == 0
        writable = node.corosync == "absent" or (quorate and node.pmxcfs == "running")
        return 0, ("lrwxr-xr-x\n" if writable else "lr-xr-xr-x\n"), ""

    def _members(self, node: WorldNode) -> tuple[int, str, str]:
        if node.corosync != "running":
            return 0, f'{{\n"nodename": "{node.name}",\n"version": 3\n}}\n', ""
        members = self.members(node.name)
        online = [
            n
            for n in members
            if n.pmxcfs != "stopped" and (n is node or not {n.name, node.name} & self.pmxcfs_disconnected)
        ]
        rows = ",\n".join(
            f'  "{n.name}": {{ "id": {n.nodeid}, "online": {int(n in online)}, "ip": "10.77.0.{n.nodeid}"}}'
            for n in self.nodelist
        )
        quorate = int(self._quorum(node)[0] == 0)
        head = f'"name": "{self.name}", "version": {node.record_version}, "nodes": {len(self.nodelist)}'
        cluster = f'"cluster": {{ {head}, "quorate": {quorate} }},\n"nodelist": {{\n{rows}\n  }}'
        return 0, f'{{\n"nodename": "{node.name}",\n"version": 3,\n{cluster}\n}}\n', ""

    def _vmlist(self, node: WorldNode) -> tuple[int, str, str]:
        rows = [
            f'"{vmid}": {{ "node": "{n.name}", "type": "{kind}", "version": 5 }}'
            for n in ([node] if node.name in self.standalone_nodes else self.nodelist)
            for kind, guests in (("qemu", n.vms), ("lxc", n.containers))
            for vmid in guests
        ]
        return 0, '{\n"version": 24,\n"ids": {\n' + ",\n".join(rows) + "}\n\n}\n", ""

    def _node_folders(self, node: WorldNode) -> tuple[int, str, str]:
        names = [member.name for member in ([node] if node.name in self.standalone_nodes else self.nodelist)]
        return 0, " ".join(sorted((*names, *self.removed_nodes))) + "\n", ""

    def _guest_processes(self, node: WorldNode) -> tuple[int, str, str]:
        lines = []
        for vmid in sorted(node.unconfigured_vms | {vmid for vmid, status in node.vms.items() if status == "running"}):
            pid = 4000 + vmid
            lines += [f"/run/qemu-server/{vmid}.pid:{pid}", f"/proc/{pid}/cmdline:-id", f"/proc/{pid}/cmdline-{vmid}"]
        lines += [f"@/var/lib/lxc/{vmid}/command" for vmid, status in node.containers.items() if status == "running"]
        return 0, "".join(f"{line}\n" for line in lines), ""

    def _guest_names(self, node: WorldNode) -> tuple[int, str, str]:
        paths = {f"./qemu-server/{vmid}.conf": f"name: vm{vmid}" for vmid in node.vms}
        paths |= {f"./lxc/{vmid}.conf": f"hostname: ct{vmid}" for vmid in node.containers}
        return (
            0,
            "".join(f"{path}\n" for path in paths) + "".join(f"{p}:{name_line}\n" for p, name_line in paths.items()),
            "",
        )

    def _guest_task_logs(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _ha_files(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, f"clock {NOW + node.clock:.9f}\n\n", ""

    def _mentions(self, node: WorldNode) -> tuple[int, str, str]:
        names = [member.name for member in self.nodelist]
        keys = [("priv/authorized_keys", "", f"root@{name}") for name in names]
        directories = "".join(f"folder {name}\n" for name in (*names, *self.removed_nodes))
        return 0, directories + "".join("line " + "\t".join(line) + "\n" for line in (*self.node_mentions, *keys)), ""

    def _authkey(self, node: WorldNode) -> tuple[int, str, str]:
        if node.name in self.standalone_nodes:
            return 1, "", "sha256sum: /etc/corosync/authkey: No such file or directory"
        return 0, f"{self.key}  /etc/corosync/authkey\n", ""

    def _authority(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, f"{node.authority}  /etc/pve/pve-root-ca.pem\n", ""

    def _names(self, node: WorldNode) -> tuple[int, str, str]:
        names = [node.name, *(member.name for member in self.nodelist if node.name not in self.standalone_nodes)]
        return 0, "".join(f"{name} 10.77.0.{self.nodes[name].nodeid}\n" for name in names), ""

    def _knet(self, node: WorldNode) -> tuple[int, str, str]:
        text = ""
        for other in self.members(node.name):
            for link in self.running_links():
                key = f"stats.knet.node{other.nodeid}.link{link}"
                text += f"{key}.connected (u8) = 1\n{key}.down_count (u32) = 1\n{key}.enabled (u8) = 1\n"
                text += f"{key}.latency_ave (u32) = 310\n{key}.latency_max (u32) = 920\n{key}.mtu (u32) = 1397\n"
        return (0, text, "") if node.corosync == "running" else (1, "", "Failed to initialize the cmap API.")

    def _database(self, node: WorldNode) -> tuple[int, str, str]:
        rows = [
            f"{number} 0 {version} {mtime} 8 {path}"
            for number, (path, version, mtime) in enumerate(node.database_entries, 1)
        ]
        last = max(((version, mtime) for _, version, mtime in node.database_entries), default=(1, int(NOW) - 1000))
        return 0, "".join(f"{row}\n" for row in [f"0 0 {last[0]} {last[1]} 8 __version__", *rows]), ""

    def _interfaces(self, node: WorldNode) -> tuple[int, str, str]:
        def interface(name: str, address: str, kind: str = "") -> dict[str, object]:
            attributes = {"ifname": name, "mtu": 1500, "operstate": "UP"}
            local = {"family": "inet", "local": address, "prefixlen": 24, "scope": "global"}
            return attributes | ({"linkinfo": {"info_kind": kind}} if kind else {}) | {"addr_info": [local]}

        nics = [interface(f"eth{link}", f"10.{77 + link}.0.{node.nodeid}") for link in range(self.links)]
        return 0, json.dumps([interface("lo", "127.0.0.1"), *nics, interface("vmbr0", "192.0.2.1", "bridge")]), ""

    def _cluster_files(self, node: WorldNode) -> tuple[int, str, str]:
        return (
            0,
            "".join(
                f"node {member.name}\n" for member in ([node] if node.name in self.standalone_nodes else self.nodelist)
            ),
            "",
        )

    def _memberships(self, node: WorldNode) -> tuple[int, str, str]:
        ids = [member.nodeid for member in self.members(node.name)]
        message = f"[QUORUM] Members[{len(ids)}]: {' '.join(map(str, ids))}"
        return 0, f"{self.changed_at}.250000 {node.name} corosync[900]:   {message}\n", ""


def _timeout_of(source: str, script: bytes) -> float:
    """Return the timeout that *script* gives a source that runs as a job of its own; 0 for any other source."""
    before, job, _ = script.partition(f'_jobs="$_jobs {source}:'.encode())
    return float(re.findall(rb"timeout -s URG -k 1 ([\d.]+) ", before)[-1]) if job else 0.0


@dataclass
class WorldConnection:
    world: World
    name: str
    via: str = ""

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        node = self.world[self.name]
        if node.unreachable is not None:
            raise Unreachable(self.name, f"{self.name}: no answer", reason=node.unreachable, tried=(node.address,))
        if node.truncates_output:
            return CommandResult(0, b"", b"")
        nonce = argv[-1]
        names = re.search(rb"^names='([^']*)'", stdin, re.M)
        if not names:
            # In a fan-out, this counts as no answer from this node.
            raise ValueError("not the facts script")
        out = f"\n@{nonce} load 0\n{node.load}\n\n@{nonce} stderr\n".encode() if node.load else b""
        if node.load and b'[ -n "$busy" ]' in stdin and int(node.load.split()[2]) >= 2 * int(node.load.split()[0]):
            return CommandResult(0, out + f"\n@{nonce} end 0 0\n".encode(), b"")
        timed_out = {source for source, seconds in node.delays.items() if seconds > _timeout_of(source, stdin)}
        # The facts script skips the sources that need pmxcfs if its pmxcfs probe fails.
        all_sources = [source for section in all_sections().values() for source in section.sources]
        needing_pmxcfs = {source.name for source in all_sources if source.needs_pmxcfs}
        probe_fails = "pmxcfs" in timed_out or node.overrides.get("pmxcfs", (0,))[0] != 0
        for source in names.group(1).decode().split():
            if source in needing_pmxcfs and (node.pmxcfs in ("hung", "stopped") or probe_fails):
                status, text, stderr = "skipped", "", ""
            elif source in timed_out:
                status, text, stderr = "124", "", ""
            else:
                code, text, stderr = self.world.answer(self.name, source)
                status = str(code)
            body = text if isinstance(text, bytes) else text.encode()
            out += f"\n@{nonce} {source} {status}\n".encode() + body + f"\n@{nonce} stderr\n{stderr}".encode()
        clock = NOW + node.clock
        return CommandResult(0, out + f"\n@{nonce} end {clock:.3f} {clock:.3f}\n".encode(), b"")

    def close(self) -> None:
        """Do nothing, because no connection is open."""
