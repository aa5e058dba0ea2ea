"""Run the lines of a shipped runbook in a shell with stand-ins for the programs of a node."""

from __future__ import annotations

import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from pvefleet.features.runbooks.filled import FilledStep
from pvefleet.features.runbooks.list_show_print_command import show_runbook
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World


@dataclass
class Shell:
    """A shell whose /etc/pve and /var/lib are below *root*."""

    root: Path

    def __post_init__(self) -> None:
        """Hide the processes of the host that runs the tests."""
        for name in ("pgrep", "pkill", "ps"):
            self.program(name, "exit 1")

    def program(self, name: str, script: str) -> None:
        self.file(f"bin/{name}", f"#!/bin/sh\n{script}\n").chmod(0o755)

    def file(self, name: str, text: str = "") -> Path:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def run(self, line: str) -> subprocess.CompletedProcess[str]:
        local = re.sub(r"(?<= )/(etc/pve|var/lib|root)/", r"./\1/", line)
        environment = {"PATH": f"{self.root}/bin:/usr/bin:/bin"}
        return subprocess.run(
            ["sh", "-c", local], cwd=self.root, env=environment, capture_output=True, text=True, check=False
        )

    def passes(self, step: FilledStep, description: str) -> bool:
        check_lines = [check.test.line for check in (*step.when, *step.before) if description in check.words]
        assert check_lines
        return all(self.run(line).returncode == 0 for line in check_lines)


def steps(world: World, name: str, *settings: str) -> tuple[FilledStep, ...]:
    return show_runbook(fleet_of(world), name, settings=settings, language="en").runbook.steps
