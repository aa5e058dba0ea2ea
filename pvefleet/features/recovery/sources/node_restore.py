"""The progress of ``node.restore`` on a node, and the volumes of held guests that the node can see."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from parsers.errors import ParseError
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts.guests.held import RECORD
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Answers, Source, from_json, values_by_label
from pvefleet.features.guests.sources.rebuild import ORIGIN, ORIGIN_SOURCE

DIRECTORY = "/var/lib/pvefleet/restore"


@dataclass(frozen=True, slots=True)
class RestoreState:
    """What :mod:`.recovery.node_restore.node_program` has recorded on a node, and what it would find there.

    Attributes:
        hostname: the kernel's hostname.
        origin: the fingerprint in :data:`ORIGIN`; empty if there is no such file.
        programs: which of the optional programs that a restore may need are installed.
        has_payload: whether the files from the backup are staged.
        attempt: identifies the run that staged them; empty if no restore has started.
        stages: the stages that are complete.
        notes: what the stages could not restore.
    """

    hostname: str
    origin: str
    programs: frozenset[str]
    has_payload: bool
    attempt: str = ""
    stages: frozenset[str] = frozenset()
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class VisibleVolumes:
    """The volumes of each storage that responded, and the devices and non-empty bind mounts that exist."""

    by_storage: Mapping[str, frozenset[str]]
    paths: frozenset[str]


_STATE = f"""\
uname -n
for program in ovs-vsctl corosync-qdevice; do ! command -v $program >/dev/null || printf '%s ' $program; done
echo
[ ! -e {DIRECTORY}/payload.json ] || printf staged
echo
[ ! -e {DIRECTORY}/state.json ] || cat {DIRECTORY}/state.json
"""

_LIST_SECONDS = 60
_VOLUMES = shell_script(__package__, "held_volumes.sh", RECORD=RECORD, LIST_SECONDS=_LIST_SECONDS)


def _first_line(text: str) -> str:
    return text.strip().partition("\n")[0]


def _parse_state(answers: Answers) -> Seen[RestoreState]:
    origin = answers.read("restore-origin", f"/etc/pve/{ORIGIN}", _first_line).or_none or ""

    def parse(text: str) -> RestoreState:
        lines = text.split("\n", 3)
        if len(lines) < 4:
            raise ParseError("restore-state", "expected the hostname and three more lines", excerpt=text[:80])
        host = (lines[0], origin, frozenset(lines[1].split()), bool(lines[2]))

        def with_record(record: Any) -> RestoreState:
            return RestoreState(*host, record["attempt"], frozenset(record["stages"]), tuple(record["notes"]))

        return from_json("restore-state", lines[3], with_record) if lines[3] else RestoreState(*host)

    return answers.read("restore-state", f"{DIRECTORY}/state.json", parse)


def _volumes(text: str) -> VisibleVolumes:
    reason = "expected a path, a storage or a volume"
    found = values_by_label("held-volumes", reason, ("path", "storage", "volume"), text)
    by_storage = {
        storage: frozenset(volume for volume in found["volume"] if volume.startswith(f"{storage}:"))
        for storage in found["storage"]
    }
    return VisibleVolumes(by_storage, frozenset(found["path"]))


RESTORE_STATE = ParsedSection(
    "restore-state", (Source("restore-state", _STATE, 3, quick=True), ORIGIN_SOURCE), _parse_state
)
"""The progress of ``node.restore`` on the node."""
HELD_VOLUMES = section_of(
    Source("held-volumes", _VOLUMES, _LIST_SECONDS + 20, needs_pmxcfs=True), "pvesm list", _volumes
)
"""The volumes on the storages that the node's guests use. It is empty unless a guest of the cluster is held."""
