"""The configuration and state of the Proxmox VE firewall on a node."""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers import firewall_conf
from parsers.errors import ParseError
from parsers.firewall_conf import FirewallConf
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

CLUSTER_FILE = "/etc/pve/firewall/cluster.fw"
HOST_FILE = "/etc/pve/local/host.fw"
SSH_PORT = 22


@dataclass(frozen=True, slots=True)
class FirewallFile:
    """One configuration file. *age* is the time since its last change, in seconds."""

    path: str
    age: float
    conf: FirewallConf


@dataclass(frozen=True, slots=True)
class SshSession:
    """The SSH connection through which the node was read."""

    client: str
    server: str
    port: int


@dataclass(frozen=True, slots=True)
class Firewall:
    """A firewall that is enabled for the datacenter and for the node.

    Attributes:
        host: the node's host.fw; None if it has none.
        nftables: whether proxmox-firewall applies the rules instead of pve-firewall.
        running: whether that service is running. A stopped service has removed its rules.
        routes: the destinations of the node's routes, from which pve-firewall detects the local network.
        session: None if the node was read on its console.
    """

    cluster: FirewallFile
    host: FirewallFile | None
    nftables: bool
    running: bool
    ssh_ports: tuple[int, ...]
    routes: tuple[str, ...]
    session: SshSession | None


# The routes are filtered as text, because a router's table can be huge.
# The text of comments stays on the node. Line numbers do not change.
_READ = rf"""
[ -s {CLUSTER_FILE} ] || exit 0
states=$(systemctl is-active pve-firewall proxmox-firewall)
[ -n "$states" ] || exit 1
echo services $states
echo session ${{SSH_CONNECTION-}}
echo ports $(sed -n 's/^\s*port\s\+\([0-9]\+\).*/\1/Ip' /etc/ssh/sshd_config /etc/ssh/sshd_config.d/*.conf 2>/dev/null)
routes=$({{ ip -4 route || echo failed; ip -6 route; }} |
  awk '$0 == "failed" {{exit 1}} $1 ~ "/" && NR <= 1000 {{print $1}}') || exit
echo routes $routes
for file in {CLUSTER_FILE} {HOST_FILE}; do
  [ -s $file ] || continue
  printf '\n#file %s %s\n' $file "$(stat -c %Y $file)"
  sed 's/#.*/#/' $file || exit
done
"""
SOURCES = (Source("firewall", _READ, 4, needs_pmxcfs=True),)


def parse_firewall(answers: Answers) -> Seen[Firewall | None]:
    """Return the node's firewall. The value is None if the firewall is disabled."""
    return answers.read("firewall", CLUSTER_FILE, lambda text: _firewall(text, answers.ended))


def _firewall(text: str, now: float) -> Firewall | None:
    if not text.strip():
        return None
    head, *parts = re.split(r"^#file (\S+) ([0-9]{1,12})\n", text, flags=re.MULTILINE)
    fields = {label: words for label, *words in filter(None, map(str.split, head.splitlines()))}
    if len(fields.get("services", ())) != 2 or not parts:
        raise ParseError("firewall", "expected the state of two services and a file", excerpt=text[:80])
    files = {
        path: FirewallFile(path, max(0.0, now - int(changed)), firewall_conf.read(content))
        for path, changed, content in zip(parts[::3], parts[1::3], parts[2::3], strict=True)
        if firewall_conf.has_section(content)
    }
    cluster, host = files.get(CLUSTER_FILE), files.get(HOST_FILE)
    # A larger value is a timestamp, which enables the firewall for one minute only.
    if cluster is None or cluster.conf.option("enable") != "1" or (host and host.conf.option("enable") == "0"):
        return None
    nftables = host is not None and host.conf.option("nftables") == "1"
    return Firewall(
        cluster=cluster,
        host=host,
        nftables=nftables,
        running=fields["services"][nftables] in ("active", "reloading"),
        ssh_ports=tuple(int(port) for port in fields.get("ports", ()) if _is_port(port)) or (SSH_PORT,),
        routes=tuple(fields.get("routes", ())),
        session=_session(fields.get("session", [])),
    )


def _session(words: list[str]) -> SshSession | None:
    return SshSession(words[0], words[2], int(words[3])) if len(words) == 4 and _is_port(words[3]) else None


def _is_port(word: str) -> bool:
    return re.fullmatch("[0-9]{1,5}", word) is not None


FIREWALL = ParsedSection("firewall", SOURCES, parse_firewall, notes_only=True)
"""The firewall rules that apply to the node itself."""
