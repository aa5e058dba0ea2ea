"""The cluster's node list and the content of `.members`."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class ClusterNode:
    """A node in corosync's nodelist. `address` is the address of its first link."""

    name: str
    nodeid: int
    address: str | None = None


@dataclass(frozen=True, slots=True)
class ClusterInfo:
    """The cluster name, configuration version and nodes of the running corosync."""

    name: str
    version: int
    nodes: tuple[ClusterNode, ...]


@dataclass(slots=True)
class Members:
    """The content of `.members`. `online` contains node IDs, and `addresses` the announced addresses by name."""

    nodename: str
    version: int = 0
    info: ClusterInfo | None = None
    quorate: bool = False
    online: set[int] = field(default_factory=set)
    addresses: dict[str, str] = field(default_factory=dict)

    def set_info(self, info: ClusterInfo) -> None:
        """Record the cluster information that was just read from corosync."""
        self.info = info
        self.version += 1

    def set_online(self, online: set[int]) -> None:
        """Record the IDs of the nodes whose pmxcfs is in the process group."""
        if online != self.online:
            self.online = online
            self.version += 1

    def set_quorate(self, quorate: bool) -> None:
        """Record whether the node is quorate."""
        if quorate != self.quorate:
            self.quorate = quorate
            self.version += 1

    def __str__(self) -> str:
        head = f'{{\n"nodename": "{self.nodename}",\n"version": {self.version}'
        if self.info is None:
            return f"{head}\n}}\n"
        cluster = (
            f'"name": "{self.info.name}", "version": {self.info.version}, '
            f'"nodes": {len(self.info.nodes)}, "quorate": {int(self.quorate)}'
        )
        rows = ",\n".join(self._row(node) for node in self.info.nodes)
        return f'{head},\n"cluster": {{ {cluster} }},\n"nodelist": {{\n{rows}\n  }}\n}}\n'

    def _row(self, node: ClusterNode) -> str:
        address = self.addresses.get(node.name)
        tail = f', "ip": "{address}"' if address else ""
        return f'  "{node.name}": {{ "id": {node.nodeid}, "online": {int(node.nodeid in self.online)}{tail}}}'
