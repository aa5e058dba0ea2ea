"""``cluster.trust --qnetd``: the nodes' root logs in to the server of a QDevice, as ``pvecm`` does in its setup."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from pvefleet.core.errors import NodeError, UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry
from pvefleet.core.node import Node
from pvefleet.fleet.fleet import Fleet
from pvefleet.joining.join_commands import know_host
from pvefleet.joining.qnetd import ip_address
from pvefleet.trust.command import judge
from pvefleet.trust.report import TrustReport, TrustRow, TrustState

if TYPE_CHECKING:
    from pvefleet.fleet.ssh.known_hosts import HostKey

_SSH_PORT = 22
_SECONDS = 30.0

# The key is the one that ssh offers first; the server's kinds are in the order in which it is best known.
# $2 has the types of the keys that are already pinned.
_ASK = """\
for kind in rsa ecdsa ed25519; do
  [ ! -r "/root/.ssh/id_$kind.pub" ] || { sed 's/^/own /' "/root/.ssh/id_$kind.pub"; break; }
done
for kind in $2 ed25519 ecdsa rsa; do
  shown=$(ssh-keyscan -T 5 -t "$kind" "$1" 2>/dev/null | grep -v '^#' | head -n 1)
  [ -z "$shown" ] || { echo "server $shown"; break; }
done
"""

_ACCEPT = """\
set -u
umask 077
file=/root/.ssh/authorized_keys
mkdir -p /root/.ssh
for line in "$@"; do
  key=$(printf %s "$line" | cut -d ' ' -f 1-2)
  grep -qsF "$key" "$file" || printf '\\n%s\\n' "$line" >>"$file" || exit
done
"""


@dataclass(frozen=True, slots=True)
class _Told:
    """What a node says: its root's public key, and the host key that the server shows it; None without one."""

    own: str
    shown: HostKey | None


def trust_qnetd(fleet: Fleet, address: str, *, fingerprint: str, yes: bool) -> TrustReport:
    """Pin the server's host key here and on the targets, and have it accept the keys of their root.

    We log in there as we do on the nodes, through one of them where there is no way from here. The host key is trusted
    where it has the *fingerprint*, with *yes* without asking.
    """
    from pvefleet.fleet.ssh import known_hosts

    inventory = fleet.inventory
    if inventory is None:
        raise UsageError("cannot run cluster.trust on a node: host keys are stored on the workstation")
    ip_address(address)
    pinned_types = known_hosts.read(inventory.known_hosts).key_types(address)
    nodes = tuple(fleet.connect_again(entry) for entry in fleet.targets)
    try:
        asked = fleet.fan_out(lambda node: _ask(node, address, pinned_types), nodes=nodes, seconds=_SECONDS)
        told = {one.node: one.value for one in asked if one.value is not None}
        lost = tuple(
            TrustRow(one.node, TrustState.UNREACHABLE, "", "", one.error.message if one.error else "no response")
            for one in asked
            if one.value is None
        )
        shown = {one.shown for one in told.values() if one.shown}
        if len(shown) != 1:
            why = (
                "the QNetd server presents different host keys to different nodes"
                if shown
                else "no node received an SSH host key from the QNetd server"
            )
            state = TrustState.CHANGED if shown else TrustState.UNREACHABLE
            return TrustReport(str(inventory.known_hosts), (TrustRow(address, state, "", "", why), *lost))
        (key,) = shown
        server = judge(fleet, inventory, f"{address}:{_SSH_PORT}", key, fingerprint=fingerprint, yes=yes)
        if server.state not in (TrustState.KNOWN, TrustState.ADDED):
            return TrustReport(str(inventory.known_hosts), (server,))
        pin = f"{key.type} {key.base64}"
        able = [node for node in nodes if node.name in told]
        before = _prove(fleet, able, address, pin)
        new = [node for node in able if before[node.name]]
        refused = _accept(fleet, address, [told[node.name].own for node in new]) if new else ""
        after = _prove(fleet, new, address, pin)
        rows = tuple(
            _row(node.name, told[node.name].own, before[node.name], after.get(node.name, ""), refused) for node in able
        )
    finally:
        for node in nodes:
            node.close()
    return TrustReport(str(inventory.known_hosts), (server, *rows, *lost))


def _ask(node: Node, address: str, pinned_types: Sequence[str]) -> _Told:
    from pvefleet.fleet.ssh.known_hosts import HostKey

    said = node.run(("/bin/sh", "-c", _ASK, "pvefleet-ask", address, " ".join(pinned_types)), timeout=_SECONDS).text
    lines = dict(line.split(" ", 1) for line in said.splitlines() if " " in line)
    words = lines.get("server", "").split()
    return _Told(lines.get("own", ""), HostKey(address, words[1], words[2]) if len(words) > 2 else None)


def _accept(fleet: Fleet, address: str, keys: Sequence[str]) -> str:
    """Have the server accept these keys; return why it does not, or an empty text."""
    like = fleet.targets[0]
    entry = NodeEntry(
        name=address,
        pve_name=address,
        cluster=fleet.cluster,
        endpoint=Endpoint(address, _SSH_PORT),
        identity=like.identity,
        gateway=like.gateway,
    )
    server = fleet.connect_again(entry)
    try:
        result = server.run(("/bin/sh", "-c", _ACCEPT, "pvefleet-accept", *keys), timeout=_SECONDS)
    except NodeError as error:
        return error.message
    finally:
        server.close()
    return "" if result.exit == 0 else result.error_text.strip() or f"exit status {result.exit}"


def _prove(fleet: Fleet, nodes: Sequence[Node], address: str, pin: str) -> dict[str, str]:
    """Pin the server's key on nodes; return why the root of each cannot log in there, or an empty text."""

    def work(node: Node) -> str:
        result = node.run(know_host(node.name, address, (pin,)).argv, timeout=_SECONDS)
        return "" if result.exit == 0 else result.text.strip() or f"exit status {result.exit}"

    proven = fleet.fan_out(work, nodes=nodes, seconds=_SECONDS)
    return {one.node: "no response" if one.value is None else one.value for one in proven}


def _row(node: str, own: str, before: str, after: str, refused: str) -> TrustRow:
    kind, _, rest = own.partition(" ")
    label = rest.partition(" ")[2]
    if not after:
        return TrustRow(node, TrustState.ADDED if before else TrustState.KNOWN, kind, label, "")
    note = f"could not log in to the QNetd server to authorize the node's key: {refused}" if refused else after
    return TrustRow(node, TrustState.UNREACHABLE, kind, label, note)
