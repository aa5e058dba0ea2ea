"""``cluster.trust --qnetd``: let root on the nodes log in to the QNetd server, as ``pvecm qdevice setup`` requires."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import NodeError, UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry, SshDestination
from pvefleet.core.node import Node, close_all
from pvefleet.features.access.trust.command import verify_and_pin
from pvefleet.features.access.trust.report import TrustReport, TrustRow, TrustState
from pvefleet.features.membership.join_scripts import pin_and_test_login
from pvefleet.features.membership.qnetd_checks import parse_qnetd_address

if TYPE_CHECKING:
    from pvefleet.transport.ssh.known_hosts import HostKey

_SSH_PORT = 22
_TIMEOUT = 30.0

# Prints the user key that ssh offers first, and the server's host key of the most preferred type.
# $2 has the types of the keys that are already pinned.
_READ_KEYS = """\
for kind in rsa ecdsa ed25519; do
  [ ! -r "/root/.ssh/id_$kind.pub" ] || { sed 's/^/own /' "/root/.ssh/id_$kind.pub"; break; }
done
for kind in $2 ed25519 ecdsa rsa; do
  shown=$(ssh-keyscan -T 5 -t "$kind" "$1" 2>/dev/null | grep -v '^#' | head -n 1)
  [ -z "$shown" ] || { echo "server $shown"; break; }
done
"""

_AUTHORIZE_KEYS = """\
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
class _NodeKeys:
    """The keys that a node reports: root's public key, and the host key that the server presented to it, if any."""

    user_key: str
    server_host_key: HostKey | None


def trust_qnetd(fleet: Fleet, address: str, *, fingerprint: str, yes: bool) -> TrustReport:
    """Pin the server's host key locally and on the targets, and authorize the targets' root keys on the server.

    pvefleet logs in to the server as it does to the nodes, through one of them if there is no direct route. The host
    key is trusted if it matches *fingerprint*; *yes* skips the prompt.
    """
    from pvefleet.transport.ssh import known_hosts

    inventory = fleet.inventory
    if inventory is None:
        raise UsageError("cannot run cluster.trust on a node: host keys are stored on the workstation")
    parse_qnetd_address(address)
    pinned_types = known_hosts.read(inventory.known_hosts).key_types(address)
    nodes = tuple(fleet.connect_again(entry) for entry in fleet.targets)
    try:
        outcomes = fleet.fan_out(lambda node: _read_keys(node, address, pinned_types), nodes=nodes, seconds=_TIMEOUT)
        keys_by_node = {outcome.node: outcome.value for outcome in outcomes if outcome.value is not None}
        unreachable = tuple(
            TrustRow(outcome.node, TrustState.UNREACHABLE, "", "", outcome.error.message)
            for outcome in outcomes
            if outcome.error
        )
        host_keys = {keys.server_host_key for keys in keys_by_node.values() if keys.server_host_key}
        if len(host_keys) != 1:
            reason = (
                "the QNetd server presents different host keys to different nodes"
                if host_keys
                else "no node received an SSH host key from the QNetd server"
            )
            state = TrustState.CHANGED if host_keys else TrustState.UNREACHABLE
            return TrustReport(str(inventory.known_hosts), (TrustRow(address, state, "", "", reason), *unreachable))
        (key,) = host_keys
        server = verify_and_pin(fleet, inventory, f"{address}:{_SSH_PORT}", key, fingerprint=fingerprint, yes=yes)
        if server.state not in (TrustState.KNOWN, TrustState.ADDED):
            return TrustReport(str(inventory.known_hosts), (server,))
        responding = [node for node in nodes if node.name in keys_by_node]
        before = _test_logins(fleet, responding, address, key.text)
        new = [node for node in responding if before[node.name]]
        refused = (
            _authorize_on_server(fleet, address, [keys_by_node[node.name].user_key for node in new]) if new else ""
        )
        after = _test_logins(fleet, new, address, key.text)
        rows = tuple(
            _row(node.name, keys_by_node[node.name].user_key, before[node.name], after.get(node.name, ""), refused)
            for node in responding
        )
    finally:
        close_all(nodes)
    return TrustReport(str(inventory.known_hosts), (server, *rows, *unreachable))


def _read_keys(node: Node, address: str, pinned_types: Sequence[str]) -> _NodeKeys:
    from pvefleet.transport.ssh.known_hosts import HostKey

    output = node.run(
        ("/bin/sh", "-c", _READ_KEYS, "pvefleet-ask", address, " ".join(pinned_types)), timeout=_TIMEOUT
    ).text
    lines = dict(line.split(" ", 1) for line in output.splitlines() if " " in line)
    fields = lines.get("server", "").split()
    return _NodeKeys(lines.get("own", ""), HostKey(address, fields[1], fields[2]) if len(fields) > 2 else None)


def _authorize_on_server(fleet: Fleet, address: str, keys: Sequence[str]) -> str:
    """Authorize *keys* on the server. Return an error message, or an empty string on success."""
    template = fleet.targets[0]
    entry = NodeEntry(
        name=address,
        pve_name=address,
        cluster=fleet.cluster,
        endpoint=Endpoint(address, _SSH_PORT),
        identity=template.identity,
        gateway=template.gateway,
        openssh=SshDestination(address, prompts=template.openssh.prompts) if template.openssh else None,
    )
    server = fleet.connect_again(entry)
    try:
        result = server.run(("/bin/sh", "-c", _AUTHORIZE_KEYS, "pvefleet-accept", *keys), timeout=_TIMEOUT)
    except NodeError as error:
        return error.message
    finally:
        server.close()
    return "" if result.exit == 0 else result.error_text.strip() or f"exit status {result.exit}"


def _test_logins(fleet: Fleet, nodes: Sequence[Node], address: str, pin: str) -> dict[str, str]:
    """Pin the server's host key on *nodes* and test root's login. Return each node's error, empty on success."""

    def work(node: Node) -> str:
        result = node.run(pin_and_test_login(node.name, address, (pin,)).argv, timeout=_TIMEOUT)
        return "" if result.exit == 0 else result.text.strip() or f"exit status {result.exit}"

    outcomes = fleet.fan_out(work, nodes=nodes, seconds=_TIMEOUT)
    return {outcome.node: "no response" if outcome.value is None else outcome.value for outcome in outcomes}


def _row(node: str, user_key: str, error_before: str, error_after: str, refused: str) -> TrustRow:
    kind, _, rest = user_key.partition(" ")
    label = rest.partition(" ")[2]
    if not error_after:
        return TrustRow(node, TrustState.ADDED if error_before else TrustState.KNOWN, kind, label, "")
    note = f"could not log in to the QNetd server to authorize the node's key: {refused}" if refused else error_after
    return TrustRow(node, TrustState.UNREACHABLE, kind, label, note)
