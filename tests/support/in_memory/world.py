"""The state of the in-memory cluster, which answers the facts script as real nodes do.

Each module in ``state`` holds one subject: its fields, the methods with which a test configures it, and a method for
each of its fact sources, which is named after the source. :mod:`tests.support.in_memory.stage` runs commands on it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

import fabfile  # noqa: F401 - reports and plans look up the traits of tasks, also outside pytest
from pvefleet.core.errors import NodeError, Unreachable, UnreachableReason
from pvefleet.core.node import CommandResult, Outcome
from pvefleet.facts import cluster as cluster_facts
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.quorum.corosync import REACH
from pvefleet.facts.section import OtherCluster, Reads, Section, all_sections
from pvefleet.model.cluster import Cluster, reconcile
from tests.support.corosync_texts import conf_text
from tests.support.in_memory.node import NOW, Answer, WorldNode
from tests.support.in_memory.node_filters import as_sent
from tests.support.in_memory.state.backups import Backups
from tests.support.in_memory.state.ceph import CephDaemons
from tests.support.in_memory.state.certificates import Certificates
from tests.support.in_memory.state.default_answers import DefaultAnswers
from tests.support.in_memory.state.default_usage import DefaultUsage
from tests.support.in_memory.state.guest_statistics import GuestStatistics
from tests.support.in_memory.state.guests import Copy, Guests
from tests.support.in_memory.state.ha import Ha
from tests.support.in_memory.state.membership import Membership
from tests.support.in_memory.state.network import Network
from tests.support.in_memory.state.replication import Replication
from tests.support.in_memory.state.services import Services
from tests.support.in_memory.state.storages import ALL_STORAGES, LOCAL_STORAGES, Storages

T = TypeVar("T")


class World(
    Membership,
    Network,
    Services,
    Guests,
    Storages,
    Replication,
    Ha,
    Backups,
    CephDaemons,
    Certificates,
    DefaultAnswers,
    DefaultUsage,
    GuestStatistics,
):
    """A healthy cluster of the nodes *names*, or of *count* nodes from pve01 upwards. *storages* is storage.cfg."""

    def __init__(
        self,
        count: int = 3,
        *,
        links: int = 2,
        name: str = "lab",
        storages: str = LOCAL_STORAGES,
        names: Sequence[str] = (),
    ) -> None:
        self.name, self.links, self.storage_cfg = name, links, storages
        names = names or [f"pve{nodeid:02d}" for nodeid in range(1, count + 1)]
        self.nodes = {node: WorldNode(node, nodeid) for nodeid, node in enumerate(names, 1)}
        self.listed = list(self.nodes)
        """The nodes in hosts.toml."""
        self.read_other_clusters: Callable[[Any, Cluster, Reads], Cluster] | None = None
        super().__init__()

    def __getitem__(self, name: str) -> WorldNode:
        return self.nodes[name]

    @property
    def fingerprint(self) -> str:
        """A cache key that changes with the state. All fields have a ``repr`` that shows their content."""
        return f"{type(self).__qualname__} {vars(self)}"

    def add_standalone_node(self, name: str) -> WorldNode:
        """Add a node that belongs to no cluster yet."""
        number = len(self.nodes) + 1
        self.nodes[name] = WorldNode(name, number, corosync="absent", authority=f"{number:064x}")
        self.listed.append(name)
        self.standalone_nodes.add(name)
        self.own[name] = Copy()
        return self.nodes[name]

    def kill(self, name: str) -> None:
        """Make a node unreachable, and remove it from the corosync membership."""
        self.nodes[name].unreachable = UnreachableReason.TIMEOUT
        self.nodes[name].corosync = "stopped"

    def override(self, source: str, answer: Answer) -> None:
        """Set the answer of a source on every node."""
        for node in self.nodes.values():
            node.overrides[source] = answer

    def facts(self, *sections: Section | OtherCluster, here: str = "") -> Cluster:
        """Return the cluster's facts, collected by the product's code. The default sections are REACH and GUESTS."""
        own = (section for section in sections if not isinstance(section, OtherCluster))
        return reconcile(self.poll(*own, here=here))

    def with_other_clusters(self, facts: Cluster, reads: Reads) -> Cluster:
        """Return *facts* with the other clusters that *reads* requests."""
        return self.read_other_clusters(self, facts, reads) if self.read_other_clusters else facts

    def poll(self, *sections: Section, here: str = "") -> cluster_facts.RawFacts:
        """Poll the nodes as pvefleet does, and return their raw answers."""
        names = [here] if here else self.listed
        script = cluster_facts.script_for_sections(*(sections or (REACH, GUESTS)))

        def read(node: WorldConnection) -> cluster_facts.NodeReading:
            return cluster_facts.read_node(node, script, nonce="feedface", clock=lambda: NOW)

        return cluster_facts.RawFacts(
            cluster="" if here else self.name,
            taken_at="2026-11-21T03:21:04Z",
            clock_limit=1.0,
            here=here,
            sections=script.sections,
            nodes=tuple((name, name) for name in names),
            outcomes=tuple(self._outcome(name, read) for name in names),
        )

    def _outcome(self, name: str, work: Callable[[WorldConnection], T]) -> Outcome[T]:
        try:
            return Outcome(name, work(WorldConnection(self, name)), None, 0.1, "192.0.2.1:22")
        except NodeError as error:
            return Outcome(name, None, error, 0.1)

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
        if source in node.outputs:
            return node.outputs[source]
        return getattr(self, "_" + source.replace("-", "_"))(node)

    def _machine(self, node: WorldNode) -> Answer:
        boot_id = f"{node.boot_number:08d}-2222-3333-4444-555555555555"
        return 0, f"{node.hostname or node.name}\n{boot_id}\n{node.uptime:.2f} 1000.00\n", ""

    def _pveversion(self, node: WorldNode) -> Answer:
        return 0, f"pve-manager/{node.version}/14a22df35955d97d (running kernel: 6.14.8-2-pve)\n", ""


def make_storage_world(count: int = 3, **options: Any) -> World:
    """Return a healthy cluster that has a storage of every type."""
    return World(count, storages=ALL_STORAGES, **options)


def make_corosync_world(count: int = 3, *, links: int = 2, text: str = "") -> World:
    """Return a healthy cluster whose nodes store and run the corosync.conf *text*, by default :func:`conf_text`."""
    world = World(count, links=links)
    world.use_conf(text or conf_text(count, links=links))
    return world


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
            body = as_sent(source, text if isinstance(text, bytes) else text.encode(), stdin)
            out += f"\n@{nonce} {source} {status}\n".encode() + body + f"\n@{nonce} stderr\n{stderr}".encode()
        clock = NOW + node.clock
        return CommandResult(0, out + f"\n@{nonce} end {clock:.3f} {clock:.3f}\n".encode(), b"")

    def close(self) -> None:
        """Do nothing, because no connection is open."""
