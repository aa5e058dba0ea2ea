"""A node on the test host whose programs are replayed from captures.

A capture is one call of a real program: ``NAME.cmd`` has its command line and ``NAME.out`` its output. ``NAME.err``
and ``NAME.rc`` exist if the program printed an error or failed.
"""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TypeVar

from pvefleet.core.node import CommandResult
from pvefleet.facts.section import ParsedSection, PollAnswers
from pvefleet.facts.sources import Answer, Source
from tests.outputs.inventory import program_of
from tests.support.local_sources import run_sources
from tests.support.waiting import HANG_TIMEOUT_SECONDS

T = TypeVar("T")

FIXTURES = Path(__file__).parents[1] / "fixtures"
_NOW = 4e9
"""The node's time, which is later than every capture."""
_NODE_PATH = re.compile(
    r"(?<![\w./*})])/(?=(?:etc|var|run|sys|root|usr/share|dev/(?:mapper|ipmi|\$))|proc/(?:spl|mdstat|mounts|sys/|self/mount))"
)
"""The start of an absolute path that belongs to the node, and that the replay moves into its own directory."""


@dataclass(frozen=True)
class Capture:
    """One captured call. *name* is its path below tests/fixtures, without a suffix."""

    name: str

    def file(self, suffix: str) -> Path:
        return FIXTURES / f"{self.name}.{suffix}"

    @property
    def argv(self) -> list[str]:
        return shlex.split(self.file("cmd").read_text())

    @property
    def program(self) -> str:
        return program_of(self.argv)

    @property
    def text(self) -> str:
        return self.file("out").read_text()

    @property
    def status(self) -> int:
        return int(self.file("rc").read_text()) if self.file("rc").exists() else 0


class ReplayNode:
    """Runs pvefleet's shell text in a directory that stands for the node's root.

    Each of the *executables* answers only the command lines of *captures*, unless it is among the *real* ones.
    """

    name, via = "pve01", "local"

    def __init__(
        self, directory: Path, executables: Iterable[str], captures: Sequence[Capture], real: Collection[str] = ()
    ) -> None:
        self.root, self.programs, self._log = directory / "root", directory / "bin", directory / "calls"
        self.captures = captures
        self.slowdown = 1
        """The factor for timeouts inside the sources. Some command lines contain such a timeout."""
        self.answered: dict[str, Answer] = {}
        """The answer of each source that has run."""
        self.programs.mkdir()
        self._log.touch()
        for subdirectory in ("run/lock", "etc/pve/nodes/pve01"):
            (self.root / subdirectory).mkdir(parents=True)
        (self.root / "etc/pve/local").symlink_to("nodes/pve01")
        for executable in executables:
            own = [capture for capture in captures if capture.argv[0] == executable]
            (self.programs / executable).write_text(self._stand_in(executable, own, is_real=executable in real))
            (self.programs / executable).chmod(0o755)

    def _stand_in(self, executable: str, captures: Iterable[Capture], *, is_real: bool) -> str:
        log = shlex.quote(str(self._log))
        lines = ["#!/bin/sh", f"line=$(printf '%s|' {executable} \"$@\" | sed 's#{self.root}##g')", "case $line in"]
        for capture in captures:
            output, error = (shlex.quote(str(capture.file(suffix))) for suffix in ("out", "err"))
            lines.append(
                f"{shlex.quote('|'.join(capture.argv) + '|')}) echo {capture.name} >>{log}; cat {output};"
                f" [ ! -e {error} ] || cat {error} >&2; exit {capture.status} ;;"
            )
        lines.append("esac")
        if is_real:
            path = shutil.which(executable) or f"/usr/sbin/{executable}"
            lines.append(f'printf "real|%s\\n" "$line" >>{log}; exec {shlex.quote(path)} "$@"')
        return "\n".join([*lines, f'echo "not captured: $line" >>{log}', "exit 126", ""])

    @property
    def calls(self) -> set[str]:
        """The captures that were replayed, the real programs that ran, and the calls for which there was neither."""
        lines = self._log.read_text().splitlines()
        return {program_of(line.split("|")[1:]) if line.startswith("real|") else line for line in lines}

    def write(self, path: str, content: str = "") -> Path:
        """Create a file of the node."""
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(content)
        return file

    def _relocate(self, shell: str) -> str:
        shell = _NODE_PATH.sub(f"{self.root}/", shell).replace(" iflag=direct", "")
        return re.sub(r"\bPATH=(?=/)", f"PATH={self.programs}:", shell)

    def _restore(self, output: bytes) -> bytes:
        return output.replace(bytes(self.root), b"")

    def run(self, argv: tuple[str, ...], *, timeout: float = 0, stdin: bytes = b"") -> CommandResult:
        """Run *argv*, as :class:`Node` does."""
        result = subprocess.run(
            ["/bin/sh", "-c", f'PATH={self.programs}:$PATH; exec "$@"', "sh", *map(self._relocate, argv)],
            input=self._relocate(stdin.decode()).encode(),
            capture_output=True,
            timeout=HANG_TIMEOUT_SECONDS,
            check=False,
        )
        return CommandResult(result.returncode, self._restore(result.stdout), self._restore(result.stderr))

    def shell(self, text: str, *arguments: str) -> CommandResult:
        """Run a script."""
        return self.run(("/bin/sh", "-c", text, "sh", *arguments))

    def answers(self, *sources: Source) -> PollAnswers:
        """Run *sources* in the real facts script."""
        prefix = f"PATH={self.programs}:$PATH slowdown={self.slowdown}\n"
        answers = run_sources(*(replace(source, shell=prefix + self._relocate(source.shell)) for source in sources))
        by_name = {
            name: Answer(answer.exit, self._restore(answer.stdout), self._restore(answer.stderr))
            for name, answer in answers.by_name.items()
        }
        self.answered |= {source.name: by_name[source.name] for source in sources}
        return PollAnswers(by_name, _NOW, _NOW)

    def facts(self, section: ParsedSection[T], *names: str) -> T:
        """Run the sources of *section*, or only those with these *names*, and parse their answers."""
        return section.parse(self.answers(*(source for source in section.sources if source.name in names or not names)))
