"""The Ceph daemons of the in-memory cluster."""

from __future__ import annotations

import json

from tests.support.ceph_model import Ceph
from tests.support.in_memory.node import Answer, WorldNode


class CephDaemons:
    """The part of :class:`World` that answers for Ceph, if ``ceph`` is set."""

    nodes: dict[str, WorldNode]

    def __init__(self) -> None:
        super().__init__()
        self.ceph: Ceph | None = None

    def run_ceph(self, node: str, argv: list[str]) -> Answer:
        """Run ``ceph`` on a node that has Ceph daemons. The command times out if the monitors have no quorum."""
        alive = {member.name for member in self.nodes.values() if member.unreachable is None}
        answer = self.ceph.run(argv, alive) if self.ceph else None
        return (answer.code, answer.out, answer.err) if answer else (124, "", "")

    def _osds(self, node: WorldNode) -> list[str]:
        return sorted(number for number, host in self.ceph.osds.items() if host == node.name) if self.ceph else []

    def _monitor(self, node: WorldNode, *argv: str) -> Answer:
        has_monitor = self.ceph is not None and node.name in self.ceph.mons
        return self.run_ceph(node.name, list(argv)) if has_monitor else (0, "", "")

    def _ceph_daemons(self, node: WorldNode) -> Answer:
        monitor = f"mon {node.name}\n" if self.ceph and node.name in self.ceph.mons else ""
        return 0, "".join(f"osd {number}\n" for number in self._osds(node)) + monitor, ""

    def _ceph_status(self, node: WorldNode) -> Answer:
        return self._monitor(node, "status", "--format", "json")

    def _ceph_osds(self, node: WorldNode) -> Answer:
        return self._monitor(node, "osd", "dump", "--format", "json")

    def _ceph_tree(self, node: WorldNode) -> Answer:
        code, out, err = self._ceph_status(node)
        if code or not out:
            return code, out, err
        hosts = (
            {"name": host.name, "type": "host", "children": list(map(int, self._osds(host)))}
            for host in self.nodes.values()
        )
        return 0, json.dumps({"nodes": [host for host in hosts if host["children"]], "stray": []}), ""

    def _ceph_noout(self, node: WorldNode) -> Answer:
        return self._monitor(node, "config-key", "get", "pvefleet/noout")

    def _ceph_stop_osds(self, node: WorldNode) -> Answer:
        osds = self._osds(node)
        return self.run_ceph(node.name, ["osd", "ok-to-stop", *osds]) if osds else (0, "", "")

    def _ceph_stop_monitors(self, node: WorldNode) -> Answer:
        code, out, err = self._monitor(node, "mon", "ok-to-stop", node.name)
        return code, out + err, ""
