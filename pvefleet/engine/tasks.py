"""The part of a guarded script that begins queued commands: all that its steps have, by one program on the node."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from inspect import getsource

from pvefleet.engine import tasks_on_node
from pvefleet.engine.procedure import Command, Step

_SECONDS = 20
"""Each of them waits for its turn by itself: only to begin them all may not take longer."""
_LONG = 100
"""Characters from which on a word is written once."""
_END = "end of program"


@dataclass(frozen=True, slots=True)
class Begun:
    """What one step begins on a node: its number in the script, the journal's line for afterwards, queued commands."""

    number: int
    result: str
    commands: Sequence[Command]


def at_once(steps: Sequence[Step]) -> int:
    """Return how many of the queued commands of these steps run at the same time, on all nodes together."""
    limits = {(command.node, command.queued.max_parallel) for step in steps for command in step.act if command.queued}
    # A later entry of the same node takes the place of a lower one.
    return sum(dict(sorted(limits)).values())


def _call(steps: Sequence[Begun]) -> str:
    """Return the Python text that begins them. Long words that many tasks have are in it once."""
    names: dict[str, str] = {}

    def word(text: str) -> str:
        said = ascii(text)
        return said if len(said) < _LONG else names.setdefault(said, f"WORD_{len(names)}")

    def argv(words: Sequence[str]) -> str:
        return f"[{', '.join(map(word, words))}]"

    def task(command: Command) -> str:
        queued = command.queued
        assert queued is not None
        how = (queued.seconds, queued.max_parallel, queued.unless, queued.keep_record, queued.revocable)
        return f"Task({queued.name!a}, {argv(command.argv)}, {', '.join(map(ascii, how))}, {argv(queued.on_failure)})"

    calls = []
    for step in steps:
        tasks = "".join(f", {task(command)}" for command in step.commands)
        calls.append(f"Step({step.number}, {step.result!a}{tasks})")
    return "".join(f"{name} = {said}\n" for said, name in names.items()) + f"main({', '.join(calls)})"


def begin(steps: Sequence[Begun], *, nonce: str) -> str:
    """Return the shell text that begins them, and parts by the *nonce* what is said of each.

    Its positional parameters are the numbers of those steps that have not refused.
    """
    return f"""\
begun=$(timeout -k 5 {_SECONDS} python3 -ISB - "$dir/out" {nonce} "$@" 2>&1 <<'{_END}'
{getsource(tasks_on_node)}
{_call(steps)}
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
