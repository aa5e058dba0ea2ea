"""Rewrite a command line such as ``cluster.join pve04 pve05`` into a form that Invoke accepts.

Invoke assigns exactly one token to a required argument and none to an optional one, and it treats ``--help`` as the
value of a missing argument. Each positional token is therefore converted to the corresponding option before Invoke
parses it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from invoke import Collection
from invoke.parser.argument import Argument
from invoke.parser.context import ParserContext, to_flag
from invoke.parser.parser import Parser

from pvefleet.cli.task_definition import NODE_ARGUMENT, TaskDefinition
from pvefleet.core.errors import UsageError

HOSTS = "H"
"""Fabric's name for ``-H``."""

HELP = "help"
SHORT_NAMES = {"status": "cluster.status"}
"""Short names of tasks. They are only recognized at the start of a command line."""

_DOCUMENTED = frozenset({HOSTS, "i", "t", "alone", "debug", "help", "list", "version", "prompt-for-passphrase"})


def is_documented(core_option: Argument) -> bool:
    """Check whether a core option is worth suggesting. Most of Fabric's options have no effect on our tasks."""
    return core_option.name in _DOCUMENTED


class TaskTokens:
    """A task on a command line with the tokens that follow it. With an empty name: the tokens before the first task.

    Attributes:
        positionals: the positional tokens, in order.
        option_values: the values of the options, by option name.
        pending_option: the option whose value is the next token, or None.
        accepts_value: whether the last token is a task's option whose value may be omitted.
        has_unknown_option: whether an option was typed that neither the task nor the program has.
    """

    def __init__(self, name: str, task: Any, core: Iterable[Argument]) -> None:
        self.name = name
        self.positionals: list[str] = []
        self.option_values: dict[str, str] = {}
        self.pending_option: Argument | None = None
        # A plain Invoke task returns its arguments only once, so they are left to Invoke.
        self.task = task if isinstance(task, TaskDefinition) else None
        task_arguments = self.task.get_arguments() if self.task else []
        self.positional_arguments = [argument for argument in task_arguments if argument.positional]
        self.options = {to_flag(name): argument for argument in (*core, *task_arguments) for name in argument.names}
        self.accepts_value = False
        self._previous = ""
        self._rest: list[str] = []
        self._needs_placeholders = False
        self.has_unknown_option = False

    def consume(self, token: str) -> None:
        """Consume the next token."""
        accepts_value, self.accepts_value = self.accepts_value, False
        previous, self._previous = self._previous, token
        if accepts_value and (token == "-" or not token.startswith("-")):
            self._rest[-1] = token
            return
        if self.pending_option is not None:
            self.option_values[str(self.pending_option.name)] = token
            self.pending_option = None
        elif token.startswith("-"):
            self._consume_option(token)
        elif previous == "--vmstate" and previous in self.options and token in ("0", "1"):
            # qm gives this switch a value. Neither digit is a valid VMID or snapshot name.
            if token == "0":
                self._rest.pop()
            return
        elif self.task:
            self.positionals.append(token)
            return
        self._rest.append(token)
        if self.accepts_value:
            # Without a value, Invoke would take an option such as -H or -ojson for it.
            self._rest.append("-")

    def _consume_option(self, token: str) -> None:
        flag, equals, value = token.partition("=")
        if flag not in self.options and not flag.startswith("--"):
            flag, equals, value = token[:2], token[2:], token[2:]  # -ojson
        option = self.options.get(flag)
        self.has_unknown_option |= option is None
        if option is None or option.name == "help":
            self._needs_placeholders = True
        elif not option.takes_value:
            return
        elif equals:
            self.option_values[str(option.name)] = value
        elif not option.optional:
            self.pending_option = option
        elif self.task and option.name in self.task.optional:
            self.accepts_value = True

    @property
    def unfilled_arguments(self) -> list[Argument]:
        """The positional arguments that were not given as options."""
        by_hosts = self.task and self.task.takes_node_argument and HOSTS in self.option_values
        given = {*self.option_values, NODE_ARGUMENT} if by_hosts else self.option_values
        return [argument for argument in self.positional_arguments if argument.name not in given]

    @property
    def next_argument(self) -> Argument | None:
        """The argument that receives the next positional token, or None."""
        unfilled = self.unfilled_arguments
        variadic = bool(unfilled) and self._is_variadic(unfilled[-1])
        return (
            unfilled[min(len(self.positionals), len(unfilled) - 1)]
            if variadic or len(self.positionals) < len(unfilled)
            else None
        )

    def _is_variadic(self, argument: Argument) -> bool:
        """Check whether *argument* takes all remaining tokens, which is true of a final list of target nodes."""
        names_node = self.task is not None and self.task.takes_node_argument and argument.name == NODE_ARGUMENT
        return names_node and argument is self.positional_arguments[-1]

    @property
    def needs_argument(self) -> bool:
        """Whether a required argument is missing, so that the next token is its value even if it names a task."""
        return len(self.positionals) < sum(argument.value is None for argument in self.unfilled_arguments)

    def for_invoke(self) -> list[str]:
        """Return the task's tokens in the form that Invoke accepts.

        Raises:
            UsageError: an argument is given both by position and as an option, with different values. Or an option
                that limits a deletion is empty, which Invoke would pass on as if it had been omitted.
        """
        if self.task is None:
            return [self.name, *self._rest] if self.name else self._rest
        self.task.reject_empty_options(self.option_values)
        options = []
        values = list(self.positionals)
        for argument in (
            self.positional_arguments if len(values) >= len(self.positional_arguments) else self.unfilled_arguments
        ):
            if not values:
                break
            name = str(argument.name)
            count = len(values) if self._is_variadic(argument) else 1
            value, values = ",".join(values[:count]), values[count:]
            self.task.reject_empty_options({name: value})
            if name not in self.option_values:
                options += [to_flag(argument.names[0]), value]
            elif set(value.split(",")) != set(self.option_values[name].split(",")):
                conflict = f"the argument {value} conflicts with --{argument.names[0]} {self.option_values[name]}"
                raise UsageError(f"{self.name}: {conflict}", hint="give either the argument or the option")
        if self._needs_placeholders:
            missing = [
                required for required in self.unfilled_arguments[len(self.positionals) :] if required.value is None
            ]
            options += [token for required in missing for token in (to_flag(required.names[0]), "?")]
        # Surplus tokens come last, so that Invoke reports an unknown option before it rejects them.
        return [self.name, *options, *self._rest, *values]


