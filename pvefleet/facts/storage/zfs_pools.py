"""The state of a node's imported ZFS pools. It comes from the kernel's kstat, which takes no lock."""

from __future__ import annotations

import re
from collections.abc import Mapping

from pvefleet.facts.observation import Seen
from pvefleet.facts.sources import Answers, Source, matching_lines

ONLINE, DEGRADED = "ONLINE", "DEGRADED"
_STATE = re.compile(r"(?P<state>[A-Z]+) (?P<pool>.+)")


def for_each_pool(command: str) -> str:
    """Return shell text that runs *command* with ``$pool`` and ``$state`` set.

    ``zpool import`` creates a temporary pool whose name starts with a dollar sign. A pool is TRANSITIONING while it is
    imported or exported.
    """
    return f"""\
for kstat in /proc/spl/kstat/zfs/[A-Za-z]*/state; do
  {{ read -r state <"$kstat"; }} 2>/dev/null && [ "$state" != TRANSITIONING ] || continue
  pool=${{kstat%/state}}
  pool=${{pool##*/}}
  {command}
done
"""


STATES_SOURCE = Source("pool-states", for_each_pool('echo "$state $pool"'), 2, quick=True, inline=True)


def imported_pools(answers: Answers) -> Seen[Mapping[str, str]]:
    """Return the state of each imported pool, by name."""
    return answers.read(STATES_SOURCE.name, "/proc/spl/kstat/zfs", _states)


def _states(text: str) -> Mapping[str, str]:
    rows = matching_lines("kstat", "expected the state and name of a pool", _STATE, text.splitlines())
    return {row["pool"]: row["state"] for row in rows}
