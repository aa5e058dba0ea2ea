"""The commands that a step runs on the nodes. No I/O."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from pvefleet.core.node_runtime.programs import python_program

REFUSED = 75
"""Exit status (EX_TEMPFAIL) with which a pvefleet script reports that it made no change. Its last line says why."""
UNLIMITED = 0.0
"""The timeout of a queued or detached command that copies data. It is never stopped, and its step detects a stall."""


@dataclass(frozen=True, slots=True)
class Queued:
    """Options for a short command that is one of many on its node.

    The command is submitted in advance and waits in a queue on the node, which starts it as soon as a slot is free,
    even if pvefleet has exited. Use it only if the exit status is reliable, as it is for ``qm`` and ``pct``.

    Attributes:
        name: the task's name on the node. A task that is still running is not submitted again.
        seconds: the timeout, after which the command is stopped; or :data:`UNLIMITED`.
        max_parallel: how many queued commands may run on the node at the same time.
        unless: a shell command. If its output changes between submission and start, the command is not run, and the
            task ends with :data:`REFUSED` and the new output.
        keep_record: keep the task's record on the node even if the command succeeds.
        revocable: drop the task without a trace if, before it starts, the run is paused, taken over or closed.
        on_failure: argv to run if the command fails. It gets the exit status in ``$said`` and decides the result.
    """

    name: str
    seconds: float
    max_parallel: int
    unless: str = ""
    keep_record: bool = False
    revocable: bool = False
    on_failure: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Command:
    """One native command on one node.

    A failure skips the step's remaining commands, but the step's checks decide about success. The only exception is
    ``may_refuse``.

    Attributes:
        timeout: seconds after which the command is stopped on the node.
        stdin: standard input, which is never shown or journaled. Pass secrets here: each of its lines is removed from
            the command's output before that is stored.
        note: text to show in the plan instead of an argv that is hard to read.
        may_refuse: the command is a pvefleet script that checks before it acts, and exit status :data:`REFUSED` means
            that the step made no change. The step's earlier commands must only prepare; later ones are skipped.
        stdin_prompt: the name of a secret, such as a password, that the operator enters and that becomes the standard
            input. Only the name is journaled.
        queued: run the command through the node's queue. It is submitted after the step's other commands on that node.
            Its own failure comes too late to skip any command.
        delayed: the command only schedules its effect, such as a reboot. If the run is interrupted in this step,
            ``run.undo`` waits for the effect before it reverts the earlier steps.
        public_stdin: *stdin* is a program or a file without secrets, so error messages may quote its lines.
    """

    node: str
    argv: tuple[str, ...]
    timeout: float
    stdin: bytes = b""
    note: str = ""
    may_refuse: bool = False
    stdin_prompt: str = ""
    queued: Queued | None = None
    delayed: bool = False
    public_stdin: bool = False

    def __post_init__(self) -> None:
        if self.queued and (self.stdin or self.stdin_prompt):
            raise ValueError("a queued command cannot have standard input")

    @property
    def shown(self) -> str:
        """The text that a plan prints for this command."""
        return self.note or shlex.join(self.argv)


def with_hidden_input(argv: Sequence[str]) -> tuple[str, ...]:
    """Return a command line that runs *argv*, and prints its output without the lines of its standard input."""
    return ("python3", "-ISBc", python_program("pvefleet.engine.hide_input_program", "sys.exit(main())\n"), *argv)
