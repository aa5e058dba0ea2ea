"""The output of corosync's tools, its configuration files, and whether it could restart."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from functools import lru_cache

from parsers import (
    corosync_cfgtool_n,
    corosync_cfgtool_s,
    corosync_cmapctl,
    corosync_conf,
    corosync_qdevice_tool,
    corosync_quorumtool,
)
from parsers.corosync_cfgtool_n import Reachability
from parsers.corosync_cfgtool_s import LinkStatus
from parsers.corosync_cmapctl import CmapDump
from parsers.corosync_conf import CorosyncConf
from parsers.corosync_qdevice_tool import QdeviceStatus
from parsers.corosync_quorumtool import QuorumStatus
from parsers.errors import ParseError
from pvefleet.facts.guests.room import free_bytes, least_free
from pvefleet.facts.host import health
from pvefleet.facts.host.health import ConfigTest
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection, Section
from pvefleet.facts.sources import Answers, Source, read_once, scaled_timeout


@dataclass(frozen=True, slots=True)
class ConfFile:
    """One copy of corosync.conf, with the SHA-256 of its bytes in hex."""

    digest: str
    conf: CorosyncConf


@dataclass(frozen=True, slots=True)
class CorosyncFacts:
    """The start time of the corosync process in clock ticks since boot, which changes with every restart."""

    started: Seen[int]


@dataclass(frozen=True, slots=True)
class CorosyncStart:
    """The facts that decide whether corosync could restart.

    Attributes:
        authkey: SHA-256 of ``/etc/corosync/authkey``, in hex.
        free_disk: free bytes on the fullest file system on which corosync and pmxcfs keep their files.
        free_shm: free bytes in ``/dev/shm``, through which all clients talk to corosync.
    """

    conf_test: Seen[ConfigTest]
    authkey: Seen[str]
    free_disk: Seen[int]
    free_shm: Seen[int]


_NO_DEVICE = 97
"""The source's exit status if no QDevice is configured; the tool itself exits 0, 1 or 3."""

_STATE = ("config.", "runtime.config.", "runtime.members.", "runtime.votequorum.", "totem.")
_SETTINGS = ("logging.", "nodelist.", "quorum.")
"""Prefixes of cmap keys. corosync-cmapctl makes two requests per key, and a nodelist of 16 nodes has a hundred keys."""

# Field 22 of stat is the 20th after the command name, which may contain spaces. The PID file may be stale.
_START_TICK = """
read -r pid </run/corosync.pid && read -r name <"/proc/$pid/comm" && [ "$name" = corosync ] &&
  read -r stat <"/proc/$pid/stat" && set -- ${stat##*) } && echo "${20}"
"""
_QDEVICE = f"""
while read -r key rest; do
  case $key$rest in 'device{{'*) timeout -k 1 {scaled_timeout(2)} corosync-qdevice-tool -s; return ;; esac
done </etc/corosync/corosync.conf
return {_NO_DEVICE}
"""
_FREE_DISK = least_free("/var/lib/corosync", "/var/lib/pve-cluster", "/etc/corosync")

QUORUM_SOURCES = (
    # -i avoids node names, which cost one request per node and nodelist line: half of the time with 16 nodes.
    Source("quorum", "corosync-quorumtool -s -p -i", 3),
    Source("conf-local", "cat /etc/corosync/corosync.conf", 2, quick=True),
    Source("qdevice", _QDEVICE, 4, quick=True, inline=True),
    Source("conf-cluster", read_once("/etc/pve/corosync.conf"), 2, needs_pmxcfs=True, quick=True),
)
SOURCES = (
    *QUORUM_SOURCES,
    Source("links", "corosync-cfgtool -s", 3),
    Source("cmap", f"corosync-cmapctl {' '.join(_STATE)}", 3),
)
SETTINGS_SOURCES = (Source("cmap", f"corosync-cmapctl {' '.join((*_STATE, *_SETTINGS))}", 3),)
REACH_SOURCES = (Source("reach", "corosync-cfgtool -n", 3),)
PROCESS_SOURCES = (Source("corosync-start", _START_TICK, 2, quick=True),)
START_SOURCES = (
    health.CONF_TEST,
    health.AUTHKEY,
    Source("corosync-room", _FREE_DISK, 2, quick=True),
    Source("corosync-shared", least_free("/dev/shm"), 2, quick=True),
)

