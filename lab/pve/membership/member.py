"""`pvecm addnode` and `pvecm delnode`, which a cluster member runs to add or remove another node."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator

from lab.pve import cfs, cfs_lock, locking
from lab.pve.cfs import CommandError
from lab.pve.layout import ETC_PVE, node_name
from lab.pve.pmxcfs.seed import NODE_DIRECTORIES

from . import conf, links
from .conf import Section
from .create import LOCK, LOCK_SECONDS
from .links import Link


class InvalidConfigError(CommandError):
    """The existing corosync.conf is invalid. `errors` lists the problems."""

    def __init__(self, errors: list[str]) -> None:
        super().__init__(
            "\n".join(["invalid corosync.conf", *(f"error{index}: {error}" for index, error in enumerate(errors))])
        )
        self.errors = errors


def add(name: str, options: dict[str, str]) -> None:
    """Add a node to the nodelist and reload corosync on all members, before the new node starts corosync.

    Args:
        name: the new node.
        options: `linkN`, `new_node_ip`, `nodeid`, `votes`, `force`, `apiversion`.

    Raises:
        CommandError: there is no quorum, the lock is unavailable, or the node is rejected.
    """
    cfs.require_quorum()
    with _edit_config() as config:
        add_to_config(config, name, options)
        for directory in NODE_DIRECTORIES:
            (ETC_PVE / "nodes" / name / directory).mkdir(parents=True, exist_ok=True)
        cfs.log(f"adding node {name} to cluster", tag="pvecm")


def add_to_config(config: Section, name: str, options: dict[str, str]) -> None:
    """Add a node to the parsed configuration. `options` are the same as for `add`.

    Raises:
        CommandError: the node's name, links or addresses conflict with the existing nodes.
        InvalidConfigError: the configuration was already invalid.
    """
    if errors := conf.errors(config):
        raise InvalidConfigError(errors)
    nodes = conf.nodes(config)
    given, fallback = links.from_options(options), options.get("new_node_ip", "")
    _require_unused_addresses(nodes, name, given)
    if len(given) == 1 and not fallback and "apiversion" not in options:
        # A join over SSH sends no API version. Its single link is used for the cluster's link, regardless of its
        # number.
        if (link_count := len(conf.links(next(iter(nodes.values()))))) > 1:
            raise CommandError(f"cluster has {link_count} links, but only 1 given")
        given, fallback = {}, next(iter(given.values())).address
    node_links = _match_links(nodes, given, fallback)
    id_and_votes = _node_id_and_votes(nodes, name, options)
    addresses = {f"ring{number}_addr": link.address for number, link in node_links.items()}
    nodes[name] = Section({"name": name, **id_and_votes, **addresses})


def _require_unused_addresses(nodes: dict[str, Section], name: str, given: dict[int, Link]) -> None:
    """Reject a link address that another node uses."""
    for link in given.values():
        for other, section in nodes.items():
            for number, address in conf.links(section).items():
                if other != name and address == link.address:
                    raise CommandError(
                        f"corosync: address '{address}' already used on link ring{number}_addr by node '{other}'"
                    )


def _match_links(nodes: dict[str, Section], given: dict[int, Link], fallback: str) -> dict[int, Link]:
    """Return the new node's links, after checking that their numbers match the cluster's links."""
    cluster_links = set(conf.links(next(iter(nodes.values()))))
    if not given:
        if not fallback:
            raise CommandError("no links and no fallback ip (new_node_ip) given, cannot join cluster")
        if len(cluster_links) > 1:
            raise CommandError(
                "no links given but multiple links found on other nodes, "
                "fallback only supported on single-link clusters"
            )
        return dict.fromkeys(cluster_links, Link(fallback))
    for number in sorted(cluster_links ^ set(given)):
        if number in cluster_links:
            raise CommandError(f"corosync: link {number} exists in cluster config but wasn't specified for new node")
        raise CommandError(f"corosync: link {number} specified for new node doesn't exist in cluster config")
    return given


def _node_id_and_votes(nodes: dict[str, Section], name: str, options: dict[str, str]) -> dict[str, str]:
    """Return the node ID (by default the lowest free ID) and the votes. Reusing an existing entry requires `force`."""
    if name in nodes:
        present = {key: nodes[name].values[key] for key in ("nodeid", "quorum_votes")}
        requested = {"nodeid": options.get("nodeid"), "quorum_votes": options.get("votes")}
        if "force" not in options or any(value not in (None, present[key]) for key, value in requested.items()):
            raise CommandError(f"can't add existing node '{name}'")
        print(f"forcing overwrite of configured node '{name}'")
        return present
    taken = {int(section.values["nodeid"]) for section in nodes.values()}
    free = next(number for number in range(1, len(taken) + 2) if number not in taken)
    return {"nodeid": options.get("nodeid", str(free)), "quorum_votes": options.get("votes", "1")}


def delete(name: str) -> None:
    """Remove a node from the nodelist, whether it is online or not. Its files in /etc/pve remain.

    Raises:
        CommandError: the node is the local node or unknown, there is no quorum, or the lock is unavailable.
    """
    if name == node_name():
        raise CommandError("Cannot delete myself from cluster!")
    cfs.require_quorum()
    with _edit_config() as config:
        nodes = conf.nodes(config)
        if name not in nodes:
            raise CommandError(f"Node/IP: {name} is not a known host of the cluster.")
        cfs.log(f"deleting node {name} from cluster", tag="pvecm")
        nodeid = nodes.pop(name).values["nodeid"]
        # If the node is already down, corosync-cfgtool prints an error, which is ignored.
        subprocess.run(["corosync-cfgtool", "-k", nodeid], stdin=subprocess.DEVNULL, check=False)


@contextlib.contextmanager
def _edit_config() -> Iterator[Section]:
    """Yield the cluster's configuration and write it afterwards. A single-node cluster skips the cluster-wide lock."""
    with locking.held(LOCK, LOCK_SECONDS), contextlib.ExitStack() as stack:
        if len(conf.nodes(conf.read())) > 1:
            stack.enter_context(cfs_lock.held("file-corosync_conf"))
        config = conf.read()
        yield config
        conf.write(config)
