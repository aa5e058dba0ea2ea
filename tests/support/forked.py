"""Run ``fab`` or ``pvefleet`` in a fork of a preloaded process, which cuts the startup time to a tenth."""

from __future__ import annotations

import gc
import json
import os
import pkgutil
import runpy
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from select import select
from typing import Any

from lab.pidfd import open_pidfd
from tests.support.waiting import HANG_TIMEOUT_SECONDS

ROOT = Path(__file__).resolve().parents[2]
_idle: dict[str, list[subprocess.Popen[str]]] = {"fab": [], "pvefleet": []}
"""Loaded processes by program name, which is fixed at import. Each runs one command line at a time."""


@dataclass(frozen=True)
class ProcessResult:
    exit: int
    out: str
    err: str


def run(
    *argv: str, env: Mapping[str, str], head: bool = False, merged: bool = False, seconds: float = HANG_TIMEOUT_SECONDS
) -> ProcessResult:
    """Run a ``fab`` or ``pvefleet`` command line.

    With *head*, the reader closes the pipe after the first line. With *merged*, the errors go to standard output.
    """
    try:
        loaded = _idle[argv[0]].pop()
    except IndexError:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        loaded = subprocess.Popen([sys.executable, "-m", __name__, argv[0]], cwd=ROOT, env={}, text=True, **pipes)
    try:
        print(
            json.dumps({"argv": argv, "env": dict(env), "head": head, "merged": merged, "seconds": seconds}),
            file=loaded.stdin,
            flush=True,
        )
        reply = json.loads(loaded.stdout.readline())
    except BaseException:
        with loaded:
            loaded.kill()
        raise
    _idle[argv[0]].append(loaded)
    if reply.pop("late"):
        raise subprocess.TimeoutExpired(argv, seconds, reply["out"], reply["err"])
    return ProcessResult(**reply)


def pvefleet(*argv: str, columns: int = 80, head: bool = False, **variables: str) -> ProcessResult:
    """Run ``pvefleet`` with only PATH, COLUMNS and *variables* in its environment."""
    return run("pvefleet", *argv, env={"PATH": os.environ["PATH"], "COLUMNS": str(columns), **variables}, head=head)


def stop_idle_processes() -> None:
    """Stop all idle preloaded processes."""
    for processes in _idle.values():
        while processes:
            processes.pop().communicate()


def _load() -> None:
    sys.path.insert(0, str(ROOT))
    import fabric.main  # noqa: F401

    import fabfile  # noqa: F401
    import pvefleet
    from pvefleet.cli.registry import VIEWS
    from tests.support.procedures import PROCEDURES

    modules = (module.name for module in pkgutil.walk_packages(pvefleet.__path__, "pvefleet."))
    shared = [
        name for name in modules if name.startswith(("pvefleet.cli.", "pvefleet.transport.")) or "command" in name
    ]
    for reference in (*shared, *PROCEDURES.values(), *VIEWS.values()):
        import_module(reference.partition(":")[0])
    # Keep the garbage collector of each child from scanning the preloaded objects.
    gc.freeze()


def _serve() -> list[str]:
    """Fork a child for each request on standard input. Return only in the child, with its command line."""
    replies = os.fdopen(os.dup(1), "w")
    requests = os.fdopen(os.dup(0))
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    while line := requests.readline():
        request: dict[str, Any] = json.loads(line)
        with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
            reader, writer = os.pipe()
            child = os.fork()
            if not child:
                os.dup2(writer if request["head"] else out.fileno(), 1)
                os.dup2((out if request["merged"] else err).fileno(), 2)
                os.close(reader)
                os.close(writer)
                os.environ.update(request["env"])
                time.tzset()
                return list(request["argv"])
            os.close(writer)
            first = b""
            while request["head"] and b"\n" not in first and (chunk := os.read(reader, 100)):
                first += chunk
            os.close(reader)
            outcome = _wait_for_child(child, request["seconds"])
            out.seek(0)
            err.seek(0)
            reply = outcome | {"out": (first + out.read()).decode(), "err": err.read().decode()}
        print(json.dumps(reply), file=replies, flush=True)
    os._exit(0)


def _wait_for_child(child: int, seconds: float) -> dict[str, object]:
    pidfd = open_pidfd(child)
    timed_out = not select([pidfd], [], [], seconds)[0]
    os.close(pidfd)
    if timed_out:
        os.kill(child, signal.SIGKILL)
    return {"late": timed_out, "exit": os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])}


if __name__ == "__main__":
    del sys.argv[0]  # The program name takes its place.
    _load()
    sys.argv = _serve()
    if sys.argv[0] == "fab":
        runpy.run_path(str(Path(sys.executable).with_name("fab")), run_name="__main__")
    else:
        import_module("pvefleet.__main__").main()
