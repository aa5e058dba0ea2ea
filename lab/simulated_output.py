"""Simulate a clock offset in the output of `date`, and network latency in the output of `ping`.

All nodes share one kernel, so their clocks cannot really differ, and their links are not really slow. Only these two
commands report the fault. Every message that shows such a setting labels it as simulated.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from lab.errors import LabError

_SETTINGS = "etc/pvelab/node.json"
_SHIM = """\
#!/bin/sh
# The lab simulates the output of this program. The real program is {name}.real.
exec /usr/bin/python3 -ISB /usr/lib/pvelab/main.py {name} "$@"
"""
_MAX_SKEW_SECONDS = 10 * 365 * 86400.0
_MAX_PING_MS = 60000.0


@dataclass(frozen=True, slots=True)
class SimulatedOutput:
    """The simulated values that one node reports.

    Attributes:
        date_skew: the seconds by which `date` is ahead, or behind if negative. 0 reports the real time.
        ping_ms: the round-trip time in milliseconds that `ping` reports. None reports the real one.
    """

    date_skew: float = 0.0
    ping_ms: float | None = None


def read_simulation(root: Path) -> SimulatedOutput:
    """Return the simulated values of the node whose root directory is *root*."""
    settings = _settings(root)
    return SimulatedOutput(date_skew=float(settings["date_skew"]), ping_ms=settings["ping_ms"])


def apply_simulation(root: Path, simulation: SimulatedOutput) -> None:
    """Set or clear the simulated values of a node. The node may be running.

    Raises:
        LabError: a value is out of range.
    """
    if abs(simulation.date_skew) > _MAX_SKEW_SECONDS:
        raise LabError(f"the clock offset must be at most ten years, not {simulation.date_skew:g} s")
    if simulation.ping_ms is not None and not 0 <= simulation.ping_ms <= _MAX_PING_MS:
        raise LabError(f"the round-trip time must be between 0 and {_MAX_PING_MS:g} ms, not {simulation.ping_ms:g}")
    settings = {**_settings(root), "date_skew": simulation.date_skew, "ping_ms": simulation.ping_ms}
    _replace(root / _SETTINGS, json.dumps(settings) + "\n", 0o644)
    _set_shim(root / "usr/bin/date", wanted=simulation.date_skew != 0)
    _set_shim(root / "usr/bin/ping", wanted=simulation.ping_ms is not None)


def _settings(root: Path) -> dict[str, Any]:
    return dict(json.loads((root / _SETTINGS).read_text()))


def _set_shim(program: Path, *, wanted: bool) -> None:
    """Replace a program with the shim, or restore the program. Both changes are atomic."""
    real = program.with_name(f"{program.name}.real")
    if wanted:
        if not real.exists():
            real.hardlink_to(program)
        _replace(program, _SHIM.format(name=program.name), 0o755)
    elif real.exists():
        real.replace(program)


def _replace(path: Path, text: str, mode: int) -> None:
    new = path.with_name(f".{path.name}.new")
    new.write_text(text)
    new.chmod(mode)
    new.replace(path)
