"""A node's names, addresses, keys, storages and leftovers, whether or not it is in a cluster."""

from __future__ import annotations

import re
from base64 import b64decode
from dataclasses import dataclass
from hashlib import sha256

from parsers import ip_addr
from parsers.errors import ParseError
from parsers.ip_addr import Interface
from parsers.storage_cfg import Storage
from parsers.task_index import Task
from pvefleet.facts.guests import configs as guest_configs
from pvefleet.facts.guests import replication
from pvefleet.facts.guests.room import free_bytes, least_free
from pvefleet.facts.host import health, network
from pvefleet.facts.host.health import ResolvedName
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class SshKeys:
    """The public SSH keys by which nodes recognize each other, as type and base64.

    Attributes:
        user: root's own key, as the complete line of its file; empty if root has none yet.
        accepted: the keys that are authorized to log in as root.
        known: the known_hosts lines that root's ssh uses, some with hashed names.
    """

    user: str
    host: tuple[str, ...]
    accepted: frozenset[str]
    known: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ClusterFiles:
    """The content of a node's /etc/pve other than guests and storages.

    Attributes:
        nodes: the names in /etc/pve/nodes: the node's own and those of all present and former members. Empty while a
            join waits for quorum, because a join starts with an empty database.
        configured: files that contain an operator's settings. Joining a cluster replaces them with the cluster's.
        locked: whether the lock is held that ``pvecm`` takes to change the nodelist.
    """

    nodes: tuple[str, ...]
    configured: tuple[str, ...]
    locked: bool


@dataclass(frozen=True, slots=True)
class PreflightFacts:
    """The state of one node before a cluster is created or a node joins.

    Attributes:
        names: how the node resolves its own name, followed by the names in its nodelist.
        authkey: SHA-256 of /etc/corosync/authkey, in hex; ``ABSENT`` on a node that was never in a cluster.
        synchronised: whether the kernel reports that the clock is synchronized by NTP.
        fingerprint: SHA-256 of pveproxy's certificate, in the form that ``pvecm add --fingerprint`` accepts.
        free: free bytes on the disk that holds the pmxcfs database.
    """

    names: Seen[tuple[ResolvedName, ...]]
    interfaces: Seen[tuple[Interface, ...]]
    corosync_version: Seen[str]
    authkey: Seen[str]
    synchronised: Seen[bool]
    keys: Seen[SshKeys]
    files: Seen[ClusterFiles]
    storages: Seen[tuple[Storage, ...]]
    fingerprint: Seen[str]
    free: Seen[int]
    tasks: Seen[tuple[Task, ...]]


LOCK = "priv/lock/file-corosync_conf"
"""The lock directory, below /etc/pve, that ``pvecm`` creates while it changes the nodelist."""

_CONFIGURED = (
    "jobs.cfg replication.cfg ha/resources.cfg ha/rules.cfg ha/groups.cfg firewall/cluster.fw "
    "sdn/zones.cfg sdn/vnets.cfg notifications.cfg"
)

# In authorized_keys, options may precede a key. Only the key type and the key itself are matched.
_KEY = re.compile(r"(?:^|\s)((?:ssh|ecdsa|sk)-[a-z0-9@.-]+ AAAA[A-Za-z0-9+/]+=*)(?:\s|$)")
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----([A-Za-z0-9+/=\s]+)-----END CERTIFICATE-----")

