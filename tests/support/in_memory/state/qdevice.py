"""A model of a QDevice, and the output of corosync-qdevice-tool on a node."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

QNETD_HOST = "192.0.2.100"


@dataclass
class QDeviceModel:
    """A QDevice with its votes, and its faults on individual nodes."""

    algorithm: str = "ffsplit"
    votes: int = 1
    states: dict[str, str] = field(default_factory=dict)
    """The state on each node where it is not ``Connected``. ``stopped`` means that the daemon is not running."""
    voteless: set[str] = field(default_factory=set)
    """The nodes that are connected but get no vote."""

    def votes_for(self, name: str) -> bool:
        """Check whether the QDevice gives its vote to the node *name*."""
        return name not in self.states and name not in self.voteless

    def answer(
        self, cluster: str, name: str, nodeid: int, nodes: Sequence[int], members: Sequence[int]
    ) -> tuple[int, str, str]:
        """Return the exit status, standard output and standard error of ``corosync-qdevice-tool -s`` on a node.

        Args:
            cluster: the name of the cluster.
            name, nodeid: the name and ID of the node.
            nodes: the IDs of all nodes in the nodelist.
            members: the IDs of the nodes in the node's partition.
        """
        state = self.states.get(name, "Connected")
        if state == "stopped":
            return 3, "", "Can't connect to QDevice socket (is QDevice running?): No such file or directory"
        listed = "".join(f"    {index}\tNode ID = {listed_id}\n" for index, listed_id in enumerate(nodes))
        kind = "LMS" if self.algorithm == "lms" else "Fifty-Fifty split"
        text = (
            f"Qdevice information\n-------------------\nModel:\t\t\tNet\nNode ID:\t\t{nodeid}\n"
            f"Configuration version:\t3\nConfigured node list:\n{listed}"
            f"Membership node list:\t{', '.join(map(str, members))}\n\n"
            f"Qdevice-net information\n----------------------\nCluster name:\t\t{cluster}\n"
            f"QNetd host:\t\t{QNETD_HOST}:5403\nAlgorithm:\t\t{kind}\nTie-breaker:\t\tNode with lowest node ID\n"
            f"State:\t\t\t{state}\n"
        )
        return 0, text, ""
