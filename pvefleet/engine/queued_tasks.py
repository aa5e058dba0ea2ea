"""The part of a guarded script that submits the queued commands of all its steps, with one program on the node."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from pvefleet.core.node_runtime.programs import python_program
from pvefleet.engine import tasks_on_node
from pvefleet.engine.commands import Command
from pvefleet.engine.steps import Step, commands_of

_SUBMIT_TIMEOUT = 20
"""The timeout for submitting the tasks. It does not include their time in the queue."""
_SHARED_ARGUMENT_LENGTH = 100
"""An argument of at least this many characters is stored in a variable, so that it is sent only once."""
_END = "end of program"


@dataclass(frozen=True, slots=True)
class Submission:
    """The queued commands of one step on one node, with the step's number in the script and its result line."""

    number: int
    result: str
    commands: Sequence[Command]


def parallel_task_count(steps: Sequence[Step]) -> int:
    """Return how many of the queued commands of these steps run at the same time, on all nodes together."""
    limits = {
        (command.node, command.queued.max_parallel) for step in steps for command in commands_of(step) if command.queued
    }
    # After sorting, each node's highest limit replaces its lower limits.
    return sum(dict(sorted(limits)).values())


def _call(steps: Sequence[Submission]) -> str:
    """Return the Python code that submits the tasks. A long argument that several tasks share appears only once."""
    names: dict[str, str] = {}

    def word(text: str) -> str:
        literal = ascii(text)
        return literal if len(literal) < _SHARED_ARGUMENT_LENGTH else names.setdefault(literal, f"WORD_{len(names)}")

    def argv(words: Sequence[str]) -> str:
        return f"[{', '.join(map(word, words))}]"

    def task(command: Command) -> str:
        queued = command.queued
        assert queued is not None
        options = (queued.seconds, queued.max_parallel, queued.unless, queued.keep_record, queued.revocable)
        return (
            f"Task({queued.name!a}, {argv(command.argv)}, {', '.join(map(ascii, options))}, {argv(queued.on_failure)})"
        )

    calls = []
    for step in steps:
        tasks = "".join(f", {task(command)}" for command in step.commands)
        calls.append(f"Step({step.number}, {step.result!a}{tasks})")
    return "".join(f"{name} = {literal}\n" for literal, name in names.items()) + f"main({', '.join(calls)})"


def submit_script(steps: Sequence[Submission], *, nonce: str) -> str:
    """Return shell code that submits the tasks and separates the output of each step with *nonce*.

    The positional parameters of the shell must be the numbers of the steps that have not refused.
    """
    return f"""\
begun=$(timeout -k 5 {_SUBMIT_TIMEOUT} python3 -ISB - "$dir/out" {nonce} "$@" 2>&1 <<'{_END}'
{python_program(tasks_on_node.__name__, _call(steps))}
{_END}
)
said=$?
if [ "$said" = 0 ]; then
  [ -z "$begun" ] || results="$results
$begun"
else
  for number; do
    printf '%s\\nexit %s\\n@%s %s \\n' "${{begun##*
}}" "$said" {shlex.quote(nonce)} "$number" >>"$dir/out"
  done
fi
"""
