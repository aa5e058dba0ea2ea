"""QNETD: every node looks for the QNetd server, and asks it over SSH as ``pvecm qdevice setup`` will."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from parsers import corosync_qnetd_tool
from parsers.corosync_qnetd_tool import QnetdCluster
from parsers.errors import ParseError
from pvefleet.core.node import Node, Outcome
from pvefleet.core.remote_files import script
from pvefleet.facts.section import Section


@dataclass(frozen=True, slots=True)
class QnetdServer:
    """The machine outside the cluster, by its own word. *signed* has all clusters that it made a certificate for."""

    hostname: str
    installed: bool = False
    runs: bool = False
    clusters: tuple[QnetdCluster, ...] = ()
    signed: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class QnetdSide:
    """One node's side.

    Attributes:
        leftovers: has it keys and certificates of a QDevice?
        is_server: has the node itself the server's address?
        reaches: does it reach the server's port?
        refused: why its root cannot log in to the server; empty where it can.
        guests: numbers of the cluster's guests that have a network card of the server's.
    """

    node: str
    installed: bool = False
    leftovers: bool = False
    runs: bool = False
    is_server: bool = False
    reaches: bool = False
    refused: str = ""
    server: QnetdServer | None = None
    guests: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class QnetdFacts:
    """What the nodes that answered said. The address is the server's; empty where there is none to look for."""

    address: str
    sides: tuple[QnetdSide, ...]

    @property
    def server(self) -> QnetdServer | None:
        """The server as the first node that can log in sees it."""
        return next((side.server for side in self.sides if side.server), None)

    def side(self, node: str) -> QnetdSide | None:
        """Return a node's side; None where it did not answer."""
        return next((side for side in self.sides if side.node == node), None)


SECONDS = 30.0
"""The limit of the whole. A server that is off costs a node 10 s."""
PORT = 5403
KEYS_ON_THEIR_WAY = "/etc/pve/qdevice-net-node.p12"
"""In it ``pvecm`` hands the cluster's private key to the other nodes. A setup that breaks off leaves it there."""

# A banner is printed as well: only lines that begin with "server" are the script's.
_ASK_SERVER = """\
echo "server name $(uname -n)"
if command -v corosync-qnetd >/dev/null; then echo "server installed"; fi
if systemctl is-active --quiet corosync-qnetd; then echo "server runs"; fi
sort -u /sys/class/net/*/address | grep -v "^00:00:00:00:00:00" | sed "s/^/server card /"
for file in /etc/corosync/qnetd/nssdb/cluster-*.crt; do
  [ ! -e "$file" ] || echo "server signed $(basename "$file" .crt | sed "s/^cluster-//")"
done
corosync-qnetd-tool -l 2>/dev/null | sed "s/^/server said /"
exit 0
"""

_ASK = f"""\
set -u
export LC_ALL=C.UTF-8
server=$1
if command -v corosync-qdevice-net-certutil >/dev/null; then echo installed; fi
if [ -e /etc/corosync/qdevice/net/nssdb ] || [ -e {KEYS_ON_THEIR_WAY} ]; then echo leftovers; fi
if systemctl is-active --quiet corosync-qdevice; then echo runs; fi
[ -n "$server" ] || exit 0
if ip -o addr show | grep -qF " $server/"; then echo is-server; fi
if timeout 5 bash -c 'exec 3<>"/dev/tcp/$0/{PORT}"' "$server" 2>/dev/null; then echo reaches; fi
if said=$(timeout 15 ssh -o BatchMode=yes -o ConnectTimeout=5 "root@$server" /bin/sh -s 2>&1 <<'END'
{_ASK_SERVER}END
); then
  printf '%s\\n' "$said"
  printf '%s\\n' "$said" | sed -n 's/^server card //p' |
    timeout 5 grep -rilFf - --include='*.conf' /etc/pve/nodes | sed -n 's,.*/\\([0-9]*\\)\\.conf$,guest \\1,p'
else
  echo "refused $(printf '%s\\n' "$said" | grep . | tail -n 1)"
fi
"""


FanOut = Callable[[Callable[[Node], QnetdSide]], Sequence[Outcome[QnetdSide]]]
"""Does some work on many nodes side by side."""


def look(address: str, fan_out: FanOut) -> QnetdFacts:
    """Return what the nodes find at *address*; where it is empty, only what they have themselves."""

    def ask(node: Node) -> QnetdSide:
        return side(node.name, script(node, _ASK, address, timeout=SECONDS).text)

    return QnetdFacts(address, tuple(one.value for one in fan_out(ask) if one.value is not None))


def side(node: str, text: str) -> QnetdSide:
    """Return a node's side from what the script printed there."""
    said = [line.partition(" ") for line in text.splitlines()]
    words = {word for word, _, _ in said}
    refused = next((rest or "no response" for word, _, rest in said if word == "refused"), "")
    server: QnetdServer | None = None
    if "server" in words:
        try:
            server = _server([rest for word, _, rest in said if word == "server"])
        except ParseError as error:
            refused = str(error)
    return QnetdSide(
        node=node,
        installed="installed" in words,
        leftovers="leftovers" in words,
        runs="runs" in words,
        is_server="is-server" in words,
        reaches="reaches" in words,
        refused=refused,
        server=server,
        guests=tuple(sorted({int(rest) for word, _, rest in said if word == "guest"})),
    )


def _server(lines: Sequence[str]) -> QnetdServer:
    said = [line.partition(" ") for line in lines]
    words = {word for word, _, _ in said}
    listing = "".join(f"{rest}\n" for word, _, rest in said if word == "said")
    return QnetdServer(
        hostname=next((rest for word, _, rest in said if word == "name"), ""),
        installed="installed" in words,
        runs="runs" in words,
        clusters=corosync_qnetd_tool.read(listing),
        signed=tuple(rest for word, _, rest in said if word == "signed"),
    )


QNETD = Section("qnetd", ())
"""A procedure's QNetd server as each node sees it. It is read separately from the facts script."""
