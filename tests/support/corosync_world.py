"""A cluster model in which the local, the cluster-wide and the running corosync configuration can differ."""

from __future__ import annotations

import re

from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.corosync import SETTINGS
from pvefleet.facts.ha import HA
from tests.support.corosync_texts import cmap_text, conf_text, read_conf
from tests.support.in_memory.node import WorldNode
from tests.support.in_memory.world import World


class CorosyncWorld(World):
    """A cluster of *count* nodes, which initially all store and run *text*, by default :func:`conf_text`."""

    def __init__(self, count: int = 3, *, links: int = 2, text: str = "") -> None:
        super().__init__(count, links=links)
        text = text or conf_text(count, links=links)
        version = read_conf(text).config_version
        self.record = dict.fromkeys(self.nodes, text)
        self.local = dict.fromkeys(self.nodes, text)
        self.running = dict.fromkeys(self.nodes, cmap_text(text))
        self.flags = ""
        for node in self.nodes.values():
            node.config_version = node.file_version = node.record_version = version

    def load(self, text: str, *names: str, lag: str | None = None) -> None:
        """Make the nodes *names*, by default all nodes, run *text*, as after a reload."""
        for name in names or tuple(self.nodes):
            self.running[name] = cmap_text(text, lag=lag)

    def write(self, text: str, *names: str) -> None:
        """Write *text* to both files of the nodes *names*, by default all nodes, without a reload."""
        for name in names or tuple(self.nodes):
            self.record[name] = self.local[name] = text

    def corosync_facts(self) -> ClusterFacts:
        """Collect the facts that ``cluster.corosync`` reads."""
        return self.facts(HA, SETTINGS)

    def _quorum(self, node: WorldNode) -> tuple[int, str, str]:
        code, text, err = super()._quorum(node)
        return code, re.sub(r"^(Flags: .*)$", rf"\g<1>{self.flags}", text, flags=re.M), err

    def _cmap(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, self.running[node.name], ""

    def _conf_local(self, node: WorldNode) -> tuple[int, str, str]:
        return (0, self.local[node.name], "") if node.corosync != "absent" else super()._conf_local(node)

    def _conf_cluster(self, node: WorldNode) -> tuple[int, str, str]:
        return (0, self.record[node.name], "") if node.corosync != "absent" else super()._conf_cluster(node)
