"""``/etc/pve/.members``: the cluster as this node's pmxcfs sees it. Readable without quorum and without API.

A node that is in no cluster, or whose pmxcfs has not reached corosync yet, has neither ``cluster`` nor ``nodelist``.
``online`` means membership in pmxcfs's own group, not in corosync, and is no ping. It goes stale on an isolated node.

Schema::

    {"nodename": string, "version": integer,
     "cluster": {"name": string, "config_version": integer, "node_count": integer, "quorate": boolean} or null,
     "nodes": [{"name": string, "nodeid": integer, "online": boolean, "ip": string or null,
                "extra": [[string, string]]}],
     "extra": [[string, string]]}
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import JsonObject, read_object
from parsers._shape import Info, jc_parser

NAME = "pmxcfs_members"
info = Info("`/etc/pve/.members` file parser", ("file",), ("cat /etc/pve/.members",))

_TOP = frozenset({"nodename", "version", "cluster", "nodelist"})
_NODE = frozenset({"id", "online", "ip"})


@dataclass(frozen=True, slots=True)
class MembersCluster:
    """The cluster.

    Attributes:
        name: cluster name in corosync.conf.
        config_version: the version of the corosync.conf that pmxcfs has loaded.
        node_count: the number of configured nodes.
        quorate: whether pmxcfs considers itself quorate. It becomes writable a few seconds after corosync has quorum.
    """

    name: str
    config_version: int
    node_count: int
    quorate: bool


@dataclass(frozen=True, slots=True)
class MembersNode:
    """One configured node.

    Attributes:
        name: the node's name.
        nodeid: corosync's node ID.
        online: whether the node is in pmxcfs's group.
        ip: the address that the node resolves its own name to (not necessarily a corosync link); None if unknown.
        extra: keys that this parser does not know.
    """

    name: str
    nodeid: int
    online: bool
    ip: str | None
    extra: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class Members:
    """The content of ``.members``.

    Attributes:
        nodename: the name of the local node.
        version: the number of changes since this pmxcfs started.
        cluster: None on a node without a cluster.
        nodes: the configured nodes; empty on a node without a cluster.
        extra: keys that this parser does not know.
    """

    nodename: str
    version: int
    cluster: MembersCluster | None
    nodes: tuple[MembersNode, ...]
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> Members:
    """Read ``/etc/pve/.members``.

    Raises:
        ParseError: not JSON, a required key is missing, or the node list does not match the node count.
    """
    top = read_object(NAME, text)
    if "cluster" not in top and not top.values.keys() <= _TOP:
        raise top.document.error("'cluster' is missing, and unknown keys are present")
    listed = top.mapping("nodelist", optional=True)
    nodes = tuple(_node(name, listed.mapping(name, f"node {name!r}")) for name in listed.values)
    cluster = _cluster(top.mapping("cluster")) if "cluster" in top else None
    if cluster is None and nodes:
        raise top.document.error("there is a 'nodelist', but no 'cluster'")
    if cluster is not None and cluster.node_count != len(nodes):
        raise top.document.error(f"the node count is {cluster.node_count}, but the node list has {len(nodes)}")
    if len({node.nodeid for node in nodes}) != len(nodes):
        raise top.document.error("duplicate node ID")
    return Members(
        nodename=top.text("nodename"),
        version=top.integer("version"),
        cluster=cluster,
        nodes=nodes,
        extra=top.extra(_TOP),
    )


def _cluster(cluster: JsonObject) -> MembersCluster:
    return MembersCluster(
        name=cluster.text("name"),
        config_version=cluster.integer("version"),
        node_count=cluster.integer("nodes"),
        quorate=cluster.flag("quorate"),
    )


def _node(name: str, node: JsonObject) -> MembersNode:
    return MembersNode(
        name=name,
        nodeid=node.integer("id"),
        online=node.flag("online"),
        ip=node.text("ip") if "ip" in node else None,
        extra=node.extra(_NODE),
    )


parse = jc_parser(read)
