"""Changes on a lab as an operator makes them: a ``fab`` process, and what corosync did meanwhile."""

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
from tests.support.swept import KILLED

ROOT = Path(__file__).resolve().parents[2]
_TASK = re.compile(r"[a-z]+\.[a-z-]+")


class Changing:
    """A ``fab`` process that changes something and tells what happens, line by line.

    Args:
        hosts: the hosts.toml in use.
        state: the folder of the machine it runs on; another one is another machine.
        argv: task and options.
    """

    def __init__(self, hosts: Path, state: Path, *argv: str) -> None:
        environment = os.environ | {"PVEFLEET_HOSTS": str(hosts), "PVEFLEET_STATE": str(state)}
        self.task = next(word for word in argv if _TASK.fullmatch(word))
        self.process = subprocess.Popen(
            [Path(sys.executable).with_name("fab"), *argv, "--json"],
            cwd=ROOT,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            # What a buffer has read ahead would be lost to whoever waits for the end.
            bufsize=0,
        )

    def events(self) -> Iterator[dict[str, Any]]:
        """The events as they come, the report last."""
        assert self.process.stdout is not None
        for line in self.process.stdout:
            yield json.loads(line)

    def until(self, step: str, phase: str) -> dict[str, Any]:
        """Read on until that happens.

        Args:
            step: its id, or how it begins.
            phase: of the journal.
        """
        event: dict[str, Any] = {}
        for event in self.events():
            if event["kind"] == "RunEvent" and event["step"].startswith(step) and event["phase"] == phase:
                return event
        raise AssertionError(f"{step} never was {phase}: {event}, {self.end()}")

    def until_waiting(self, step: str, *, why: str = "") -> dict[str, Any]:
        """Read on until the step has acted, and the world is looked at.

        Args:
            step: its id, or how it begins.
            why: what is waited for, or how that begins.
        """
        event: dict[str, Any] = {}
        for event in self.events():
            waiting = event["kind"] == "RunEvent" and event["event"] == "waiting"
            if waiting and event["step"].startswith(step) and event["why"].startswith(why):
                return event
        raise AssertionError(f"{step} never waited: {event}, {self.end()}")

    def kill(self) -> None:
        """SIGKILL."""
        self.process.kill()
        KILLED[self.task] += 1
        self.process.communicate()

    def end(self) -> tuple[int, list[dict[str, Any]], str]:
        """Let it end; exit status, the rest of the lines, standard error."""
        out, told = self.process.communicate(timeout=200)
        err = told.decode()
        assert "Traceback" not in err, err
        return self.process.returncode, [json.loads(line) for line in out.splitlines()], err


@contextmanager
def standing_still(running: Changing) -> Iterator[None]:
    """Stop the process for a moment: what happens meanwhile comes between two things that it does."""
    running.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        running.process.send_signal(signal.SIGCONT)


def starts(lab: Lab, *names: str) -> dict[str, int]:
    """How often corosync has been started on each node, or on these."""
    counts = {}
    for name in names or lab.names:
        log = lab.exec(name, ["journalctl", "-u", "corosync", "-o", "cat", "--no-pager"])[1].decode()
        counts[name] = log.count("starting up")
    return counts


def restarted(lab: Lab, before: dict[str, int]) -> dict[str, int]:
    """How often corosync has been started on each node since *before*."""
    after = starts(lab, *before)
    return {name: after[name] - before[name] for name in before}


def once_each(lab: Lab, before: dict[str, int]) -> bool:
    """Has every node's corosync been started once since *before*?"""
    return restarted(lab, before) == dict.fromkeys(lab.names, 1)


def resume(hosts: Path, state: Path, run: str, *options: str) -> tuple[int, dict[str, Any], str]:
    """Resume a run on a machine; exit status, report, standard error."""
    code, lines, err = Changing(hosts, state, "run.resume", run, *(options or ["--yes"])).end()
    return code, lines[-1] if lines else {}, err
