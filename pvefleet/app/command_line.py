"""What an operator types after a task, put so that Invoke takes it: ``cluster.join pve04 pve05``.

Invoke gives an argument one word, and one that may be left out none; it takes ``--help`` for a word that is missing. So
each word is put behind the option that it stands for, before Invoke reads them.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from typing import Any

from invoke import Collection, Program
from invoke.exceptions import Exit
from invoke.parser.argument import Argument
from invoke.parser.context import ParserContext, to_flag
from invoke.parser.parser import Parser

from pvefleet.app.task import NODE_ARGUMENT, FleetTask, report_error
from pvefleet.app.task_list import lists, show_list, show_task_help
from pvefleet.core.errors import PvefleetError, UsageError
from pvefleet.core.program import PROGRAM

HOSTS = "H"
"""Fabric's name for ``-H``."""


class TypedTask:
    """A task on a command line, and what stands behind it; without a name, what stands before the first task.

    Attributes:
        words: what is no option and belongs to none, in order.
        given: the options that have a value, by name.
        waits: the option whose value comes next, or None.
    """

    def __init__(self, name: str, task: Any, core: Iterable[Argument]) -> None:
        self.name = name
        self.words: list[str] = []
        self.given: dict[str, str] = {}
        self.waits: Argument | None = None
        # The arguments of a task that is not ours can be asked for only once: they are left to Invoke.
        self.task = task if isinstance(task, FleetTask) else None
        own = self.task.get_arguments() if self.task else []
        self.places = [one for one in own if one.positional]
        self.options = {to_flag(name): one for one in (*core, *own) for name in one.names}
        self._rest: list[str] = []
        self._in_place_of_a_word = False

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
                says = f"--{place.names[0]} says {self.given[name]}, and the word beside it {word}"
                raise UsageError(f"{self.name}: {says}", hint="say it once")
        if self._in_place_of_a_word:
            missing = [one for one in self.free[len(self.words) :] if one.value is None]
            options += [token for one in missing for token in (to_flag(one.names[0]), "?")]
        # What is left over is for Invoke to refuse, after an option that there is not.
        return [self.name, *options, *self._rest, *words]


def typed_tasks(tokens: Sequence[str], tasks: Collection, core: Sequence[Argument], hosts: str = "") -> list[TypedTask]:
    """Return what stands before the first task, and each task with what stands behind it.

    Args:
        core: the program's own options, which may stand behind a task, too.
        hosts: what ``-H`` said before them.
    """
    names = tasks.task_names
    found = [TypedTask("", None, core)]
    for token in tokens:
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


def prepare(program: Any, tasks: Collection) -> None:
    """Put what *program* is about to parse so that Invoke takes it; or answer a shell that wants it completed.

    To be called once the tasks are loaded, and before their part of the command line is read.
    """
    core = list(program.initial_context.args.values())
    if program.args.complete.value:
        from pvefleet.app.completion import answer

        answer(program.core.remainder, tasks, core)
        raise Exit
    hosts = program.args[HOSTS].value if HOSTS in program.args else None
    try:
        program.core.unparsed[:] = placed(program.core.unparsed, tasks, core, hosts or "")
    except PvefleetError as error:
        report_error(error)
        raise Exit(code=int(error.exit_code)) from error
    program._make_parser = lambda: parser_for(program.argv, program.collection, program.initial_context)
    program.print_task_help = lambda name: _print_task_help(program, name)


def _print_task_help(program: Any, name: str) -> None:
    """Print our help page for our tasks: Invoke's shows neither positional arguments nor the program's name."""
    task = program.collection[name]
    if isinstance(task, FleetTask):
        show_task_help(task)
    else:
        Program.print_task_help(program, name)


def parser_for(tokens: Sequence[str], tasks: Collection, core: ParserContext | None = None) -> Parser:
    """Return a parser that knows the tasks in *tokens* alone: Invoke's own copies the options of all, at each start."""
    typed = " ".join(tokens)
    named = {
        name: aliases for name, aliases in tasks.task_names.items() if any(one in typed for one in (name, *aliases))
    }
    return Parser([ParserContext(name, aliases, tasks[name].get_arguments()) for name, aliases in named.items()], core)


def prepare_stock(module: str, tasks: Collection) -> None:
    """Do so for stock ``fab`` or ``inv``, while it loads us: *module* has the program that its command runs."""
    program = getattr(sys.modules.get(module), "program", None)
    if not hasattr(program, "core"):
        return
    prepare(program, tasks)
    if module == "fabric.main" and (group := _listed(program, tasks)) is not None:
        show_list(tasks, group, PROGRAM)


def _listed(program: Any, tasks: Collection) -> str | None:
    """Return the group whose list is asked for, by its name alone or on a terminal by ``--list``; empty for all.

    None where none is, or Invoke's own is wanted: whoever searches it in a pipe needs every task on a line.
    """
    words, asked = program.core.unparsed, program.args.list.value
    if len(words) == 1 and words[0] not in tasks.task_names and words[0] in lists(tasks):
        return str(words[0])
    if not asked or program.args["list-format"].value != "flat" or program.args["list-depth"].value:
        return None
    from pvefleet.views.output import Output
    from pvefleet.views.present import has_a_screen

    return ("" if asked is True else str(asked)) if has_a_screen(Output.TABLES) else None
