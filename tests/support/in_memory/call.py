"""One call of a native program on an in-memory node, and the ways in which the call can end."""

from __future__ import annotations

import re
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from tests.support.in_memory.node import WorldNode
from tests.support.in_memory.world import World

if TYPE_CHECKING:
    from tests.support.in_memory.stage import Stage
    from tests.support.in_memory.tasks import Task


class Violation(BaseException):
    """An invariant of the cluster is broken. This is no Exception, so that the product cannot catch it."""


class UnknownCommand(BaseException):
    """The in-memory cluster does not know what a native command would do."""


class Interrupted(Exception):
    """The program is killed together with its caller, which is still listed as running for *seconds*."""

    def __init__(self, seconds: float = 0.0) -> None:
        self.seconds = seconds


@dataclass(frozen=True)
class RealProgram:
    """The result of a program that hands its arguments to an executable of the workstation."""

    path: str


Work = Generator[float, None, "str | RealProgram | None"]
"""A program that takes time. It yields the seconds for which it waits, and returns its output."""
Program = Callable[["Call"], "Work | str | RealProgram | None"]
"""Returns its output, or raises CommandError as the real program fails. None means that the call is not modeled."""


@dataclass
class Call:
    """A command line on the node *name*. *task* is the detached task that runs it, if any."""

    stage: Stage
    name: str
    argv: list[str]
    read_stdin: Callable[[], str] = str
    task: Task | None = None
    pending: list[Program] = field(default_factory=list)
    """The matching hooks that have not run yet, and the program itself."""

    @property
    def world(self) -> World:
        return self.stage.world

    @property
    def node(self) -> WorldNode:
        return self.stage.world[self.name]

    @property
    def line(self) -> str:
        return command_line(self.argv)

    def print(self, line: str) -> None:
        """Write a line of progress to the log of the task."""
        if self.task:
            self.task.log(line)

    def proceed(self) -> Work:
        """Run the next hook, or the program itself."""
        result = self.pending.pop(0)(self)
        result = (yield from result) if isinstance(result, Generator) else result
        if result is None:
            raise UnknownCommand(f"the in-memory cluster does not model this command on {self.name}: {self.line}")
        return result


@dataclass
class Hook:
    """Replaces the program of the calls whose command line matches *pattern*.

    Attributes:
        node: the only node on which the hook applies.
        times: how many more calls the hook takes; None for all.
    """

    pattern: str
    program: Program
    node: str = ""
    times: int | None = None

    def takes(self, call: Call) -> bool:
        if self.times == 0 or self.node not in ("", call.name) or not re.search(self.pattern, call.line):
            return False
        self.times = self.times and self.times - 1
        return True

    def remove(self) -> None:
        self.times = 0


def command_line(argv: Sequence[str]) -> str:
    """Return a command as an operator would type it. An argument of several lines is shown as ``SCRIPT``."""
    return " ".join("SCRIPT" if "\n" in arg else f"'{arg}'" if " " in arg or not arg else arg for arg in argv)
