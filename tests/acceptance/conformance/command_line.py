"""Run pvefleet as an operator's script does."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pvefleet.engine.reports.runs import CLOSED
from tests.acceptance.conformance.cluster import wait_until

_SECONDS = 1800.0
_HEALTH_EXIT_CODES = (0, 4, 5)


@dataclass(frozen=True)
class CommandLine:
    """pvefleet with its own *state* directory."""

    state: Path

    def _call(self, *arguments: object) -> dict[str, Any]:
        argv = [sys.executable, "-m", "pvefleet", *map(str, arguments), "--json"]
        print("$ pvefleet", *argv[3:])
        return {"args": argv, "env": {**os.environ, "PVEFLEET_STATE": str(self.state)}, "stdin": subprocess.DEVNULL}

    def _run(self, *arguments: object, exit_codes: tuple[int, ...] = (0,)) -> str:
        result = subprocess.run(**self._call(*arguments), capture_output=True, text=True, timeout=_SECONDS, check=False)
        assert result.returncode in exit_codes, f"{arguments[0]}: {result.stderr}{result.stdout[-4000:]}"
        return result.stdout

    def report(self, *arguments: object) -> Any:
        """Return a report that could read and parse the nodes, whatever its findings."""
        return json.loads(self._run(*arguments, exit_codes=_HEALTH_EXIT_CODES))

    def change(self, *arguments: object) -> None:
        """Make a change that must succeed. No risk is accepted."""
        self._run(*arguments, "--yes")

    def refused_change(self, *arguments: object) -> None:
        """Try a change that pvefleet must refuse."""
        self._run(*arguments, "--yes", exit_codes=(3,))

    def confirmed_change(self, *arguments: object) -> None:
        """Make a change with the confirmation text of its plan."""
        plan = json.loads(self._run(*arguments, "--plan"))
        self._run(*arguments, f"--confirm={plan['confirmation']}" if plan["confirmation"] else "--yes")

    def kill_change(self, *arguments: object, when: Callable[[], object]) -> str:
        """Kill a change as soon as the condition holds, and return the ID of its open run."""
        with subprocess.Popen(**self._call(*arguments, "--yes")) as process:
            try:
                wait_until(lambda: when() or process.poll() is not None, "the change has started")
                assert process.poll() is None, f"{arguments[0]} has ended before the kill"
            finally:
                process.kill()
        (run,) = self.open_runs()
        return run

    def open_runs(self) -> list[str]:
        return [run["id"] for run in self.report("run.list") if run["state"] not in CLOSED]
