"""Ceph's status, and whether a node's OSDs and monitors can be stopped.

Only nodes that run OSDs or monitors query Ceph, so a cluster without Ceph pays nothing. ``ceph`` waits for monitors
forever, so each command has a timeout and all commands run in parallel.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers import ceph_osd_dump, ceph_osd_ok_to_stop, ceph_osd_tree, ceph_status
from parsers.ceph_osd_dump import OsdDump
from parsers.ceph_osd_ok_to_stop import OkToStop
from parsers.ceph_osd_tree import CrushHost
from parsers.ceph_status import CephStatus
from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source, matching_lines

NOOUT_KEY = "pvefleet/noout"
"""The config-key that records which of our runs set ``noout``. The flag itself has no owner."""

_SECONDS = 10.0
_BUSY = 16
"""EBUSY: Ceph refuses."""
_UNKNOWN = 11
"""EAGAIN: Ceph cannot decide now."""
_NO_KEY = 2
"""ENOENT."""


@dataclass(frozen=True, slots=True)
class CephDaemons:
    """The OSDs and monitors of one node, by their Ceph IDs."""

    osds: tuple[int, ...]
    monitors: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class CephFacts:
    """What one node reports about Ceph. Only nodes with a monitor query the cluster-wide state.

    Attributes:
        noout_by: the run that has set ``noout``; empty if no run has.
        hosts: the hosts of the CRUSH map. It also has the OSDs whose disk was already dead when their node booted.
    """

    daemons: Seen[CephDaemons]
    status: Seen[CephStatus] | None = None
    osds: Seen[OsdDump] | None = None
    noout_by: Seen[str] | None = None
    hosts: Seen[tuple[CrushHost, ...]] | None = None


@dataclass(frozen=True, slots=True)
class CephStop:
    """Ceph's answers on whether the node's daemons can be stopped.

    Attributes:
        osds: None if the node has no OSD.
        monitors: why the monitors must keep running, or empty if they can be stopped; None if the node has no monitor.
    """

    osds: Seen[OkToStop] | None
    monitors: Seen[str] | None


# A removed OSD or monitor may leave an empty directory behind.
_DAEMONS = """cd /var/lib/ceph 2>/dev/null || exit 0
for one in osd/*/whoami mon/*/store.db; do
  [ ! -e "$one" ] || { name=${one%/*}; echo "${one%%/*} ${name#*-}"; }
done"""


def _if_daemons_exist(mark: str, command: str) -> str:
    """Return shell text that runs *command* if the node has daemons matching *mark*, with their IDs in ``$@``."""
    return f"""for one in /var/lib/ceph/{mark}; do
  [ -e "$one" ] || exit 0
  one=${{one%/*}} one=${{one##*/}}
  set -- "$@" "${{one#*-}}"
done
exec ceph {command}"""


_OSDS, _MONITORS = "osd/*/whoami", "mon/*/store.db"
_DAEMON = re.compile(r"osd (?P<osd>\d+)|mon (?P<monitor>.+)")
_DAEMONS_SOURCE = Source("ceph-daemons", _DAEMONS, 2, quick=True)
SOURCES = (
    _DAEMONS_SOURCE,
    Source("ceph-status", _if_daemons_exist(_MONITORS, "status --format json"), _SECONDS, needs_pmxcfs=True),
    Source("ceph-osds", _if_daemons_exist(_MONITORS, "osd dump --format json"), _SECONDS, needs_pmxcfs=True),
    Source("ceph-tree", _if_daemons_exist(_MONITORS, "osd tree --format json"), _SECONDS, needs_pmxcfs=True),
    Source("ceph-noout", _if_daemons_exist(_MONITORS, f"config-key get {NOOUT_KEY}"), _SECONDS, needs_pmxcfs=True),
)
STOP_SOURCES = (
    _DAEMONS_SOURCE,
    Source(
        "ceph-stop-osds", _if_daemons_exist(_OSDS, 'osd ok-to-stop "$@" --format json'), _SECONDS, needs_pmxcfs=True
    ),
    Source("ceph-stop-monitors", _if_daemons_exist(_MONITORS, 'mon ok-to-stop "$@" 2>&1'), _SECONDS, needs_pmxcfs=True),
)


def parse_ceph(answers: Answers) -> CephFacts:
    """Return what the node reports about Ceph."""
    daemons = _daemons(answers)
    if daemons.or_none and not daemons.value.monitors:
        return CephFacts(daemons)
    return CephFacts(
        daemons=daemons,
        status=answers.read("ceph-status", "ceph status", ceph_status.read),
        osds=answers.read("ceph-osds", "ceph osd dump", ceph_osd_dump.read),
        noout_by=_noout_by(answers),
        hosts=answers.read("ceph-tree", "ceph osd tree", ceph_osd_tree.read),
    )


def _noout_by(answers: Answers) -> Seen[str]:
    answer = answers.by_name.get("ceph-noout")
    command = f"ceph config-key get {NOOUT_KEY}"
    if answer and answer.exit == _NO_KEY and b"ENOENT" in answer.stderr:
        return Seen(command, "")
    return answers.read("ceph-noout", command, str.strip)


def parse_ceph_stop(answers: Answers) -> CephStop:
    """Return whether the node's Ceph daemons can be stopped."""
    daemons, refused = _daemons(answers).or_none, (0, _BUSY, _UNKNOWN)
    osds = answers.read("ceph-stop-osds", "ceph osd ok-to-stop", ceph_osd_ok_to_stop.read, exits=refused)
    monitors = answers.read("ceph-stop-monitors", "ceph mon ok-to-stop", _refusal, exits=refused)
    return CephStop(
        osds=osds if daemons is None or daemons.osds else None,
        monitors=monitors if daemons is None or daemons.monitors else None,
    )


def _daemons(answers: Answers) -> Seen[CephDaemons]:
    return answers.read("ceph-daemons", "/var/lib/ceph", _parse_daemons)


def _parse_daemons(text: str) -> CephDaemons:
    rows = list(matching_lines("ceph", "expected an OSD or a monitor", _DAEMON, text.splitlines()))
    osds = sorted(int(row["osd"]) for row in rows if row["osd"])
    return CephDaemons(tuple(osds), tuple(sorted(row["monitor"] for row in rows if row["monitor"])))


def _refusal(text: str) -> str:
    """Return why the monitors must keep running, or an empty string if they can be stopped.

    Approval is recognized by its text, because Ceph also exits 0 when it only reports that a monitor is unknown.
    """
    output = text.strip()
    if "quorum should be preserved" in output:
        return ""
    if "not enough monitors" in output:
        return output.rpartition("\n")[2].removeprefix("Error EBUSY: ")
    raise ParseError("ceph mon ok-to-stop", "unrecognized result", excerpt=output[:80])


CEPH = ParsedSection("ceph", SOURCES, parse_ceph)
"""Ceph's monitors, OSDs, placement groups and flags. Ceph is queried only on nodes that run a Ceph daemon."""
CEPH_STOP = ParsedSection("ceph-stop", STOP_SOURCES, parse_ceph_stop)
"""Whether Ceph reports that each node's OSDs and monitors can be stopped now."""
