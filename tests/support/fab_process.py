"""Run a change on a lab in a real ``fab`` process, and count the corosync restarts that it causes."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from lab.client import Lab
from tests.support.sweep_sampling import KILLED

ROOT = Path(__file__).resolve().parents[2]
_TASK = re.compile(r"[a-z]+\.[a-z-]+")


class FabProcess:
    """A ``fab`` process that runs a change and prints its events as JSON lines.

    Args:
        hosts: the hosts.toml to use.
        state: the state directory. A different directory simulates a different workstation.
        argv: the task and its options.
    """

    def __init__(self, hosts: Path, state: Path, *argv: str) -> None:
        environment = os.environ | {"PVEFLEET_HOSTS": str(hosts), "PVEFLEET_STATE": str(state)}
        self.task = next(argument for argument in argv if _TASK.fullmatch(argument))
        self.process = subprocess.Popen(
            [Path(sys.executable).with_name("fab"), *argv, "--json"],
            cwd=ROOT,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            # Do not buffer: communicate() would miss the output that a buffer has read ahead.
            bufsize=0,
        )

    def events(self) -> Iterator[dict[str, Any]]:
        """Yield the events as they arrive, followed by the report."""
        assert self.process.stdout is not None
        for line in self.process.stdout:
            yield json.loads(line)

    def until(self, step: str, phase: str) -> dict[str, Any]:
        """Read events until a step reaches a phase, and return that event.

        Args:
            step: the step ID, or a prefix of it.
            phase: the phase in the run journal.
        """
        event: dict[str, Any] = {}
        for event in self.events():
            if event["kind"] == "RunEvent" and event["step"].startswith(step) and event["phase"] == phase:
                return event
        raise AssertionError(f"{step} never reached the phase {phase}: {event}, {self.end()}")

    def until_waiting(self, step: str, *, why: str = "") -> dict[str, Any]:
        """Read events until a step has run its commands and is polling the cluster, and return that event.

        Args:
            step: the step ID, or a prefix of it.
            why: the reason for waiting, or a prefix of it.
        """
        event: dict[str, Any] = {}
        for event in self.events():
            waiting = event["kind"] == "RunEvent" and event["event"] == "waiting"
            if waiting and event["step"].startswith(step) and event["why"].startswith(why):
                return event
        raise AssertionError(f"{step} never waited: {event}, {self.end()}")

    def kill(self) -> None:
        """Kill the process with SIGKILL, and count the kill for the summary."""
        self.process.kill()
        KILLED[self.task] += 1
        self.process.communicate()

    def end(self) -> tuple[int, list[dict[str, Any]], str]:
        """Wait for the process to exit. Return its exit status, the remaining JSON lines and its standard error."""
        out, raw_err = self.process.communicate(timeout=200)
        err = raw_err.decode()
        assert "Traceback" not in err, err
        return self.process.returncode, [json.loads(line) for line in out.splitlines()], err


@contextmanager
def suspended(fab: FabProcess) -> Iterator[None]:
    """Suspend the process with SIGSTOP, so that the block runs between two of its actions."""
    fab.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        fab.process.send_signal(signal.SIGCONT)


def count_corosync_starts(lab: Lab, *names: str) -> dict[str, int]:
    """Return how often corosync has started on each of the nodes *names*, by default on all nodes."""
    counts = {}
    for name in names or lab.names:
        log = lab.exec(name, ["journalctl", "-u", "corosync", "-o", "cat", "--no-pager"])[1].decode()
        counts[name] = log.count("starting up")
    return counts


def corosync_restarts_since(lab: Lab, before: dict[str, int]) -> dict[str, int]:
    """Return how often corosync has started on each node since the counts *before* were taken."""
    after = count_corosync_starts(lab, *before)
    return {name: after[name] - before[name] for name in before}


def corosync_restarted_once_per_node(lab: Lab, before: dict[str, int]) -> bool:
    """Check that corosync has started exactly once on every node since the counts *before* were taken."""
    return corosync_restarts_since(lab, before) == dict.fromkeys(lab.names, 1)


def resume(hosts: Path, state: Path, run: str, *options: str) -> tuple[int, dict[str, Any], str]:
    """Resume a run with the state directory *state*. Return the exit status, the report and standard error."""
    code, lines, err = FabProcess(hosts, state, "run.resume", run, *(options or ["--yes"])).end()
    return code, lines[-1] if lines else {}, err
