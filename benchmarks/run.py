"""The implementation of `inv bench`, which runs all benchmarks, or one selected by name."""

from __future__ import annotations

import os
import platform
import signal
import subprocess
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path

from benchmarks import (
    agent,
    connection,
    drain,
    engine,
    failover,
    firewall,
    growth,
    guest_restore,
    guest_start,
    large,
    membership,
    parsing,
    preflight,
    restart,
    snapshots,
    startup,
    status,
)
from benchmarks.commands import ROOT, BenchError
from benchmarks.labs import running
from benchmarks.other_tools import VENV, install
from benchmarks.plan import Plan, quick, thorough
from benchmarks.report import Results, format_details, format_summary, updated_page
from lab.client import Lab
from lab.errors import LabError

RESULTS = ROOT / "benchmarks" / "results.md"
WITHOUT_LAB: Mapping[str, Callable[[Plan], Results]] = {
    "startup": startup.measure,
    "parsing": parsing.measure,
    "large": large.measure,
    "growth": growth.measure,
    "firewall": firewall.measure,
    "engine": engine.measure,
}
IN_LAB: Mapping[str, Callable[[Lab, Path, Plan], Results]] = {
    "connection": connection.measure,
    "status": status.measure,
    "restart": restart.measure,
    "guest-start": guest_start.measure,
    "snapshots": snapshots.measure,
    "guest-restore": guest_restore.measure,
    "agent": agent.measure,
    "drain": drain.measure,
    "failover": failover.measure,
}
"""The benchmarks run in this order on each lab. Snapshots and failover are last on their labs, because the former
leaves its guests behind and the latter leaves a node powered off."""
WITH_OWN_LABS: Mapping[str, Callable[[Plan], Results]] = {
    "membership": membership.measure,
    "preflight": preflight.measure,
}
_LAB_SIZES: Mapping[str, tuple[int, ...]] = {
    "connection": (3,),
    "status": (3, 16, 32),
    "restart": (3, 5, 16),
    "snapshots": (4,),
    "guest-start": (4,),
    "guest-restore": (3,),
    "agent": (3, 16, 32),
    "drain": (3,),
    "failover": (3,),
}
"""The lab sizes, in nodes, on which each benchmark runs."""
_INSTALLED = ("fabric", "invoke", "paramiko", "cryptography")
_OTHER_TOOLS = ("asyncssh", "ClusterShell", "ansible-core")
_TIMEOUT = 30


def main(only: str = "", *, brief: bool = False) -> None:
    """Run the benchmarks and print the results. After a full run, also save them in results.md.

    Args:
        only: the name of the only benchmark to run; empty for all benchmarks.
        brief: use fewer rounds, and skip the large labs.

    Raises:
        BenchError: the benchmark is unknown, or a benchmark failed. The other results are still printed and saved.
    """
    names = (*WITHOUT_LAB, *IN_LAB, *WITH_OWN_LABS)
    if only and only not in names:
        raise BenchError(f"unknown benchmark {only}; choose from {', '.join(names)}")
    # Stop the lab and remove the temporary directories on SIGTERM too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    began = time.monotonic()
    _compile()
    install()
    plan = (quick if brief else thorough)(lambda line: print(f"[{time.monotonic() - began:4.0f} s] {line}", flush=True))
    run = _Run(plan, frozenset({only} if only else names))
    run.without_shared_lab(WITHOUT_LAB)
    for size in plan.sizes:
        run.in_lab(size)
    run.without_shared_lab(WITH_OWN_LABS)
    flags = " ".join([*(["--only", only] if only else []), *(["--quick"] if brief else [])])
    summary = format_summary(run.results, run.problems)
    details = format_details(_environment_section(f"inv bench {flags}".strip()), run.results)
    print(summary + details)
    if not flags:
        RESULTS.write_text(updated_page(RESULTS.read_text(encoding="utf-8"), summary, details), encoding="utf-8")
        print(f"written to {RESULTS.relative_to(ROOT)} after {time.monotonic() - began:.0f} s")
    if run.problems:
        raise BenchError("; ".join(run.problems))


class _Run:
    """Runs the selected benchmarks, and continues if one of them fails.

    Attributes:
        results: the results of the benchmarks that succeeded.
        problems: the name and the error of each benchmark that failed.
    """

    def __init__(self, plan: Plan, wanted: frozenset[str]) -> None:
        self._plan = plan
        self._wanted = wanted
        self.results: list[Results] = []
        self.problems: list[str] = []

    def without_shared_lab(self, benchmarks: Mapping[str, Callable[[Plan], Results]]) -> None:
        """Run the selected *benchmarks*, which need no lab or start their own."""
        for name, measure in benchmarks.items():
            if name in self._wanted:
                with self._recording_errors(name):
                    if not self._plan.budget:
                        raise BenchError("skipped because the time limit was reached")
                    self.results.append(measure(self._plan))

    def in_lab(self, size: int) -> None:
        """Start a lab of *size* nodes, and run the selected benchmarks that use this size."""
        names = [name for name in IN_LAB if name in self._wanted and size in _LAB_SIZES[name]]
        if not names:
            return
        if not self._plan.budget:
            self.problems.append(f"{size} nodes: skipped because the time limit was reached")
            return
        with self._recording_errors(f"{size} nodes"), running(size, self._plan) as (lab, directory):
            for name in names:
                with self._recording_errors(f"{name} on {size} nodes"):
                    self.results.append(IN_LAB[name](lab, directory, self._plan))

    @contextmanager
    def _recording_errors(self, label: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # One faulty benchmark must not discard the results of hours.
            if not isinstance(error, BenchError | LabError):
                traceback.print_exc()
            self._plan.report(f"{label}: {error}")
            self.problems.append(f"{label}: {error}")


def _compile() -> None:
    """Compile the sources, because fab and inv write no bytecode and stale bytecode would distort the timings."""
    packages = [ROOT / name for name in ("fabfile", "parsers", "pvefleet", "lab", "benchmarks", "tasks.py")]
    subprocess.run([sys.executable, "-m", "compileall", "-q", *packages], check=True, timeout=_TIMEOUT * 4)


def _environment_section(command: str) -> str:
    libraries = ", ".join(f"{name} {version(name)}" for name in _INSTALLED)
    ssh = subprocess.run(["ssh", "-V"], capture_output=True, text=True, timeout=_TIMEOUT, check=False).stderr.strip()
    return (
        "## Environment\n\n"
        f"`{command}` on {datetime.now(UTC):%Y-%m-%d}, on one host with {_cores()} cores ({_processor()}).\n\n"
        f"Python {platform.python_version()}, {libraries}; {ssh.partition(',')[0]}; {_other_tool_versions()}.\n"
    )


def _cores() -> int:
    return len(os.sched_getaffinity(0))


def _processor() -> str:
    model_lines = (line for line in Path("/proc/cpuinfo").read_text().splitlines() if line.startswith("model name"))
    return next(model_lines, "").partition(": ")[2] or platform.machine()


def _other_tool_versions() -> str:
    listing = ", ".join(f"'{name} ' + version('{name}')" for name in _OTHER_TOOLS)
    text = f"from importlib.metadata import version; print({listing}, sep=', ')"
    python = VENV / "bin" / "python"
    result = subprocess.run([python, "-c", text], capture_output=True, text=True, timeout=_TIMEOUT, check=True)
    return result.stdout.strip()