# Some of these are links into /etc/pve, and a node that was never in a cluster lacks some.
_KEY_FILES = r"""
set -- /root/.ssh/id_rsa.pub /etc/ssh/ssh_host_*_key.pub /root/.ssh/authorized_keys /root/.ssh/known_hosts \
  /etc/ssh/ssh_known_hosts /etc/pve/nodes/*/ssh_known_hosts
for f; do shift; [ ! -e "$f" ] || set -- "$@" "$f"; done
[ $# = 0 ] || awk '
  FNR == 1 {kind = "user"}
  FNR == 1 && FILENAME ~ /host_[a-z0-9]*_key/ {kind = "host"}
  FNR == 1 && FILENAME ~ /authorized_keys$/ {kind = "accepts"}
  FNR == 1 && FILENAME ~ /known_hosts$/ {kind = "knows"}
  # Options and comments are free text. The comment of its own key names the node.
  kind == "user" {print kind, $0; next}
  !/^[ \t]*#/ && match($0, /(ssh|ecdsa|sk)-[a-z0-9@.-]+ AAAA[A-Za-z0-9+\/]+=*/) {
    print kind, (kind == "knows" ? substr($0, 1, RSTART - 1) : "") substr($0, RSTART, RLENGTH)
  }' "$@"
"""
# /etc/pve is empty while a join waits for quorum. Every installation has root@pam.
_CLUSTER_FILES = f"""
cd /etc/pve && all=$(ls) || exit
set -- $all
case " $* " in
*' nodes '*) all=$(ls nodes) || exit; for n in $all; do echo "node $n"; done ;;
*) echo new ;;
esac
for f in {_CONFIGURED}; do [ ! -s "$f" ] || echo "file $f"; done
if grep -qsEv '^(user:root@pam:.*)?$' user.cfg; then echo file user.cfg; fi
if [ -d {LOCK} ]; then echo locked; fi
"""
# The first certificate in the file is pveproxy's own. A private key in the same file never leaves the node.
_CERTIFICATE = """
f=/etc/pve/local/pveproxy-ssl.pem
[ -e $f ] || f=/etc/pve/local/pve-ssl.pem
sed -n '/-BEGIN CERTIFICATE-/,/-END CERTIFICATE-/p; /-END CERTIFICATE-/q' $f
"""
SOURCES = (
    health.NAMES,
    network.INTERFACES_SOURCE,
    health.COROSYNC_VERSION,
    health.AUTHKEY,
    health.NTP,
    Source("ssh-keys", _KEY_FILES, 2, needs_pmxcfs=True, quick=True),
    Source("cluster-files", _CLUSTER_FILES, 2, needs_pmxcfs=True, quick=True),
    replication.STORAGES_SOURCE,
    Source("api-fingerprint", _CERTIFICATE, 3, needs_pmxcfs=True, quick=True),
    Source("free", least_free("/var/lib/pve-cluster"), 2, quick=True),
    guest_configs.TASKS_SOURCE,
    health.HOST_KEY_SOURCE,
)


def parse_preflight(answers: Answers) -> PreflightFacts:
    """Return the state of the node before a cluster is created or a node joins."""
    return PreflightFacts(
        names=health.names(answers),
        interfaces=answers.read("interfaces", "ip addr", ip_addr.read),
        corosync_version=health.corosync_version(answers),
        authkey=health.authkey(answers),
        synchronised=health.synchronised(answers),
        keys=answers.read("ssh-keys", "/root/.ssh, /etc/ssh", _keys),
        files=answers.read("cluster-files", "/etc/pve", _files),
        storages=replication.storages(answers),
        fingerprint=answers.read("api-fingerprint", "pve-ssl.pem", _fingerprint, absent=("No such file",)),
        free=answers.read("free", "df", free_bytes),
        tasks=guest_configs.tasks(answers),
    )


def _keys(text: str) -> SshKeys:
    user, host, accepted, known = "", [], set(), []
    for line in text.splitlines():
        label, _, rest = line.partition(" ")
        key = _KEY.search(rest)
        if label == "user":
            user = rest
        elif label == "host" and key:
            host.append(key[1])
        elif label == "accepts" and key:
            accepted.add(key[1])
        elif label == "knows" and key:
            known.append(rest)
    if not host:
        raise ParseError("ssh-keys", "no SSH host key found", excerpt=text[:80])
    return SshKeys(user, tuple(host), frozenset(accepted), tuple(known))


def _files(text: str) -> ClusterFiles:
    lines = [line.partition(" ") for line in text.splitlines()]
    if not any(kind in ("node", "new") for kind, _, _ in lines):
        raise ParseError("cluster-files", "no node directory found in /etc/pve", excerpt=text[:80])
    return ClusterFiles(
        nodes=tuple(name for kind, _, name in lines if kind == "node"),
        configured=tuple(name for kind, _, name in lines if kind == "file"),
        locked=any(kind == "locked" for kind, _, _ in lines),
    )


def _fingerprint(text: str) -> str:
    """Return the SHA-256 of a certificate as openssl prints it."""
    match = _PEM.match(text)
    if match is None:
        raise ParseError("pve-ssl.pem", "no certificate found", excerpt=text[:80])
    try:
        return sha256(b64decode(match[1])).digest().hex(":").upper()
    except ValueError as error:
        raise ParseError("pve-ssl.pem", f"invalid certificate: {error}", excerpt=text[:80]) from error


PREFLIGHT = ParsedSection("preflight", SOURCES, parse_preflight)
"""What a node needs to join a cluster or accept a new node: names, addresses, keys, storages and leftovers."""
