"""The marker that ``cluster.shutdown`` leaves on each node. The shutdown's details are in its run journal."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.facts.runs.held_run import FOLDER
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, expecting

MARKER_FILE = f"{FOLDER}/last-shutdown"
"""One line: ``RUN STATE BOOT_ID SECONDS [EARLIER_RUN...]``."""
WAIT_REASON_FILE = "/run/pvefleet-auto-start"
"""One line: what the automatic start is waiting for."""
MAX_WAIT_HOURS = 12
"""How long nodes may be powered on before a request for an automatic start expires."""


class StartState(StrEnum):
    """How far the start after a shutdown has come. If nodes disagree, the state that is listed later is valid."""

    MANUAL = "manual"
    """The operator must run ``cluster.start``."""
    REQUESTED = "requested"
    """The agent runs ``cluster.start`` as soon as the cluster is ready."""
    STARTING = "begun"
    """A ``cluster.start`` is in progress, or has not succeeded."""
    CANCELLED = "cancelled"
    """The automatic start was cancelled, because the operator has changed the cluster since the shutdown."""
    EXPIRED = "expired"
    """The cluster was not ready within :data:`MAX_WAIT_HOURS`."""
    DONE = "done"
    """The cluster was started, or the shutdown was undone or discarded."""


@dataclass(frozen=True, slots=True)
class ShutdownMarker:
    """One node's marker.

    Attributes:
        run: the ID of the shutdown's run.
        boot_id: the node's boot ID when the shutdown or, later, the start began.
        written: the node's time at that moment, in seconds since the epoch.
        earlier: the runs of earlier shutdowns whose start was still pending when this one began.
        waiting_for: why this node's agent has not started the cluster yet.
    """

    run: str
    state: StartState
    boot_id: str
    written: int
    earlier: tuple[str, ...] = ()
    waiting_for: str = ""


_NAME = "last-shutdown"
_READ = f"""\
for file in {MARKER_FILE} {WAIT_REASON_FILE}; do
  [ -s "$file" ] || return 0
  read -r line <"$file" || return
  printf '%s\\n' "$line"
done
"""


def _parse(text: str) -> ShutdownMarker | None:
    if not text.strip():
        return None
    line, _, reason = text.partition("\n")
    with expecting(_NAME, "expected a run, its state, a boot ID and a time", line):
        run, state, boot_id, written, *earlier = line.split()
        return ShutdownMarker(run, StartState(state), boot_id, int(written), tuple(earlier), reason.strip())


LAST_SHUTDOWN = section_of(Source(_NAME, _READ, 2, quick=True, inline=True), MARKER_FILE, _parse, notes_only=True)
"""The marker of the last cluster shutdown in which the node took part; None if there was none."""
