"""Each node probes the QNetd server and queries it over SSH, as ``pvecm qdevice setup`` will."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from parsers import corosync_qnetd_tool
from parsers.corosync_qnetd_tool import QnetdCluster
from parsers.errors import ParseError
from pvefleet.core.node import Node, Outcome
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.core.remote_files import run_script
from pvefleet.facts.section import Section


@dataclass(frozen=True, slots=True)
class QnetdServer:
    """What the QNetd server reports about itself. *signed* lists the clusters for which it issued a certificate."""

    hostname: str
    installed: bool = False
    runs: bool = False
    clusters: tuple[QnetdCluster, ...] = ()
    signed: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class QnetdSide:
    """One node's QDevice state and its view of the QNetd server.

    Attributes:
        leftovers: whether the node has keys and certificates of a QDevice.
        is_server: whether the server's address is one of the node's own.
        can_connect: whether the node can connect to the server's port.
        login_error: why the node's root cannot log in to the server; empty if the login works.
        guests: the VMIDs of the cluster's guests that have one of the server's MAC addresses.
    """

    node: str
    installed: bool = False
    leftovers: bool = False
    runs: bool = False
    is_server: bool = False
    can_connect: bool = False
    login_error: str = ""
    server: QnetdServer | None = None
    guests: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class QnetdFacts:
    """The views of the nodes that responded. *address* is the server's; empty if there is no server to probe."""

    address: str
    sides: tuple[QnetdSide, ...]

    @property
    def server(self) -> QnetdServer | None:
        """The server as seen by the first node that can log in to it."""
        return next((side.server for side in self.sides if side.server), None)

    def side(self, node: str) -> QnetdSide | None:
        """Return the view of *node*, or None if it did not respond."""
        return next((side for side in self.sides if side.node == node), None)


SECONDS = 30.0
"""The timeout of the whole script. A server that is powered off costs each node 10 s."""
PORT = 5403
KEY_TRANSFER_FILE = "/etc/pve/qdevice-net-node.p12"
"""The file in which ``pvecm`` passes the cluster's private key to the other nodes. An interrupted setup leaves it."""

_ASK = shell_script(__package__, "qnetd.sh", PORT=PORT, KEY_TRANSFER_FILE=KEY_TRANSFER_FILE)


FanOut = Callable[[Callable[[Node], QnetdSide]], Sequence[Outcome[QnetdSide]]]
"""Runs a function on many nodes in parallel."""


def probe_qnetd(address: str, fan_out: FanOut) -> QnetdFacts:
    """Probe the server at *address* from every node. If *address* is empty, read only the nodes' own state."""

    def ask(node: Node) -> QnetdSide:
        return parse_side(node.name, run_script(node, _ASK, address, timeout=SECONDS).text)

    return QnetdFacts(address, tuple(outcome.value for outcome in fan_out(ask) if outcome.value is not None))


def parse_side(node: str, text: str) -> QnetdSide:
    """Parse the script's output on *node*."""
    rows = [line.partition(" ") for line in text.splitlines()]
    labels = {label for label, _, _ in rows}
    refused = next((rest or "no response" for label, _, rest in rows if label == "refused"), "")
    server: QnetdServer | None = None
    if "server" in labels:
        try:
            server = _server([rest for label, _, rest in rows if label == "server"])
        except ParseError as error:
            refused = str(error)
    return QnetdSide(
        node=node,
        installed="installed" in labels,
        leftovers="leftovers" in labels,
        runs="runs" in labels,
        is_server="is-server" in labels,
        can_connect="reaches" in labels,
        login_error=refused,
        server=server,
        guests=tuple(sorted({int(rest) for label, _, rest in rows if label == "guest"})),
    )


def _server(lines: Sequence[str]) -> QnetdServer:
    rows = [line.partition(" ") for line in lines]
    labels = {label for label, _, _ in rows}
    listing = "".join(f"{rest}\n" for label, _, rest in rows if label == "said")
    return QnetdServer(
        hostname=next((rest for label, _, rest in rows if label == "name"), ""),
        installed="installed" in labels,
        runs="runs" in labels,
        clusters=corosync_qnetd_tool.read(listing),
        signed=tuple(rest for label, _, rest in rows if label == "signed"),
    )


QNETD = Section("qnetd", ())
"""A procedure's QNetd server as each node sees it. It is read separately from the facts script."""
