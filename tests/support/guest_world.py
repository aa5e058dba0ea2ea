"""A cluster model whose nodes have guests with configuration files, pools, HA resources and tasks."""

from __future__ import annotations

import io
import json
import re
import tarfile
import zlib
from collections.abc import Iterable
from dataclasses import dataclass, field

from pvefleet.core.node import Outcome
from pvefleet.facts import cluster as cluster_facts
from pvefleet.facts import follow_up_poll, guest_marks
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guest_configs import ALL_NODES_SOURCE, GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.section import Section
from tests.support.machine_states import machine_states_answer
from tests.support.pools import Pools
from tests.support.world import World, WorldConnection, WorldNode

Place = tuple[str, str, int]
"""The location of a guest configuration: the node, ``qemu`` or ``lxc``, and the VMID."""

_CONFIG_DIRECTORIES = {"qemu": "qemu-server", "lxc": "lxc"}


def archive(files: Iterable[tuple[Place, str]]) -> bytes:
    """Return the compressed tar archive of these guest configuration files, as a node sends it."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for (node, kind, vmid), text in files:
            content = text.encode()
            member = tarfile.TarInfo(f"nodes/{node}/{_CONFIG_DIRECTORIES[kind]}/{vmid}.conf")
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    compressor = zlib.compressobj(1, wbits=31)
    return compressor.compress(packed.getvalue()) + compressor.flush()


@dataclass
class Copy:
    """The guest configurations in one partition's copy of /etc/pve."""

    confs: dict[Place, str] = field(default_factory=dict)