def with_cluster_as_hosts(tokens: Sequence[str]) -> list[str]:
    """Return *tokens* with ``-H @NAME`` in place of ``--cluster NAME``."""
    result: list[str] = []
    for token in tokens:
        if result[-1:] == ["--cluster"]:
            result[-1:] = ["-H", f"@{token}"]
        else:
            result += ["-H", f"@{token.partition('=')[2]}"] if token.startswith("--cluster=") else [token]
    return result


def with_task_first(tokens: Sequence[str], tasks: Collection, core: Sequence[Argument]) -> list[str]:
    """Return *tokens* with the dotted name of the first task in front: ``--json ha status`` is ``ha.status --json``.

    Tokens that name no task are returned unchanged.
    """
    # Aliases come last, so that they never hide a task, such as one from the operator's own fabfile.
    for candidates in (_task_candidates(tokens, tasks), _alias_candidates(tokens, tasks)):
        readings = [(TaskTokens(name, tasks[name], core), options, rest) for name, options, rest in candidates]
        if possible := [(typed, options, rest) for typed, options, rest in readings if _are_options(options, typed)]:
            # An option's value may look like a command. Prefer the task that has all the options that precede it.
            typed, options, rest = min(possible, key=lambda reading: reading[0].has_unknown_option)
            return [typed.name, *options, *rest]
    return list(tokens)


def _alias_candidates(tokens: Sequence[str], tasks: Collection) -> Iterator[tuple[str, list[str], Sequence[str]]]:
    from pvefleet.cli.guesses.aliases import resolve_alias

    for index in range(len(tokens)):
        if alias := resolve_alias(tokens[index:], tasks):
            yield alias[0], list(tokens[:index]), alias[1]


def _task_candidates(tokens: Sequence[str], tasks: Collection) -> Iterator[tuple[str, list[str], Sequence[str]]]:
    """Yield each task that one or two of the *tokens* name, with the other tokens before and after the name."""
    names = tasks.task_names
    for index, token in enumerate(tokens):
        before, after = list(tokens[:index]), tokens[index + 1 :]
        if (name := token if token in names else SHORT_NAMES.get(token, token)) in names:
            yield name, before, after
        for position, noun in enumerate(before):
            if (name := f"{noun}.{token}") in names:
                yield name, before[:position] + before[position + 1 :], after


def _are_options(tokens: Sequence[str], typed: TaskTokens) -> bool:
    """Check that *tokens* consist of options and their values, with no value missing at the end."""
    for token in tokens:
        if typed.pending_option is None and not token.startswith("-"):
            return False
        typed.consume(token)
    return typed.pending_option is None


def split_by_task(
    tokens: Sequence[str], tasks: Collection, core: Sequence[Argument], hosts: str = ""
) -> list[TaskTokens]:
    """Split a command line into the part before the first task and one part for each task.

    Args:
        core: the program's own options, which may also follow a task.
        hosts: the value of a ``-H`` that precedes *tokens*.
    """
    names = tasks.task_names
    parts = [TaskTokens("", None, core)]
    for token in with_task_first(tokens, tasks, core):
        last = parts[-1]
        if last.pending_option is None and token in names and not last.needs_argument:
            parts.append(TaskTokens(token, tasks[token], core))
            if hosts:
                parts[-1].option_values[HOSTS] = hosts
        else:
            last.consume(token)
    return parts


def rewrite_for_invoke(
    tokens: Sequence[str], tasks: Collection, core: Sequence[Argument], hosts: str = ""
) -> list[str]:
    """Return the command line in the form that Invoke accepts; see :func:`split_by_task`."""
    return [token for part in split_by_task(tokens, tasks, core, hosts) for token in part.for_invoke()]


def parser_for(tokens: Sequence[str], tasks: Collection, core: ParserContext | None = None) -> Parser:
    """Return a parser for only the tasks named in *tokens*. Invoke's parser would copy the options of every task."""
    line = " ".join(tokens)
    named = {
        name: aliases
        for name, aliases in tasks.task_names.items()
        if any(spelling in line for spelling in (name, *aliases))
    }
    return Parser([ParserContext(name, aliases, tasks[name].get_arguments()) for name, aliases in named.items()], core)
