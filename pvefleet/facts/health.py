"""HEALTH: configuration test, keys, names, services, link statistics and the log of the last hour."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from parsers import corosync_cmapctl
from parsers.corosync_cmapctl import KnetLink, knet_links
from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection, Section
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class ConfigTest:
    """What ``corosync -t`` says of the node's corosync.conf: would a restart survive? If not, with its complaint."""

    valid: bool
    said: str


@dataclass(frozen=True, slots=True)
class Resolved:
    """What a name resolves to on a node, in order; no address where it does not resolve."""

    name: str
    addresses: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class LinkDrop:
    """A link that was reported down. Times are in seconds since the epoch, by the node's own clock.

    Attributes:
        peer: node id of its other end.
        at: None where a log without times was recorded.
        back: when it was up again; None where the log does not say so.
    """

    peer: int
    link: int
    at: float | None = None
    back: float | None = None


@dataclass(frozen=True, slots=True)
class LinkTrouble:
    """What corosync's log says of the last hour: links that were down and its own starts, the oldest first."""

    drops: tuple[LinkDrop, ...]
    retransmits: int
    starts: tuple[float, ...] = ()


@dataclass(frozen=True, slots=True)
class HealthFacts:
    """One node's health.

    Attributes:
        authkey: SHA-256 of /etc/corosync/authkey, in hex.
        names: the node's own name and every nodelist name, as this node resolves them.
        key_files: the files in which sshd looks for root's keys, in order.
        synchronised: is the clock kept by NTP, by the kernel's own word?
    """

    conf_test: Seen[ConfigTest]
    corosync_version: Seen[str]
    authkey: Seen[str]
    names: Seen[tuple[Resolved, ...]]
    units: Seen[tuple[tuple[str, str], ...]]
    trouble: Seen[LinkTrouble]
    knet: Seen[tuple[KnetLink, ...]]
    key_files: Seen[tuple[str, ...]]
    synchronised: Seen[bool]


UNITS = ("corosync", "pve-cluster", "pve-ha-crm", "pve-ha-lrm", "pvescheduler", "pvestatd", "watchdog-mux")
_CONF_INVALID = 8
_TIME = re.compile(r"(\d+\.\d+) ")
_LINK = re.compile(r"host: (\d+) link: (\d+) is (down|up)")

CONF_TEST = Source("conf-test", "corosync -t -c /etc/corosync/corosync.conf", 4)
AUTHKEY = Source("authkey", "sha256sum /etc/corosync/authkey", 2, quick=True)
COROSYNC_VERSION = Source("corosync-version", "corosync -v", 2, quick=True)
# The nodelist's names come from the local copy: it can be read without pmxcfs. Where all of them have addresses, these
# come in the order of the names: each name's first with three words.
_RESOLVE = r"""
read -r own </proc/sys/kernel/hostname
set -- ${own%%.*} $(sed -n 's/^[[:space:]]*name:[[:space:]]*//p' /etc/corosync/corosync.conf 2>/dev/null)
if all=$(getent ahosts "$@"); then
  echo "$all" | awk -v names="$*" '
    BEGIN {split(names, name, " ")}
    NF > 2 {if (n++) print ""; printf "%s", name[n]; split("", seen)}
    !seen[$1]++ {printf " %s", $1}
    END {print ""}'
  exit
fi
for n; do echo "$n" $(getent ahosts "$n" | awk '!seen[$1]++ {print $1}'); done
"""
NAMES = Source("names", _RESOLVE, 4)
NTP = Source("ntp", "timedatectl show -p NTPSynchronized --value", 4)
# Without that file, as an older release leaves it, the others go by files of their own.
_HOST_KEYS = """
[ -e /etc/pve/local/ssh_known_hosts ] || exit 0
awk 'FILENAME ~ /known_hosts$/ {print "known", $2, $3; next} {print "own", $1, $2}' \\
  /etc/ssh/ssh_host_*_key.pub /etc/pve/local/ssh_known_hosts
"""
HOST_KEY_SOURCE = Source("host-key", _HOST_KEYS, 2, needs_pmxcfs=True, quick=True)
SOURCES = (
    CONF_TEST,
    COROSYNC_VERSION,
    AUTHKEY,
    NAMES,
    Source("units", f"systemctl is-active {' '.join(UNITS)}; true", 4),
    Source(
        "corosync-log",
        "journalctl -u corosync --since '1 hour ago' -o short-unix --no-pager"
        " | grep -E 'host: [0-9]+ link: [0-9]+ is (down|up)|Retransmit List|Engine .* starting up'; true",
        5,
    ),
    Source("knet", "corosync-cmapctl -m stats", 3),
    Source("key-files", "sshd -T -C user=root,host=localhost,addr=127.0.0.1 | sed -n 's/^authorizedkeysfile //p'", 4),
    NTP,
    HOST_KEY_SOURCE,
)


def health(answers: Answers) -> HealthFacts:
    """Return everything the checks look at on one node."""
    return HealthFacts(
        conf_test=conf_test(answers),
        corosync_version=corosync_version(answers),
        authkey=authkey(answers),
        names=names(answers),
        units=answers.read("units", "systemctl is-active", _units),
        trouble=answers.read("corosync-log", "journalctl -u corosync", _trouble),
        knet=answers.read("knet", "corosync-cmapctl -m stats", lambda text: knet_links(corosync_cmapctl.read(text))),
        key_files=answers.read("key-files", "sshd -T", _key_files),
        synchronised=synchronised(answers),
    )


