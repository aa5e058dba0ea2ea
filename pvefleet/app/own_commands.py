"""Our own commands, for a task that runs others: what a command line means, and a process of its own for it.

That asks its own questions on the same terminal, takes its own lease, and keeps its own journal.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from invoke import Collection
from invoke.exceptions import ParseError
from invoke.parser.context import ParserContext

from pvefleet.app.scope import CLUSTER
from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.fleet.fleet import Fleet

_STANDARD_ERROR = 2
_START = "import sys; del sys.argv[0]; from pvefleet.__main__ import main; main()"
"""Starts a child with our own ``argv[0]``, so that its messages name the program as the operator typed it."""


@dataclass(frozen=True, slots=True)
class OwnCommands:
    """The tasks, the *options* that stand before each, and whether we are the single file on a node."""

    tasks: Collection
    options: tuple[str, ...] = ()
    on_node: bool = False

    def read(self, words: Sequence[str]) -> Mapping[str, Any]:
        """Return every option of one task's command line, with its value; raise UsageError where it is none."""
        from pvefleet.app.command_line import parser_for, placed

        task, *_ = words or [""]
        if task not in self.tasks.task_names:
            near = get_close_matches(task, self.tasks.task_names, 1)
            raise UsageError(f"unknown command {task!r}" + (f": did you mean {near[0]}?" if near else ""))
        try:
            read = parser_for(words, self.tasks).parse_argv(placed(_before_remainder(words), self.tasks, ()))
        except ParseError as error:
            from pvefleet.app.parse_errors import explain

            raise explain(error, words, self.tasks, ParserContext()) from error
        if len(read) != 1:
            raise UsageError(f"{task}: only one command per line is allowed")
        options: dict[str, Any] = read[0].as_kwargs
        return options

    def run(self, fleet: Fleet, words: Sequence[str]) -> int:
        """Run a command to its end, and return its exit code. All that it prints goes to standard error."""
        import subprocess

        from pvefleet.views.live_line import given_away

        given_away()
        with subprocess.Popen(self._argv(words), env=self._variables(fleet), stdout=_STANDARD_ERROR) as child:
            # Ctrl-C is for it, too: it has a journal to write.
            while child.returncode is None:
                with suppress(KeyboardInterrupt):
                    child.wait()
        return child.returncode if child.returncode >= 0 else ExitCode.OUTCOME_UNKNOWN

    def ask(self, fleet: Fleet, words: Sequence[str]) -> Mapping[str, Any]:
        """Return the JSON document of a command that is asked nothing; an empty one where it prints none."""
        import json
        import subprocess

        argv = self._argv((words[0], "--json", *words[1:]))
        done = subprocess.run(
            argv, env=self._variables(fleet), stdin=subprocess.DEVNULL, capture_output=True, check=False
        )
        with suppress(ValueError):
            return dict(json.loads(done.stdout))
        return {}

    def _argv(self, words: Sequence[str]) -> list[str]:
        if self.on_node:
            return [sys.executable, "-IS", str(Path(sys.argv[0]).absolute()), *self.options, *words]
        return [sys.executable, "-P", "-c", _START, sys.argv[0], *self.options, *words]

    def _variables(self, fleet: Fleet) -> dict[str, str]:
        """Return the environment in which it means the same cluster, by the same hosts.toml."""
        variables = {**fleet.environment.variables, CLUSTER: fleet.cluster}
        if not self.on_node and fleet.inventory is not None:
            path = (str(Path(__file__).parents[2]), variables.get("PYTHONPATH", ""))
            variables["PYTHONPATH"] = os.pathsep.join(filter(None, path))
            variables["PVEFLEET_HOSTS"] = str(fleet.inventory.path)
        return variables


def _before_remainder(words: Sequence[str]) -> Sequence[str]:
    return words[: words.index("--")] if "--" in words else words
