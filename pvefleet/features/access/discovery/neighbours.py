"""Discover a cluster's nodes from one of them, before hosts.toml exists. This needs neither quorum nor other nodes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from parsers.errors import ParseError
from pvefleet.core.errors import NotUnderstood, Refused, TimedOut
from pvefleet.core.inventory import Endpoint
from pvefleet.core.node_name import node_name
from pvefleet.facts.cluster import NodeReading, facts_script
from pvefleet.facts.host import machine
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.pve import pmxcfs
from pvefleet.facts.quorum import corosync
from pvefleet.facts.sources import Answers, Source

# Each node's file holds the host keys by which the other nodes know it.
_HOST_KEYS = """\
cd /etc/pve/nodes && awk '/^[^#@]/ && NF > 2 {split(FILENAME, at, "/"); print at[1], $2, $3}' */ssh_known_hosts
"""
# Read only the address of the BMC, never its accounts.
_BMC = """\
command -v ipmitool >/dev/null || exit 0
ipmitool lan print 2>/dev/null | sed -n 's/^IP Address  *: *//p'
"""
_NO_ADDRESS = ("", "0.0.0.0")

SOURCES = (
    *machine.SOURCES,
    *(source for source in corosync.QUORUM_SOURCES if source.name in ("conf-local", "conf-cluster")),
    *(source for source in pmxcfs.SOURCES if source.name == "members"),
    Source("host-keys", _HOST_KEYS, 2, needs_pmxcfs=True, quick=True),
    Source("bmc", _BMC, 4),
    Source("ssh-connection", 'echo "${SSH_CONNECTION-}"', 2, quick=True),
)
SCRIPT = facts_script(SOURCES)


@dataclass(frozen=True, slots=True)
class Neighbour:
    """A node of the cluster.

    Attributes:
        links: the corosync addresses, by link number.
        ip: the address to which the node's name resolves in the cluster; empty if it is unknown.
    """

    name: str
    links: tuple[tuple[int, str], ...]
    ip: str = ""


@dataclass(frozen=True, slots=True)
class Neighbours:
    """What one node reports about its cluster.

    Attributes:
        name: the node's own name.
        cluster: the cluster's name; empty for a standalone node.
        config_version: the version of the corosync.conf that was used.
        nodes: every node in that file, including this one.
        host_keys: the host keys that the node could read, as type and base64, by node.
        bmc: the address of this node's BMC; empty if it is unknown.
        sshd: the address and port at which the login has arrived on the node; None if unknown, as under sudo.
    """

    name: str
    cluster: str = ""
    config_version: int = 0
    nodes: tuple[Neighbour, ...] = ()
    host_keys: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    bmc: str = ""
    sshd: Endpoint | None = None


def parse_neighbours(reading: NodeReading, contacted_as: str) -> Neighbours:
    """Parse the reading of the node that was contacted under the name *contacted_as*.

    Raises:
        Refused: the host is not a Proxmox VE node.
        Unreachable: the login is not root.
        NotUnderstood: its corosync.conf cannot be parsed.
        TimedOut: reading its hostname or its corosync.conf timed out, so its cluster is unknown.
    """
    answers = reading.answers
    if error := machine.error_unless_root(answers, contacted_as):
        raise error
    if machine.version(answers).kind is ProblemKind.ABSENT:
        hint = "specify the address of a cluster node"
        raise Refused(f"{contacted_as} is not a Proxmox VE node: pveversion was not found", hint=hint)
    host = machine.parse_machine(answers, sent=reading.sent, received=reading.received)
    _require_no_timeout(contacted_as, reading, host)
    if not host.is_read:
        raise NotUnderstood(f"the hostname of {contacted_as} could not be read")
    name = node_name(host.value.hostname)
    files = (corosync.conf_cluster(answers), corosync.conf_local(answers))
    confs = [seen.value.conf for seen in files if seen.or_none]
    if not confs:
        _require_no_timeout(contacted_as, reading, *files)
        for problem in (seen.problem for seen in files if seen.problem):
            if problem.kind is ProblemKind.NOT_UNDERSTOOD:
                raise NotUnderstood(f"corosync.conf on {contacted_as} could not be parsed: {problem.message}")
        return Neighbours(name, bmc=_bmc(answers))
    conf = max(confs, key=lambda candidate: candidate.config_version)
    members = pmxcfs.members(answers).or_none
    ips = {member.name: member.ip or "" for member in members.nodes} if members else {}
    return Neighbours(
        name=name,
        cluster=conf.cluster_name,
        config_version=conf.config_version,
        nodes=tuple(Neighbour(node.name, node.addresses, ips.get(node.name, "")) for node in conf.nodes if node.name),
        host_keys=answers.read("host-keys", "/etc/pve/nodes/*/ssh_known_hosts", _host_keys).or_else({}),
        bmc=_bmc(answers),
        sshd=answers.read("ssh-connection", "SSH_CONNECTION", _sshd).or_none,
    )


def _require_no_timeout(name: str, reading: NodeReading, *observations: Seen[Any]) -> None:
    for seen in observations:
        if seen.kind is ProblemKind.TIMED_OUT:
            message = f"{name} could not be read: {seen.source} timed out"
            hint = f"check the load on {name} with uptime, then run this command again"
            raise TimedOut(name, message, seconds=reading.received - reading.sent, hint=hint)


def _host_keys(text: str) -> Mapping[str, tuple[str, ...]]:
    keys: dict[str, tuple[str, ...]] = {}
    for line in text.splitlines():
        node, _, key = line.partition(" ")
        if key.count(" ") != 1:
            raise ParseError("ssh_known_hosts", "expected a key type and a key", excerpt=line[:80])
        if key not in keys.get(node, ()):
            keys[node] = (*keys.get(node, ()), key)
    return keys


def _sshd(text: str) -> Endpoint | None:
    match text.split():
        case [_, _, host, port] if port.isdecimal():
            return Endpoint(host, int(port))
    return None


def _bmc(answers: Answers) -> str:
    output = answers.read("bmc", "ipmitool lan print", str.strip).or_none or ""
    address = output.partition("\n")[0].strip()
    return "" if address in _NO_ADDRESS else address
