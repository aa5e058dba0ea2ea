"""The cluster under test, as native commands show it. Nothing here uses pvefleet's facts or parsers."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable
from contextlib import suppress

import testinfra

from pvefleet.core.errors import PvefleetError
from pvefleet.core.inventory import ClusterEntry, NodeEntry
from pvefleet.core.remote_files import SINGLE_READ

WAIT_SECONDS = 900.0
"""The timeout of a wait. A server must be able to boot in this time."""


def wait_until(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(1.0)


class Node:
    """A node. *name* is its name in Proxmox VE, which pvefleet accepts too."""

    def __init__(self, entry: NodeEntry) -> None:
        self.entry, self.name, self.host = entry, entry.pve_name, testinfra.get_host(f"fabric://{entry.name}")

    def __str__(self) -> str:
        return self.name

    def output(self, command: str, *arguments: object) -> str:
        """Run a command that must succeed. Each ``%s`` stands for a quoted argument."""
        return self.host.check_output(command, *map(str, arguments))

    def succeeds(self, command: str, *arguments: object) -> bool:
        """Return whether the node is reachable and the command succeeds."""
        with suppress(PvefleetError):
            return self.host.run(command, *map(str, arguments)).succeeded
        return False

    def wait_for(self, command: str, *arguments: object) -> None:
        wait_until(lambda: self.succeeds(command, *arguments), f"{self} confirms: {command % arguments}")

    def read(self, path: str) -> str:
        """Return a file in /etc/pve, or an empty string if the file does not exist."""
        # pmxcfs fails the read of a file that is being replaced.
        script = f'for _ in 1 2 3; do [ -e "$0" ] || exit 0; {SINGLE_READ} if="$0" && exit; sleep 1; done; exit 1'
        return self.output("sh -c %s %s", script, path)

    @property
    def version(self) -> str:
        return self.output("pveversion").split("/")[1]

    def wait_for_members(self, count: int) -> None:
        self.wait_for("corosync-quorumtool -s | grep -qx %s", f"Nodes: *{count}")


class Cluster:
    """The nodes of one cluster in hosts.toml. The tests disturb the *last* node, and observe from the *first*."""

    def __init__(self, entry: ClusterEntry) -> None:
        self.name, self.nodes = entry.name, [Node(node) for node in entry.nodes]
        self.first, self.last = self.nodes[0], self.nodes[-1]

    def node(self, name: str) -> Node:
        return next(node for node in self.nodes if node.name == name)

    def owners(self) -> dict[int, str]:
        """Return the name of each guest's node, by VMID."""
        guests = json.loads(self.first.output("cat /etc/pve/.vmlist")).get("ids", {})
        return {int(vmid): guest["node"] for vmid, guest in guests.items()}

    def configured(self, key: str) -> dict[str, str]:
        """Return one setting of each node that has it in corosync.conf, by the node's name."""
        blocks = re.findall(r"\bnode \{(.*?)\}", self.first.read("/etc/pve/corosync.conf"), re.DOTALL)
        nodes = (dict(re.findall(r"(\w+): (\S+)", block)) for block in blocks)
        return {node["name"]: node[key] for node in nodes if key in node}

    def wait_until_complete(self) -> None:
        """Wait until every node sees all nodes on all links, and can write to /etc/pve."""
        for node in self.nodes:
            node.wait_for_members(len(self.nodes))
            node.wait_for("stat -c %s /etc/pve/local | grep -q ^lrw", "%A")
            node.wait_for("! corosync-cfgtool -s | grep -q disconnected")
