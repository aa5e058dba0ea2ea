"""Parse and run pvefleet commands on behalf of another task, such as a runbook.

Each command runs in a child process, which prompts on the same terminal and has its own lease and journal.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from invoke import Collection
from invoke.exceptions import ParseError
from invoke.parser.context import ParserContext

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.scope import CLUSTER_VARIABLE
from pvefleet.cli.views.output import PARENT_CLUSTER_VARIABLE
from pvefleet.core.command_ids import COMMAND_ID_VARIABLE
from pvefleet.core.errors import ExitCode, UsageError

_STANDARD_ERROR = 2
_START = "import sys; del sys.argv[0]; from pvefleet.__main__ import main; main()"
"""Starts a child with our own ``argv[0]``, so that its messages name the program as the operator typed it."""


@dataclass(frozen=True, slots=True)
class ChildCommands:
    """Runs pvefleet commands as child processes.

    Attributes:
        tasks: the available tasks.
        options: the options that precede each command.
        on_node: whether this process is the single file on a node.
        command_id: the ID that marks the runs of the command; empty for none.
    """

    tasks: Collection
    options: tuple[str, ...] = ()
    on_node: bool = False
    command_id: str = ""

    def parse(self, tokens: Sequence[str]) -> Mapping[str, Any]:
        """Parse the command line of one task and return the value of each option. Raise UsageError if it is invalid."""
        from pvefleet.cli.command_line import parser_for, rewrite_for_invoke

        task, *_ = tokens or [""]
        if task not in self.tasks.task_names:
            from pvefleet.cli.guesses.suggestions import similar_commands

            similar = similar_commands(task.split(".", 1), self.tasks)
            raise UsageError(f"unknown command {task!r}" + (f": did you mean {similar[0]}?" if similar else ""))
        try:
            contexts = parser_for(tokens, self.tasks).parse_argv(
                rewrite_for_invoke(_before_remainder(tokens), self.tasks, ())
            )
        except ParseError as error:
            from pvefleet.cli.parse_errors import explain_parse_error

            raise explain_parse_error(error, tokens, self.tasks, ParserContext()) from error
        if len(contexts) != 1:
            raise UsageError(f"{task}: only one command per line is allowed")
        options: dict[str, Any] = contexts[0].as_kwargs
        return options

    def run(self, fleet: Fleet, tokens: Sequence[str]) -> int:
        """Run a command and return its exit code. All its output goes to standard error."""
        import subprocess

        from pvefleet.cli.views.live_line import release_terminal

        release_terminal()
        with subprocess.Popen(self._argv(tokens), env=self._variables(fleet), stdout=_STANDARD_ERROR) as child:
            # The child also receives Ctrl-C. Wait until it has written its journal.
            while child.returncode is None:
                with suppress(KeyboardInterrupt):
                    child.wait()
        return child.returncode if child.returncode >= 0 else ExitCode.OUTCOME_UNKNOWN

    def run_json(self, fleet: Fleet, tokens: Sequence[str]) -> Mapping[str, Any]:
        """Run a command without prompts and return its JSON document. After an error, ``error`` has the reason."""
        import subprocess

        argv = self._argv((tokens[0], "--json", *tokens[1:]))
        result = subprocess.run(
            argv, env=self._variables(fleet), stdin=subprocess.DEVNULL, capture_output=True, check=False
        )
        return json_result(result.stdout, result.returncode)

    def _argv(self, tokens: Sequence[str]) -> list[str]:
        if self.on_node:
            return [sys.executable, "-IS", str(Path(sys.argv[0]).absolute()), *self.options, *tokens]
        return [sys.executable, "-P", "-c", _START, sys.argv[0], *self.options, *tokens]

    def _variables(self, fleet: Fleet) -> dict[str, str]:
        """Return the environment variables that make a child use the same hosts.toml and cluster."""
        variables = {**fleet.environment.variables, CLUSTER_VARIABLE: fleet.cluster}
        variables[PARENT_CLUSTER_VARIABLE] = fleet.cluster
        variables[COMMAND_ID_VARIABLE] = self.command_id
        if not self.on_node and fleet.inventory is not None:
            path = (str(Path(__file__).parents[2]), variables.get("PYTHONPATH", ""))
            variables["PYTHONPATH"] = os.pathsep.join(filter(None, path))
            variables["PVEFLEET_HOSTS"] = str(fleet.inventory.path)
        return variables


def _before_remainder(tokens: Sequence[str]) -> Sequence[str]:
    return tokens[: tokens.index("--")] if "--" in tokens else tokens


def json_result(output: bytes | str, exit_code: int) -> Mapping[str, Any]:
    """Return the report in the *output* of a command, or only ``error`` if it has none."""
    import json

    with suppress(ValueError):
        document = dict(json.loads(output))
        return {"error": document["message"]} if document.get("kind") == "ErrorReport" else document
    return {"error": f"exit code {exit_code}"}
