"""A node's health: corosync's configuration test, keys, name resolution, services, link statistics and recent log."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace

from parsers import corosync_cmapctl
from parsers.corosync_cmapctl import KnetLink, knet_links
from parsers.errors import ParseError
from pvefleet.facts.host.services import STATES_SOURCE, UnitStatus, parse_unit_states
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection, Section
from pvefleet.facts.sources import Answers, Source, values_by_label, yes_or_no


@dataclass(frozen=True, slots=True)
class ConfigTest:
    """The result of ``corosync -t``: whether corosync could restart with the node's file, and if not, the error."""

    valid: bool
    error: str


@dataclass(frozen=True, slots=True)
class ResolvedName:
    """The addresses to which a name resolves on a node, in order; empty if it does not resolve."""

    name: str
    addresses: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class LinkDrop:
    """A link that corosync reported as down. Times are in seconds since the epoch by the node's clock.

    Attributes:
        peer: the node ID of the other end.
        at: when the link went down; None in a recording whose log has no timestamps.
        recovered_at: when the link came up again; None if the log does not show that.
    """

    peer: int
    link: int
    at: float | None = None
    recovered_at: float | None = None


@dataclass(frozen=True, slots=True)
class LinkTrouble:
    """Link failures, retransmits and corosync starts in the log of the last hour, and the ends of link tests."""

    drops: tuple[LinkDrop, ...]
    retransmits: int
    starts: tuple[float, ...] = ()
    tests: tuple[float, ...] = ()


@dataclass(frozen=True, slots=True)
class HealthFacts:
    """One node's health.

    Attributes:
        authkey: SHA-256 of /etc/corosync/authkey, in hex.
        names: the node's own name and every nodelist name, as this node resolves them.
        key_files: the files in which sshd looks for root's keys, in order.
        synchronised: whether the kernel reports that the clock is synchronized by NTP.
    """

    conf_test: Seen[ConfigTest]
    corosync_version: Seen[str]
    authkey: Seen[str]
    names: Seen[tuple[ResolvedName, ...]]
    units: Seen[Mapping[str, UnitStatus]]
    trouble: Seen[LinkTrouble]
    knet: Seen[tuple[KnetLink, ...]]
    key_files: Seen[tuple[str, ...]]
    synchronised: Seen[bool]


_CONF_INVALID = 8
_TIME = re.compile(r"(\d+\.\d+) ")
_LINK = re.compile(r"host: (\d+) link: (\d+) is (down|up)")

TEST_CONF = r"""
test_conf() (
  [ -f "$1" ] && [ -r "$1" ] || exec corosync -t -c "$1"
  status=0
  output=$({ cat "$1" && printf '\nlogging {\nto_syslog: no\n}\n'; } | corosync -t -c /dev/stdin 2>&1) || status=$?
  # A syntax error must name the real file and line.
  case $output in */dev/stdin*) exec corosync -t -c "$1" ;; esac
  [ -z "$output" ] || printf '%s\n' "$output" >&2
  exit "$status"
)
"""
"""A shell function that validates a file like ``corosync -t -c``, but does not log that corosync is exiting."""
CONF_TEST = Source("conf-test", f"{TEST_CONF}test_conf /etc/corosync/corosync.conf", 4)
AUTHKEY = Source("authkey", "sha256sum /etc/corosync/authkey", 2, quick=True)
COROSYNC_VERSION = Source("corosync-version", "corosync -v", 2, quick=True)
# The nodelist names come from the local corosync.conf, which is readable without pmxcfs. If all names resolve, getent
# prints the addresses in the order of the names, and the first line for each name has three columns.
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
# Older releases do not have this file, and the other nodes then use their own known_hosts files.
_HOST_KEYS = """
[ -e /etc/pve/local/ssh_known_hosts ] || exit 0
awk 'FILENAME ~ /known_hosts$/ {print "known", $2, $3; next} {print "own", $1, $2}' \\
  /etc/ssh/ssh_host_*_key.pub /etc/pve/local/ssh_known_hosts
"""
HOST_KEY_SOURCE = Source("host-key", _HOST_KEYS, 2, needs_pmxcfs=True, quick=True)
LINK_TESTS = "/run/pvefleet-link-tests"
"""The file in which ``cluster.test-link`` notes when it has unblocked a link."""
_LINK_MESSAGES = f"""\
[ ! -f {LINK_TESTS} ] || cat {LINK_TESTS}
{{ journalctl -u corosync --since '1 hour ago' -o short-unix --no-pager || echo failed; }} |
  awk '$0 == "failed" {{ exit 1 }} /host: [0-9]+ link: [0-9]+ is (down|up)|Retransmit List|Engine .* starting up/'
"""
_KEY_FILES = r"""
settings=$(sshd -T -C user=root,host=localhost,addr=127.0.0.1) || exit
printf '%s\n' "$settings" | sed -n 's/^authorizedkeysfile //p'
"""
SOURCES = (
    CONF_TEST,
    COROSYNC_VERSION,
    AUTHKEY,
    NAMES,
    STATES_SOURCE,
    Source("corosync-log", _LINK_MESSAGES, 5),
    Source("knet", "corosync-cmapctl -m stats", 3),
    Source("key-files", _KEY_FILES, 4),
    NTP,
    HOST_KEY_SOURCE,
)