def conf_test(answers: Answers) -> Seen[ConfigTest]:
    """Return what ``corosync -t`` says of the node's own file."""

    def verdict(_text: str) -> ConfigTest:
        answer = answers.by_name["conf-test"]
        said = answer.stderr.decode("utf-8", "replace").strip().splitlines()
        return ConfigTest(True, "") if answer.exit == 0 else ConfigTest(False, " ".join(said[:3]))

    absent = ("Can't read file",)
    return answers.read("conf-test", "corosync -t", verdict, exits=(0, _CONF_INVALID), absent=absent)


def authkey(answers: Answers) -> Seen[str]:
    """Return the SHA-256 of the key that the node's corosync would start with, in hex."""
    return answers.read("authkey", "/etc/corosync/authkey", digest, absent=("No such file or directory",))


def corosync_version(answers: Answers) -> Seen[str]:
    """Return the version of corosync that is installed."""
    return answers.read("corosync-version", "corosync -v", _version)


def names(answers: Answers) -> Seen[tuple[Resolved, ...]]:
    """Return what the node's own name, which comes first, and those of its nodelist resolve to there."""
    return answers.read("names", "getent ahosts", _names)


def synchronised(answers: Answers) -> Seen[bool]:
    """Return whether NTP keeps the clock, by the kernel's own word."""
    return answers.read("ntp", "timedatectl", _synchronised)


def host_key_known(answers: Answers) -> Seen[bool] | None:
    """Return whether the others know the machine by a host key that it has; None where that was not asked for.

    Proxmox VE's migrations and replication go by ``/etc/pve/nodes/NAME/ssh_known_hosts`` alone.
    """
    if HOST_KEY_SOURCE.name not in answers.by_name:
        return None
    return answers.read(HOST_KEY_SOURCE.name, "/etc/pve/local/ssh_known_hosts", _host_key_known)


def _host_key_known(text: str) -> bool:
    keys: dict[str, set[str]] = {"own": set(), "known": set()}
    for line in text.splitlines():
        whose, _, key = line.partition(" ")
        if whose not in keys:
            raise ParseError("host-key", "expected a host key or a known_hosts entry", excerpt=line[:80])
        keys[whose].add(key)
    return not keys["known"] or bool(keys["own"] & keys["known"])


def _version(text: str) -> str:
    match = re.match(r"Corosync Cluster Engine, version '([^']+)'", text)
    if match is None:
        raise ParseError("corosync -v", "expected a version number", excerpt=text[:80])
    return match[1]


def digest(text: str) -> str:
    """Read what ``sha256sum`` prints of one file."""
    match = re.match(r"([0-9a-f]{64})\s", text)
    if match is None:
        raise ParseError("sha256sum", "expected a SHA-256 digest", excerpt=text[:80])
    return match[1]


def _names(text: str) -> tuple[Resolved, ...]:
    rows = [line.split() for line in text.splitlines()]
    if not rows or not all(rows):
        raise ParseError("getent", "expected a hostname on each line", excerpt=text[:80])
    unique = {name: Resolved(name, tuple(addresses)) for name, *addresses in rows}
    return tuple(unique.values())


def _units(text: str) -> tuple[tuple[str, str], ...]:
    states = text.split()
    if len(states) != len(UNITS):
        raise ParseError("systemctl is-active", f"expected {len(UNITS)} states", excerpt=text[:80])
    return tuple(zip(UNITS, states, strict=True))


def _trouble(text: str) -> LinkTrouble:
    drops: list[LinkDrop] = []
    starts: list[float] = []
    down: dict[tuple[int, int], int] = {}
    retransmits = 0
    for line in text.splitlines():
        time = _TIME.match(line)
        at = float(time[1]) if time else None
        if match := _LINK.search(line):
            link = int(match[1]), int(match[2])
            if match[3] == "down":
                down[link] = len(drops)
                drops.append(LinkDrop(*link, at))
            elif link in down:
                place = down.pop(link)
                drops[place] = replace(drops[place], back=at)
        elif "Retransmit List" in line:
            retransmits += 1
        elif at is not None:
            starts.append(at)
    return LinkTrouble(tuple(drops), retransmits, tuple(starts))


def _key_files(text: str) -> tuple[str, ...]:
    lines = text.splitlines()
    if len(lines) != 1:
        raise ParseError("sshd -T", "expected one AuthorizedKeysFile setting", excerpt=text[:80])
    return tuple(lines[0].split())


def _synchronised(text: str) -> bool:
    word = text.strip()
    if word not in ("yes", "no"):
        raise ParseError("timedatectl", "expected yes or no", excerpt=text[:80])
    return word == "yes"


HOST_KEY = Section("host-key", (HOST_KEY_SOURCE,))
"""Whether the other nodes know one of this node's host keys. Replication and migration depend on that."""
HEALTH = ParsedSection("health", SOURCES, health)
"""Additional facts for ``cluster.check``: keys, time synchronization, name resolution, services and sshd."""
