"""What an operator types after a task, put so that Invoke takes it: ``cluster.join pve04 pve05``.

Invoke gives an argument one word, and one that may be left out none; it takes ``--help`` for a word that is missing. So
each word is put behind the option that it stands for, before Invoke reads them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from invoke import Collection
from invoke.parser.argument import Argument
from invoke.parser.context import ParserContext, to_flag
from invoke.parser.parser import Parser

from pvefleet.app.task_definition import NODE_ARGUMENT, TaskDefinition
from pvefleet.core.errors import UsageError

HOSTS = "H"
"""Fabric's name for ``-H``."""

HELP = "help"
SHORT_NAMES = {"status": "cluster.status"}
"""Further names of tasks. They are only recognized at the start of a command line."""

_DOCUMENTED = frozenset({HOSTS, "i", "t", "alone", "debug", "help", "list", "version", "prompt-for-passphrase"})


def is_documented(core_option: Argument) -> bool:
    """Check whether a core option is worth suggesting. Most of Fabric's options have no effect on our tasks."""
    return core_option.name in _DOCUMENTED


class TypedTask:
    """A task on a command line, and what stands behind it; without a name, what stands before the first task.

    Attributes:
        words: what is no option and belongs to none, in order.
        given: the options that have a value, by name.
        waits: the option whose value comes next, or None.
        has_unknown_option: whether an option was typed that neither the task nor the program has.
    """

    def __init__(self, name: str, task: Any, core: Iterable[Argument]) -> None:
        self.name = name
        self.words: list[str] = []
        self.given: dict[str, str] = {}
        self.waits: Argument | None = None
        # The arguments of a task that is not ours can be asked for only once: they are left to Invoke.
        self.task = task if isinstance(task, TaskDefinition) else None
        own = self.task.get_arguments() if self.task else []
        self.places = [one for one in own if one.positional]
        self.options = {to_flag(name): one for one in (*core, *own) for name in one.names}
        self._rest: list[str] = []
        self._in_place_of_a_word = False
        self.has_unknown_option = False

    def take(self, token: str) -> None:
        """Take what is typed next."""
        if self.waits is not None:
            self.given[str(self.waits.name)] = token
            self.waits = None
        elif token.startswith("-"):
            self._option(token)
        elif self.task:
            self.words.append(token)
            return
        self._rest.append(token)

    def _option(self, token: str) -> None:
        flag, equals, value = token.partition("=")
        if flag not in self.options and not flag.startswith("--"):
            flag, equals, value = token[:2], token[2:], token[2:]  # -ojson
        option = self.options.get(flag)
        self.has_unknown_option |= option is None
        if option is None or option.name == "help":
            self._in_place_of_a_word = True
        elif not option.takes_value:
            return
        elif equals:
            self.given[str(option.name)] = value
        elif not option.optional:
            self.waits = option

    @property
    def free(self) -> list[Argument]:
        """The arguments that words can stand for: those that no option gives."""
        by_hosts = self.task and self.task.names_node and HOSTS in self.given
        given = {*self.given, NODE_ARGUMENT} if by_hosts else self.given
        return [one for one in self.places if one.name not in given]

    @property
    def next_place(self) -> Argument | None:
        """The argument that the next word is for."""
        free = self.free
        several = bool(free) and self._several(free[-1])
        return free[min(len(self.words), len(free) - 1)] if several or len(self.words) < len(free) else None

    def _several(self, place: Argument) -> bool:
        """Does it take all words that are left? So do nodes that a task is about."""
        names_node = self.task is not None and self.task.names_node and place.name == NODE_ARGUMENT
        return names_node and place is self.places[-1]

    @property
    def needs_word(self) -> bool:
        """Is the next word its own, whatever it says? Then it is no further task."""
        return len(self.words) < sum(one.value is None for one in self.free)

    def placed(self) -> list[str]:
        """Return it as Invoke takes it.

        Raises:
            UsageError: an option and a word say different things.
        """
        if self.task is None:
            return [self.name, *self._rest] if self.name else self._rest
        options = []
        words = list(self.words)
        for place in self.places if len(words) >= len(self.places) else self.free:
            if not words:
                break
            name = str(place.name)
            several = len(words) if self._several(place) else 1
            word, words = ",".join(words[:several]), words[several:]
            if name not in self.given:
                options += [to_flag(place.names[0]), word]
            elif set(word.split(",")) != set(self.given[name].split(",")):
                conflict = f"the argument {word} conflicts with --{place.names[0]} {self.given[name]}"
                raise UsageError(f"{self.name}: {conflict}", hint="give either the argument or the option")
        if self._in_place_of_a_word:
            missing = [one for one in self.free[len(self.words) :] if one.value is None]
            options += [token for one in missing for token in (to_flag(one.names[0]), "?")]
        # What is left over is for Invoke to refuse, after an option that there is not.
        return [self.name, *options, *self._rest, *words]