def parse_health(answers: Answers) -> HealthFacts:
    """Return the health facts of one node."""
    return HealthFacts(
        conf_test=conf_test(answers),
        corosync_version=corosync_version(answers),
        authkey=authkey(answers),
        names=names(answers),
        units=parse_unit_states(answers),
        trouble=answers.read("corosync-log", "journalctl -u corosync", _trouble),
        knet=answers.read("knet", "corosync-cmapctl -m stats", lambda text: knet_links(corosync_cmapctl.read(text))),
        key_files=answers.read("key-files", "sshd -T", _key_files),
        synchronised=synchronised(answers),
    )


def conf_test(answers: Answers) -> Seen[ConfigTest]:
    """Return the result of ``corosync -t`` for the node's local corosync.conf."""

    def verdict(_text: str) -> ConfigTest:
        answer = answers.by_name["conf-test"]
        error_lines = answer.stderr.decode("utf-8", "replace").strip().splitlines()
        return ConfigTest(True, "") if answer.exit == 0 else ConfigTest(False, " ".join(error_lines[:3]))

    absent = ("Can't read file",)
    return answers.read("conf-test", "corosync -t", verdict, exits=(0, _CONF_INVALID), absent=absent)


def authkey(answers: Answers) -> Seen[str]:
    """Return the SHA-256 of the key that the node's corosync would start with, in hex."""
    return answers.read("authkey", "/etc/corosync/authkey", digest, absent=("No such file or directory",))


def corosync_version(answers: Answers) -> Seen[str]:
    """Return the installed version of corosync."""
    return answers.read("corosync-version", "corosync -v", _version)


def names(answers: Answers) -> Seen[tuple[ResolvedName, ...]]:
    """Return how the node resolves its own name, which comes first, and the names in its nodelist."""
    return answers.read("names", "getent ahosts", _names)


def synchronised(answers: Answers) -> Seen[bool]:
    """Return whether the kernel reports that the clock is synchronized by NTP."""
    return answers.read("ntp", "timedatectl", lambda text: yes_or_no("timedatectl", text))


def host_key_known(answers: Answers) -> Seen[bool] | None:
    """Return whether the other nodes know one of this node's host keys, or None if that was not requested.

    Proxmox VE's migration and replication use only ``/etc/pve/nodes/NAME/ssh_known_hosts``.
    """
    return answers.read_if_requested(HOST_KEY_SOURCE.name, "/etc/pve/local/ssh_known_hosts", _host_key_known)


def _host_key_known(text: str) -> bool:
    keys = values_by_label("host-key", "expected a host key or a known_hosts entry", ("own", "known"), text)
    return not keys["known"] or any(key in keys["known"] for key in keys["own"])


def _version(text: str) -> str:
    match = re.match(r"Corosync Cluster Engine, version '([^']+)'", text)
    if match is None:
        raise ParseError("corosync -v", "expected a version number", excerpt=text[:80])
    return match[1]


def digest(text: str) -> str:
    """Parse the output of ``sha256sum`` for one file."""
    match = re.match(r"([0-9a-f]{64})\s", text)
    if match is None:
        raise ParseError("sha256sum", "expected a SHA-256 digest", excerpt=text[:80])
    return match[1]


def _names(text: str) -> tuple[ResolvedName, ...]:
    rows = [line.split() for line in text.splitlines()]
    if not rows or not all(rows):
        raise ParseError("getent", "expected a hostname on each line", excerpt=text[:80])
    unique = {name: ResolvedName(name, tuple(addresses)) for name, *addresses in rows}
    return tuple(unique.values())


def _trouble(text: str) -> LinkTrouble:
    drops: list[LinkDrop] = []
    starts, tests = list[float](), list[float]()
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
                index = down.pop(link)
                drops[index] = replace(drops[index], recovered_at=at)
        elif "Retransmit List" in line:
            retransmits += 1
        elif at is not None:
            (tests if line.endswith(" link test") else starts).append(at)
    return LinkTrouble(tuple(drops), retransmits, tuple(starts), tuple(tests))


def _key_files(text: str) -> tuple[str, ...]:
    lines = text.splitlines()
    if len(lines) != 1:
        raise ParseError("sshd -T", "expected one AuthorizedKeysFile setting", excerpt=text[:80])
    return tuple(lines[0].split())


HOST_KEY = Section("host-key", (HOST_KEY_SOURCE,))
"""Whether the other nodes know one of this node's host keys. Replication and migration depend on that."""
HEALTH = ParsedSection("health", SOURCES, parse_health)
"""Additional facts for ``cluster.check``: keys, time synchronization, name resolution, services and sshd."""
