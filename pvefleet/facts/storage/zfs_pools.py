"""The state of a node's imported ZFS pools. It comes from the kernel's kstat, which takes no lock."""

from __future__ import annotations

from collections.abc import Mapping

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.sources import Answers, Source

ONLINE, DEGRADED = "ONLINE", "DEGRADED"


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
    states = {}
    for line in text.splitlines():
        state, _, pool = line.partition(" ")
        if not (state.isalpha() and state.isupper() and pool):
            raise ParseError("kstat", "expected the state and name of a pool", excerpt=line[:80])
        states[pool] = state
    return states