def with_task_first(tokens: Sequence[str], tasks: Collection, core: Sequence[Argument]) -> list[str]:
    """Return *tokens* with the dotted name of the first task in front: ``--json ha status`` is ``ha.status --json``.

    Tokens that name no task are returned unchanged.
    """
    readings = [(TypedTask(name, tasks[name], core), options, rest) for name, options, rest in _readings(tokens, tasks)]
    possible = [reading for reading in readings if _are_options(reading[1], reading[0])]
    # The value of an option may look like a command. A task that has all the options before it is the better reading.
    possible.sort(key=lambda reading: reading[0].has_unknown_option)
    if not possible:
        return list(tokens)
    typed, options, rest = possible[0]
    return [typed.name, *options, *rest]


def _readings(tokens: Sequence[str], tasks: Collection) -> Iterator[tuple[str, list[str], Sequence[str]]]:
    """Yield each task that one or two of the *tokens* name, with the other tokens before it and those after it."""
    names = tasks.task_names
    for index, token in enumerate(tokens):
        before, after = list(tokens[:index]), tokens[index + 1 :]
        if (name := token if token in names else SHORT_NAMES.get(token, token)) in names:
            yield name, before, after
        for at, noun in enumerate(before):
            if (name := f"{noun}.{token}") in names:
                yield name, before[:at] + before[at + 1 :], after


def _are_options(tokens: Sequence[str], typed: TypedTask) -> bool:
    """Check that *tokens* consist of options and their values, with no value missing at the end."""
    for token in tokens:
        if typed.waits is None and not token.startswith("-"):
            return False
        typed.take(token)
    return typed.waits is None


def typed_tasks(tokens: Sequence[str], tasks: Collection, core: Sequence[Argument], hosts: str = "") -> list[TypedTask]:
    """Return what stands before the first task, and each task with what stands behind it.

    Args:
        core: the program's own options, which may stand behind a task, too.
        hosts: what ``-H`` said before them.
    """
    names = tasks.task_names
    found = [TypedTask("", None, core)]
    for token in with_task_first(tokens, tasks, core):
        last = found[-1]
        if last.waits is None and token in names and not last.needs_word:
            found.append(TypedTask(token, tasks[token], core))
            if hosts:
                found[-1].given[HOSTS] = hosts
        else:
            last.take(token)
    return found


def placed(tokens: Sequence[str], tasks: Collection, core: Sequence[Argument], hosts: str = "") -> list[str]:
    """Return a command line as Invoke takes it; see :func:`typed_tasks`."""
    return [token for one in typed_tasks(tokens, tasks, core, hosts) for token in one.placed()]


def parser_for(tokens: Sequence[str], tasks: Collection, core: ParserContext | None = None) -> Parser:
    """Return a parser that knows the tasks in *tokens* alone: Invoke's own copies the options of all, at each start."""
    typed = " ".join(tokens)
    named = {
        name: aliases for name, aliases in tasks.task_names.items() if any(one in typed for one in (name, *aliases))
    }
    return Parser([ParserContext(name, aliases, tasks[name].get_arguments()) for name, aliases in named.items()], core)
