"""A command of pvefleet that advice names: a task with its arguments."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Iterator

from pvefleet.core.program import PROGRAM, arguments_after_program
from pvefleet.core.statements import REASON

# The shell leaves a placeholder of the catalog, such as {subject}, as it is.
_NEEDS_NO_QUOTES = re.compile(r"(?:~/)?(?:[\w@%+=:,./-]|\{[a-z]+\})+", re.ASCII)


class TaskCall(str):
    """A task with its arguments. As a string, it is the command line to paste, so reports and JSON can hold it.

    Code reads and changes the arguments, never the string. The first argument is a constant and may have several
    words. Each further argument is one value, which is not quoted: ``TaskCall("guest.start --plan", vmid)``.

    Attributes:
        arguments: everything after the program's name.
    """

    arguments: tuple[str, ...]

    def __new__(cls, words: str, *values: object) -> TaskCall:
        """Return the call with these arguments."""
        arguments = (*words.split(), *map(str, values))
        call = super().__new__(cls, " ".join((PROGRAM, *map(_quoted, arguments))))
        call.arguments = arguments
        return call

    @classmethod
    def stored(cls, text: str) -> TaskCall:
        """Return the call that a stored command line stands for. It keeps the program name that it was stored with."""
        call = str.__new__(cls, text)
        call.arguments = tuple(arguments_after_program(shlex.split(text)))
        return call

    def __getnewargs__(self) -> tuple[str, ...]:  # type: ignore[override]
        return "", *self.arguments

    @property
    def task(self) -> str:
        """The name of the task, such as ``guest.start``."""
        return next(iter(self.arguments if self.hosts is None else self.arguments[2:]), "")

    @property
    def hosts(self) -> str | None:
        """The value of the ``-H`` option in front of the task; None if there is no such option."""
        return "".join(self.arguments[1:2]) if self.arguments[:1] == ("-H",) else None

    def plus(self, *values: object) -> TaskCall:
        """Return the call with further arguments."""
        return TaskCall("", *self.arguments, *values)

    def accepting(self, key: str, reason: str = REASON) -> TaskCall:
        """Return the call with the option that accepts the risk *key*, which is ``CODE`` or ``CODE:SUBJECT``."""
        return self.plus("--accept", f"{key}={reason}")

    def stating_off(self, statements: Iterable[tuple[str, str]]) -> TaskCall:
        """Return the call with ``--off`` for each node and the statement of how it is known to be off."""
        return self.plus(*(part for node, how in statements for part in ("--off", f"{node}={how}")))

    def on(self, hosts: str) -> TaskCall:
        """Return the call with ``-H`` and *hosts* in front."""
        return TaskCall("-H", hosts, *(self.arguments if self.hosts is None else self.arguments[2:]))

    def map(self, change: Callable[[str], str]) -> TaskCall:
        """Return the call with *change* applied to each argument."""
        return TaskCall("", *map(change, self.arguments))

    def has_option(self, option: str) -> bool:
        """Check whether the call has *option*, with or without a value."""
        return any(name == option for name, _, _ in self._parts(option))

    def values_of(self, option: str) -> tuple[str, ...]:
        """Return each value that *option* has."""
        return tuple(value for name, value, _ in self._parts(option) if name == option)

    def without(self, option: str, applies: Callable[[str], bool] = lambda _value: True) -> TaskCall:
        """Return the call without *option* and its value, wherever *applies* is true for that value."""
        parts = (part for name, value, part in self._parts(option) if name != option or not applies(value))
        return TaskCall("", *(argument for part in parts for argument in part))

    def _parts(self, option: str) -> Iterator[tuple[str, str, tuple[str, ...]]]:
        """Yield a name, a value and their arguments. Only *option* is known to take the next argument as its value."""
        arguments = iter(self.arguments)
        for argument in arguments:
            name, separator, value = argument.partition("=")
            if argument == "--":
                yield "", "", (argument, *arguments)
            elif name == option and not separator and (value := next(arguments, "")):
                yield name, value, (argument, value)
            else:
                yield name, value, (argument,)


def _quoted(argument: str) -> str:
    """Return *argument* for the shell. Of ``KEY=VALUE``, only the value is quoted."""
    if _NEEDS_NO_QUOTES.fullmatch(argument):
        return argument
    key, separator, value = argument.partition("=")
    if separator and _NEEDS_NO_QUOTES.fullmatch(key):
        return f"{key}={shlex.quote(value)}"
    return shlex.quote(argument)