_NO_FILE = ("No such file or directory",)


def quorum(answers: Answers) -> Seen[QuorumStatus]:
    """Parse ``corosync-quorumtool -s -p``, which prints a complete answer and exits 2 if there is no quorum."""
    return answers.read("quorum", "corosync-quorumtool -s -p", corosync_quorumtool.read, exits=(0, 2))


def links(answers: Answers) -> Seen[LinkStatus]:
    """Parse ``corosync-cfgtool -s``: every link to every node, including links that are down."""
    return answers.read("links", "corosync-cfgtool -s", corosync_cfgtool_s.read)


def reach(answers: Answers) -> Seen[Reachability] | None:
    """Parse ``corosync-cfgtool -n``: the addresses and MTU of links to reachable nodes. None if it was not run."""
    return answers.read_if_requested("reach", "corosync-cfgtool -n", corosync_cfgtool_n.read)


def cmap(answers: Answers) -> Seen[CmapDump]:
    """Parse ``corosync-cmapctl``: corosync's runtime settings and every member's config version."""
    return answers.read("cmap", "corosync-cmapctl", corosync_cmapctl.read)


def qdevice(answers: Answers) -> Seen[QdeviceStatus] | None:
    """Parse ``corosync-qdevice-tool -s``. Return None if the node's corosync.conf has no device."""
    answer = answers.by_name.get("qdevice")
    if answer is not None and answer.exit == _NO_DEVICE:
        return None
    return answers.read("qdevice", "corosync-qdevice-tool -s", corosync_qdevice_tool.read)


def conf_local(answers: Answers) -> Seen[ConfFile]:
    """Return ``/etc/corosync/corosync.conf``."""
    return answers.read("conf-local", "/etc/corosync/corosync.conf", _conf, absent=_NO_FILE)


def conf_cluster(answers: Answers) -> Seen[ConfFile]:
    """Return ``/etc/pve/corosync.conf``."""
    return answers.read("conf-cluster", "/etc/pve/corosync.conf", _conf, absent=_NO_FILE)


def parse_process(answers: Answers) -> CorosyncFacts:
    """Return the start time of the running corosync process."""
    return CorosyncFacts(answers.read("corosync-start", "/run/corosync.pid", _start_tick, absent=("No such file",)))


def parse_restart_facts(answers: Answers) -> CorosyncStart:
    """Return the result of ``corosync -t``, the digest of the authkey, and the free space."""
    return CorosyncStart(
        conf_test=health.conf_test(answers),
        authkey=health.authkey(answers),
        free_disk=answers.read("corosync-room", "df", free_bytes),
        free_shm=answers.read("corosync-shared", "df /dev/shm", free_bytes),
    )


def _start_tick(text: str) -> int:
    if not text.strip().isdigit():
        raise ParseError("corosync-start", "expected the start time of the process", excerpt=text[:80])
    return int(text)


@lru_cache(maxsize=8)
def _conf(text: str) -> ConfFile:
    """Parse corosync.conf. Cached, because all nodes have the same file and waiting steps poll it repeatedly."""
    return ConfFile(hashlib.sha256(text.encode()).hexdigest(), corosync_conf.read(text))


SETTINGS = Section("settings", SETTINGS_SOURCES)
"""All of corosync's runtime settings. BASE has only the totem settings and the values derived from them."""
REACH = Section("reach", REACH_SOURCES, notes_only=True)
"""The MTU of corosync's links, for reports. EVIDENCE reads the same source as one more sign of life."""
COROSYNC = ParsedSection("corosync", PROCESS_SOURCES, parse_process)
"""The start time of the corosync process, which shows whether corosync was restarted."""
COROSYNC_START = ParsedSection("corosync-start", START_SOURCES, parse_restart_facts)
"""Whether corosync could restart with its current configuration, authkey and free disk space."""
