"""``pvefleet`` as a process of its own, forked from one that has loaded it: that takes a tenth of the time."""

from __future__ import annotations

import gc
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]


@dataclass(frozen=True)
class Ran:
    exit: int
    out: str
    err: str


class Command:
    """Runs command lines one after another."""

    def __init__(self, variables: Mapping[str, str]) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-m", __name__],
            cwd=ROOT,
            env={"PATH": os.environ["PATH"], **variables},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def __call__(self, *argv: str, columns: int = 80, head: bool = False) -> Ran:
        """Run a command line; with *head* its reader leaves after the first line."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(json.dumps({"argv": argv, "columns": columns, "head": head}) + "\n")
        self._process.stdin.flush()
        return Ran(**json.loads(self._process.stdout.readline()))

    def close(self) -> None:
        self._process.communicate()


def _serve() -> None:
    """Answer each line of standard input; return in a child that has a command line to run."""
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
                os.environ["COLUMNS"] = str(asked["columns"])
                sys.argv = ["pvefleet", *asked["argv"]]
                return
            os.close(writer)
            first = b""
            while asked["head"] and b"\n" not in first and (some := os.read(reader, 100)):
                first += some
            os.close(reader)
            code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
            out.seek(0)
            err.seek(0)
            said = {"exit": code, "out": (first + out.read()).decode(), "err": err.read().decode()}
        answers.write(json.dumps(said) + "\n")
        answers.flush()
    os._exit(0)


if __name__ == "__main__":
    from pvefleet.__main__ import main

    sys.path.insert(0, str(ROOT))
    import fabfile  # noqa: F401
    import pvefleet.app.executor
    import pvefleet.app.ssh_program
    import pvefleet.facts.second_look
    import pvefleet.fleet.ssh.connect  # noqa: F401
    from pvefleet.app.registry import PROCEDURES, VIEWS

    for place in {*PROCEDURES.values(), *VIEWS.values()}:
        import_module(place.partition(":")[0])
    # No copy goes through all that was loaded, to look for garbage.
    gc.freeze()
    _serve()
    main()
