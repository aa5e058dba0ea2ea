"""``fab`` or ``pvefleet`` as a process of its own, forked from one that has loaded it: a tenth of the time to start."""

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

from tests.support.waiting import HANGS

ROOT = Path(__file__).resolve().parents[2]
_idle: dict[str, list[subprocess.Popen[str]]] = {"fab": [], "pvefleet": []}
"""Loaded processes by program name, which is fixed at import. Each runs one command line at a time."""


@dataclass(frozen=True)
class Ran:
    exit: int
    out: str
    err: str


def run(*argv: str, env: Mapping[str, str], head: bool = False, seconds: float = HANGS) -> Ran:
    """Run a command line of ``fab`` or ``pvefleet``; with *head* its reader leaves after the first line."""
    try:
        loaded = _idle[argv[0]].pop()
    except IndexError:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        loaded = subprocess.Popen([sys.executable, "-m", __name__, argv[0]], cwd=ROOT, env={}, text=True, **pipes)
    try:
        print(
            json.dumps({"argv": argv, "env": dict(env), "head": head, "seconds": seconds}),
            file=loaded.stdin,
            flush=True,
        )
        said = json.loads(loaded.stdout.readline())
    except BaseException:
        with loaded:
            loaded.kill()
        raise
    _idle[argv[0]].append(loaded)
    if said.pop("late"):
        raise subprocess.TimeoutExpired(argv, seconds, said["out"], said["err"])
    return Ran(**said)


def pvefleet(*argv: str, columns: int = 80, head: bool = False, **variables: str) -> Ran:
    """Run ``pvefleet`` with hardly more than these variables."""
    return run("pvefleet", *argv, env={"PATH": os.environ["PATH"], "COLUMNS": str(columns), **variables}, head=head)


def end() -> None:
    """End all that wait for a command line."""
    for processes in _idle.values():
        while processes:
            processes.pop().communicate()


def _load() -> None:
    sys.path.insert(0, str(ROOT))
    import fabric.main  # noqa: F401

    import fabfile  # noqa: F401
    import pvefleet
    from pvefleet.app.registry import PROCEDURES, VIEWS

    found = (one.name for one in pkgutil.walk_packages(pvefleet.__path__, "pvefleet."))
    shared = [name for name in found if name.startswith(("pvefleet.app.", "pvefleet.fleet.")) or "command" in name]
    for place in (*shared, *PROCEDURES.values(), *VIEWS.values()):
        import_module(place.partition(":")[0])
    # No copy goes through all that was loaded, to look for garbage.
    gc.freeze()


def _serve() -> list[str]:
    """Answer each line of standard input; return in a child, with the command line that it has to run."""
    answers = os.fdopen(os.dup(1), "w")
    questions = os.fdopen(os.dup(0))
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    while line := questions.readline():
        asked: dict[str, Any] = json.loads(line)
        with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
            reader, writer = os.pipe()
            child = os.fork()
            if not child:
                os.dup2(writer if asked["head"] else out.fileno(), 1)
                os.dup2(err.fileno(), 2)
                os.close(reader)
                os.close(writer)
                os.environ.update(asked["env"])
                time.tzset()
                return list(asked["argv"])
            os.close(writer)
            first = b""
            while asked["head"] and b"\n" not in first and (some := os.read(reader, 100)):
                first += some
            os.close(reader)
            ended = _end_of(child, asked["seconds"])
            out.seek(0)
            err.seek(0)
            said = ended | {"out": (first + out.read()).decode(), "err": err.read().decode()}
        print(json.dumps(said), file=answers, flush=True)
    os._exit(0)


def _end_of(child: int, seconds: float) -> dict[str, object]:
    watched = os.pidfd_open(child)
    late = not select([watched], [], [], seconds)[0]
    os.close(watched)
    if late:
        os.kill(child, signal.SIGKILL)
    return {"late": late, "exit": os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])}


if __name__ == "__main__":
    del sys.argv[0]  # The program name takes its place.
    _load()
    sys.argv = _serve()
    if sys.argv[0] == "fab":
        runpy.run_path(str(Path(sys.executable).with_name("fab")), run_name="__main__")
    else:
        import_module("pvefleet.__main__").main()
