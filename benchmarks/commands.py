"""Run a command as a separate process, and measure its duration, peak memory and output."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
_LAUNCHER = ROOT / "benchmarks" / "launcher.py"
_MARGIN = 10.0
_EXCERPT = 300
_FAILURE = re.compile(rb"^.*\b(error|failed|refused)\b.*", re.MULTILINE)


class BenchError(Exception):
    """A benchmark could not run. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class Command:
    """A command to measure.

    Attributes:
        command_line: the command line as it appears in the results.
        argv: the arguments to execute.
        stdin: the standard input.
        variables: additional environment variables.
        cwd: the working directory.
        ok_exit_codes: the exit statuses that indicate success.
        expected: a byte string, and the minimum number of times that it must occur in the standard output.
    """

    command_line: str
    argv: Sequence[str | Path]
    stdin: bytes = b""
    variables: Mapping[str, str] = field(default_factory=dict)
    cwd: Path = ROOT
    ok_exit_codes: frozenset[int] = frozenset({0})
    expected: tuple[bytes, int] = (b"", 0)


@dataclass(frozen=True, slots=True)
class TimedResult:
    """The result of one measured command.

    Attributes:
        exit: the exit status, which is negative if a signal ended the command.
        seconds: the wall-clock duration.
        peak_mib: the peak memory of the command, or of any child process that it waited for.
        stdout, stderr: the command's output.
    """

    exit: int
    seconds: float
    peak_mib: float
    stdout: bytes
    stderr: bytes


def tool(name: str) -> Path:
    """Return the path of a program in the current virtual environment."""
    return Path(sys.executable).with_name(name)


def run(command: Command, *, seconds: float) -> TimedResult:
    """Run *command*, and kill it after *seconds*.

    Raises:
        BenchError: the command failed, or its output lacks the expected text.
    """
    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err, tempfile.TemporaryFile() as source:
        source.write(command.stdin)
        source.seek(0)
        read_end, write_end = os.pipe()
        launcher: list[str | Path] = [
            sys.executable,
            "-I",
            "-S",
            _LAUNCHER,
            str(write_end),
            str(seconds),
            *map(str, command.argv),
        ]
        environment = {key: value for key, value in os.environ.items() if not key.startswith("PVEFLEET_")}
        try:
            subprocess.run(
                launcher,
                cwd=command.cwd,
                env=environment | {"LC_ALL": "C.UTF-8", **command.variables},
                stdin=source,
                stdout=out,
                stderr=err,
                pass_fds=[write_end],
                timeout=seconds + _MARGIN,
                check=False,
            )
        finally:
            os.close(write_end)
        with os.fdopen(read_end, "rb") as pipe:
            report = pipe.read()
        out.seek(0)
        err.seek(0)
        stdout, stderr = out.read(), err.read()
    if not report:
        raise BenchError(f"{command.argv[0]} could not be started: {_last_line(stderr)}")
    figures = json.loads(report)
    result = TimedResult(figures["exit"], figures["seconds"], figures["peak_kib"] / 1024, stdout, stderr)
    if result.exit not in command.ok_exit_codes:
        raise BenchError(f"`{command.command_line}` exited with {result.exit}: {_failure_reason(stdout, stderr)}")
    text, times = command.expected
    if times and stdout.count(text) < times:
        raise BenchError(
            f"`{command.command_line}` returned {stdout.count(text)} of {times} answers: {_last_line(stderr)}"
        )
    return result


def _failure_reason(stdout: bytes, stderr: bytes) -> str:
    """Return the first line that names a failure, or else the last line. A change prints its plan to standard error."""
    named = _FAILURE.search(stderr) or _FAILURE.search(stdout)
    return _last_line(named[0]) if named else _last_line(stderr) or _last_line(stdout)


def _last_line(output: bytes) -> str:
    lines = output.decode("utf-8", "replace").strip().splitlines()
    return lines[-1][:_EXCERPT] if lines else ""
