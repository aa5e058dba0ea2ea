"""Runs the real shell text of sources against a directory that stands in for /proc/spl, /sys, /dev and /run."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from pathlib import Path

from pvefleet.facts.sources import Answers, Source
from tests.support.local_sources import run_sources
from tests.support.waiting import HANG_TIMEOUT_SECONDS

_REDIRECTED = re.compile(
    r"(?=/proc/spl/|/proc/mdstat|/sys/block/|/sys/class/|/dev/mapper/|/dev/\$name|/run/pvefleet-probe)"
)


@dataclass(frozen=True)
class FakeHost:
    root: Path

    def write(self, path: str, text: str) -> Path:
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def program(self, name: str, script: str) -> None:
        """Install a shell script as the program *name*. Its calls are logged."""
        self.write(f"bin/{name}", f'#!/bin/sh\necho "{name} $*" >>{self.root}/calls\n{script}\n').chmod(0o755)

    @property
    def calls(self) -> list[str]:
        log = self.root / "calls"
        return sorted(log.read_text().splitlines()) if log.exists() else []

    def shell(self, source: Source) -> str:
        """Return the text of *source* for this host. Its PATH has no sbin directory, and so no real disk tools."""
        (self.root / "run").mkdir(exist_ok=True)
        return f"PATH={self.root}/bin:/usr/bin:/bin\n{_REDIRECTED.sub(str(self.root), source.shell)}"

    def run(self, *sources: Source) -> Answers:
        return run_sources(
            *(replace(source, shell=self.shell(source), seconds=HANG_TIMEOUT_SECONDS) for source in sources)
        )
