"""`pvecm create`, which creates a cluster that consists of this node."""

from __future__ import annotations

from pathlib import Path

from lab.pve import locking, tasks
from lab.pve.cfs import CommandError
from lab.pve.layout import NodeSettings

from . import conf, links
from .command import call
from .conf import Section

AUTHKEY = Path("/etc/corosync/authkey")
LOCK = locking.DIRECTORY / "pvecm.lock"
LOCK_SECONDS = 10.0
TOKEN_COEFFICIENT = "125"
WITH_COEFFICIENT = ("9.2", "9.3")
"""The releases that write token_coefficient. On other releases, corosync uses its default of 650."""
COROSYNC_TOKEN = 3000
"""Corosync's default token timeout, in milliseconds."""


def run(name: str, options: dict[str, str]) -> int:
    """Create a cluster. Return 0 even if the task fails, because pvecm ignores the task's result.

    Raises:
        CommandError: the node already belongs to a cluster.
    """
    if conf.FILE.exists():
        raise CommandError(f"cluster config '{conf.FILE}' already exists")

    def work(_task: tasks.Task) -> None:
        with locking.held(LOCK, LOCK_SECONDS):
            if not AUTHKEY.exists():
                call(["corosync-keygen"])
            print(f"Writing corosync config to {conf.FILE}")
            conf.write(initial_config(name, NodeSettings.load(), options))
            print("Restart corosync and cluster filesystem")
            call(["systemctl", "restart", "corosync", "pve-cluster"])

    tasks.run("clustercreate", name, work, tag="pvecm")
    return 0


def keygen(file: Path) -> int:
    """Generate a corosync authentication key and return 0.

    Raises:
        CommandError: the file already exists.
    """
    if file.exists():
        raise CommandError(f"key file '{file}' already exists")
    call(["corosync-keygen", "-l", "-k", str(file)])
    return 0


def initial_config(name: str, node: NodeSettings, options: dict[str, str]) -> Section:
    """Build the configuration of a single-node cluster, with config_version 0.

    The lab's token timeout is the only setting that a real cluster does not have.
    """
    node_links = links.from_options(options) or {0: links.Link(node.links[0])}
    member = Section(
        {
            "name": node.name,
            "nodeid": options.get("nodeid", "1"),
            "quorum_votes": options.get("votes", "1"),
            **{f"ring{number}_addr": link.address for number, link in node_links.items()},
        }
    )
    totem = Section(
        {
            "cluster_name": name,
            "config_version": "0",
            "ip_version": "ipv4-6",
            "link_mode": "passive",
            "secauth": "on",
            "version": "2",
        }
    )
    if node.pve in WITH_COEFFICIENT:
        totem.values["token_coefficient"] = options.get("token-coefficient", TOKEN_COEFFICIENT)
    if node.token != COROSYNC_TOKEN:
        totem.values["token"] = str(node.token)
    totem.repeated["interface"] = {str(number): _interface(number, link) for number, link in node_links.items()}
    return Section(
        sections={
            "logging": Section({"debug": "off", "to_syslog": "yes"}),
            "nodelist": Section(repeated={"node": {node.name: member}}),
            "quorum": Section({"provider": "corosync_votequorum"}),
            "totem": totem,
        }
    )


def _interface(number: int, link: links.Link) -> Section:
    priority = {"knet_link_priority": link.priority} if link.priority else {}
    return Section({"linknumber": str(number), **priority})
