"""Measure how long native commands run on the lab's nodes, with wrappers that log each start and end time."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence

from benchmarks.commands import BenchError
from lab.client import Lab

_LOG = "/run/native-commands"
# The wrapper reads the uptime, which is the same on all nodes and needs no extra process that would distort the time.
_WRAPPER = f"""\
#!/bin/sh
read -r began _ </proc/uptime
ORIGINAL "$@"
code=$?
read -r ended _ </proc/uptime
echo "$began $ended" >>{_LOG}
exit $code
"""
# /usr/local/sbin comes first in every PATH.
_INSTALL = """\
text=$1; shift
for name; do
  original=$(command -v "$name") || exit
  printf %s "$text" | sed "s|ORIGINAL|$original|" >"/run/$name" || exit
  install -m 0755 "/run/$name" "/usr/local/sbin/$name" || exit
done
"""


def install_wrappers(lab: Lab, node: str, *names: str) -> None:
    """Wrap the named commands on a node, so that they log their start and end times."""
    _sh(lab, node, _INSTALL, _WRAPPER, *names)


def now() -> float:
    """Return the current time on the clock that the wrappers use."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def seconds(lab: Lab, nodes: Sequence[str], began: float, ended: float) -> float:
    """Return the seconds between two :func:`now` times during which a wrapped command ran on any of *nodes*."""
    texts = [_sh(lab, node, f"cat {_LOG} 2>/dev/null; true") for node in nodes]
    spans = [line.split() for text in texts for line in text.splitlines()]
    return covered(((float(start), float(end)) for start, end in spans), began, ended)


def covered(spans: Iterable[tuple[float, float]], began: float, ended: float) -> float:
    """Return the seconds between *began* and *ended* that at least one of *spans* covers."""
    total, reached = 0.0, began
    for start, end in sorted(spans):
        total += max(0.0, min(end, ended) - max(start, reached))
        reached = max(reached, end)
    return total


def _sh(lab: Lab, node: str, text: str, *arguments: str) -> str:
    status, out, err = lab.exec(node, ["/bin/sh", "-c", text, "native", *arguments])
    if status:
        raise BenchError(f"{node}: {err.decode(errors='replace').strip()}")
    return out.decode()
