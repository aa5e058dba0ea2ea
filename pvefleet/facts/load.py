"""The load of a node, which tells a slow source from a hung one.

The load average alone cannot: it counts processes in state D, so a hung pmxcfs or NFS mount raises it on an idle node.
I/O pressure rises for the same reason. Only tasks that wait for a CPU, and stalls on memory, count as load here.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import isfinite

NAME = "load"
"""Name of the answer with the samples. Every facts script prints it, whichever sources it runs."""

_BUSY = 2
"""From this slowdown on, the timeouts of a node are extended."""
_OVERLOADED = 4
"""From this slowdown on, the load explains a source that misses even its extended timeout."""
_CPU_PRESSURE = 20.0
"""Percent of the last ten seconds. Below it, a long run queue is a short burst, such as another poll."""
_MEMORY_PRESSURE = 10
"""Percent of the last ten seconds in which all tasks stalled on memory. Each such share adds 1 to the slowdown."""

SAMPLE = f"""\
load=
sample_load() {{
  busy= cpus=0 cpu=- memory=-
  {{ read -r online </sys/devices/system/cpu/online && read -r average _ _ tasks _ </proc/loadavg; }} || return 0
  while [ -n "$online" ]; do
    range=${{online%%,*}}
    cpus=$((cpus + ${{range#*-}} - ${{range%-*}} + 1))
    online=${{online#"$range"}}; online=${{online#,}}
  done
  runnable=$((${{tasks%/*}} - 1))
  [ "$runnable" -lt $(({_BUSY} * cpus)) ] || busy=yes
  if read -r _ share _ </proc/pressure/cpu; then cpu=${{share#*=}}; fi
  if {{ read -r _ && read -r _ share _; }} </proc/pressure/memory; then
    memory=${{share#*=}}
    [ "${{memory%.*}}" -lt {_MEMORY_PRESSURE} ] || busy=yes
  fi
  load="$load$cpus $average $runnable $cpu $memory
"
}} 2>/dev/null
"""
"""Defines ``sample_load``, which starts no process. It appends a line to ``$load``, and sets ``$busy`` if the node may
be busy; :attr:`Load.is_busy` decides."""


@dataclass(frozen=True, slots=True)
class Load:
    """One sample of a node's load.

    Attributes:
        average: the load average of the last minute.
        runnable: tasks that run or wait for a CPU, without the one that took the sample.
        cpu_pressure, memory_pressure: percent of the last ten seconds; None without ``/proc/pressure``.
    """

    cpus: int
    average: float
    runnable: int
    cpu_pressure: float | None = None
    memory_pressure: float | None = None

    @property
    def slowdown(self) -> float:
        """About how many times longer a command takes than on the idle node."""
        if self.cpu_pressure is None:
            competing = min(self.average, self.runnable)
        else:
            competing = self.runnable if self.cpu_pressure >= _CPU_PRESSURE else 0
        return max(competing / self.cpus, 1 + (self.memory_pressure or 0.0) / _MEMORY_PRESSURE)

    @property
    def is_busy(self) -> bool:
        """Whether the node's sources need longer timeouts."""
        return self.slowdown >= _BUSY

    @property
    def is_overloaded(self) -> bool:
        """Whether the load explains a source that timed out."""
        return self.slowdown >= _OVERLOADED


def highest(samples: bytes) -> Load | None:
    """Return the sample with the highest slowdown, or None if there is no valid sample."""
    parsed = (_parse(line) for line in samples.decode("ascii", "replace").splitlines())
    return max((sample for sample in parsed if sample), key=lambda sample: sample.slowdown, default=None)


def _parse(line: str) -> Load | None:
    try:
        cpus, average, runnable, *shares = line.split()
        cpu, memory = (None if share == "-" else float(share) for share in shares)
        sample = Load(int(cpus), float(average), int(runnable), cpu, memory)
        return sample if isfinite(sample.slowdown) else None
    except (ValueError, ArithmeticError):
        return None