class GuestWorld(World):
    """A :class:`World` with guests. All nodes share one copy of /etc/pve until a node is given its own."""

    def __init__(self, count: int = 3, *, links: int = 2, name: str = "lab") -> None:
        super().__init__(count, links=links, name=name)
        self.shared = Copy()
        self.own: dict[str, Copy] = {}
        self.user_cfg = ""
        self.ha_cfg = ""
        self.tasks: dict[str, list[str]] = {}
        self.syncing: dict[str, set[int]] = {}
        """The VMIDs that are being replicated, by node."""
        self.polled_again: list[str] = []
        self.pools = Pools()
        self.storage_contents: dict[str, dict[tuple[str, str], tuple[str, ...] | None]] = {}
        """The volumes on each node's non-ZFS storages, by storage name and type.

        An entry is ``NAME``, or ``FILE:SNAPSHOT`` for a snapshot inside a file. None means that the storage does not
        respond.
        """

    @property
    def fingerprint(self) -> str:
        """The fingerprint of the base class, and the guests' configurations and volumes."""
        return f"{super().fingerprint} {self.shared} {self.own} {self.pools.fingerprint} {self.storage_contents}"

    def vm(self, vmid: int, node: str, text: str = "", *, status: str = "stopped", name: str | None = None) -> None:
        """Add a VM. An empty *name* omits the name from its configuration."""
        name = f"vm{vmid}" if name is None else name
        self.shared.confs[(node, "qemu", vmid)] = (f"name: {name}\n" if name else "") + text
        self.nodes[node].vms[vmid] = status

    def ct(self, vmid: int, node: str, text: str = "", *, status: str = "stopped", name: str | None = None) -> None:
        """Add a container."""
        name = f"ct{vmid}" if name is None else name
        self.shared.confs[(node, "lxc", vmid)] = (f"hostname: {name}\n" if name else "") + text
        self.nodes[node].containers[vmid] = status

    def task(self, node: str, kind: str, vmid: int | str) -> None:
        """Add a running task."""
        self.tasks.setdefault(node, []).append(f"UPID:{node}:00000BAD:00001234:6B000000:{kind}:{vmid}:root@pam:")

    def copy_of(self, name: str) -> Copy:
        """Return the copy of /etc/pve that a node sees."""
        return self.own.get(name, self.shared)

    def guest_facts(self, *sections: Section, here: str = "", states: bool = True, second: bool = True) -> ClusterFacts:
        """Collect the guest facts as pvefleet does. With *second*, a follow-up poll reads missing configurations."""
        wanted = [GUEST_CONFIGS, *([GUESTS] if states else []), *sections]
        poll = self.poll(*wanted, here=here)
        facts = cluster_facts.assemble(poll)

        def ask(name: str, question: cluster_facts.FactsScript) -> Outcome[cluster_facts.NodeReading]:
            self.polled_again.append(name)
            return self._outcome(
                name,
                lambda node: cluster_facts.read_node(node, question, nonce="feedface", clock=lambda: 0.0),  # type: ignore[arg-type]
            )

        complete = follow_up_poll.with_missing_configs(poll, facts, ask) if second else poll
        return cluster_facts.assemble(complete)

    def reads_all_configs(self, name: str) -> bool:
        """Check whether the node reads all configurations, as the two members with the lowest IDs in its view do."""
        return name in [node.name for node in sorted(self.members(name), key=lambda member: member.nodeid)[:2]]

    def answer(self, name: str, source: str) -> tuple[int, str | bytes, str]:
        if source == ALL_NODES_SOURCE.name and source not in self.nodes[name].overrides:
            return self._read(name, everything=True)
        return super().answer(name, source)

    def _read(self, name: str, *, everything: bool) -> tuple[int, str | bytes, str]:
        confs = self.copy_of(name).confs
        files = [(place, text) for place, text in sorted(confs.items()) if everything or place[0] == name]
        return 0, f"{'everything' if everything else 'own'} {name}\n".encode() + (archive(files) if files else b""), ""

    def _guest_configs(self, node: WorldNode) -> tuple[int, str | bytes, str]:
        return self._read(node.name, everything=self.reads_all_configs(node.name))

    def _guest_pools(self, _node: WorldNode) -> tuple[int, str, str]:
        return 0, self.user_cfg, ""

    def _snapshot_sizes(self, node: WorldNode) -> tuple[int, str, str]:
        return self.pools.sizes(node.name)

    def _volumes(self, node: WorldNode) -> tuple[int, str, str]:
        text = ""
        for (storage, kind), names in self.storage_contents.get(node.name, {}).items():
            text += f"storage\t{storage}\t{kind}\n"
            for name, _, tag in (entry.partition(":") for entry in names or ()):
                text += f"inside\t{name}\t{tag}\n" if tag else f"name\t{name}\n"
            text += "" if names is None else "whole\n"
        return 0, text, ""

    def _zfs_datasets(self, node: WorldNode) -> tuple[int, str, str]:
        return self.pools.datasets(node.name)

    def _zfs_snapshots(self, node: WorldNode) -> tuple[int, str, str]:
        return self.pools.snapshots(node.name)

    def _guest_ha(self, _node: WorldNode) -> tuple[int, str, str]:
        return 0, self.ha_cfg, ""

    def _guest_tasks(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "".join(f"{upid}\n" for upid in self.tasks.get(node.name, [])), ""

    def _machine_states(self, node: WorldNode) -> tuple[int, str, str]:
        states = {vmid: status for vmid, status in node.vms.items() if status != "stopped"}
        return machine_states_answer(states, upids=self._guest_tasks(node)[1].split())

    def _guest_names(self, node: WorldNode) -> tuple[int, str, str]:
        marks = [
            f"./{_CONFIG_DIRECTORIES[kind]}/{vmid}.conf:{line}\n"
            for (owner, kind, vmid), text in self.copy_of(node.name).confs.items()
            if owner == node.name
            for line in text.splitlines()
            if re.match(r"(lock|onboot|template|snapstate): |\[", line)
        ]
        return 0, super()._guest_names(node)[1] + "".join(marks), ""

    def _guest_marks(self, node: WorldNode) -> tuple[int, str, str]:
        own = {place: text for place, text in self.copy_of(node.name).confs.items() if place[0] == node.name}
        paths = {place: f"./{_CONFIG_DIRECTORIES[place[1]]}/{place[2]}.conf" for place in own}
        marks = [
            f"{paths[place]}:{line}\n"
            for place, text in own.items()
            for line in text.splitlines()
            if re.match(guest_marks.MARKED, line)
        ]
        return 0, "".join([*(f"{path}\n" for path in paths.values()), *marks]), ""

    def _guest_syncs(self, node: WorldNode) -> tuple[int, str, str]:
        syncing = self.syncing.get(node.name, set())
        if not syncing:
            return 0, "", ""
        job = {"last_sync": 0, "last_try": 0, "last_iteration": 0, "fail_count": 0, "pid": 77, "ptime": 1234}
        stat = " ".join(["77", "S", *["0"] * 18, "1234"])
        return 0, json.dumps({str(vmid): {"local/pve09": job} for vmid in syncing}) + f"\n{stat}\n", ""

    def _vmlist(self, node: WorldNode) -> tuple[int, str, str]:
        rows = [
            f'"{vmid}": {{ "node": "{owner}", "type": "{kind}", "version": 5 }}'
            for owner, kind, vmid in sorted(self.copy_of(node.name).confs, key=lambda place: place[2])
        ]
        return 0, '{\n"version": 24,\n"ids": {\n' + ",\n".join(rows) + "}\n\n}\n", ""


__all__ = ["Copy", "GuestWorld", "Place", "WorldConnection", "archive"]
