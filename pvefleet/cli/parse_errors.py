"""Convert the errors of Invoke's parser, which has no error types, to messages with a hint."""

from __future__ import annotations

import re
from collections.abc import Sequence
from difflib import get_close_matches
from itertools import takewhile

from invoke import Collection
from invoke.exceptions import ParseError
from invoke.parser.argument import Argument
from invoke.parser.context import ParserContext, to_flag

from pvefleet.cli.command_line import HELP, is_documented
from pvefleet.cli.guesses.aliases import NOUNS
from pvefleet.cli.guesses.native import native_hint
from pvefleet.cli.guesses.suggestions import similar_commands
from pvefleet.cli.guesses.topics import TOPICS
from pvefleet.cli.task_definition import TaskDefinition, usage_line
from pvefleet.cli.task_list import tasks_by_group
from pvefleet.core.advice import NextStep, pvefleet_step, remark, usage_step
from pvefleet.core.errors import UsageError
from pvefleet.core.task_call import TaskCall

_UNKNOWN = re.compile(r"No idea what '(.*)' is!", re.DOTALL)
_MISSING_VALUE = re.compile(r"Flag <Argument: ([\w-]+).*> needed value and was not given one!")
_INSTEAD: dict[tuple[str | None, str], str] = {
    ("cluster.exec", "--all"): "-H @CLUSTER cluster.exec -- COMMAND",
    ("node.update", "--rolling"): "-H @CLUSTER node.reboot --update",
}
"""What to run for an option that an operator may expect a task to have."""


def explain_parse_error(
    error: ParseError | ValueError, tokens: Sequence[str], tasks: Collection, core: ParserContext
) -> UsageError:
    """Return the message for an *error* that Invoke raised while it parsed *tokens*."""
    if isinstance(error, ValueError):  # Invoke converts the value of a numeric option with int().
        return UsageError(f"an option requires a whole number, not {str(error).rpartition(': ')[2]}")
    context = error.context or core
    name = context.name
    show_help = (
        pvefleet_step("", TaskCall(HELP, name), condition="to list the arguments and options")
        if name
        else _list_commands()
    )
    if unknown := _UNKNOWN.fullmatch(str(error)):
        token = unknown[1]
        if token.startswith("-"):
            flags = [flag for flag, option in core.flags.items() if is_documented(option)]
            flags += [to_flag(alias) for option in context.args.values() for alias in option.names if name]
            similar = get_close_matches(token, flags, 1, 0.7)
            message = f"{name} has no option {token}" if name else f"unknown option {token}"
            if instead := _INSTEAD.get((name, token)):
                return UsageError(message, hint=pvefleet_step("", TaskCall(instead), condition="instead"))
            return UsageError(message, hint=f"did you mean {similar[0]}?" if similar else show_help)
        if name:
            return UsageError(f"unexpected argument {token!r} for {name}", hint=show_help)
        return unknown_command_error(tokens[tokens.index(token) :] if token in tokens else [token], tasks)
    if missing := _MISSING_VALUE.fullmatch(str(error)):
        return UsageError(f"option {to_flag(missing[1])} requires a value", hint=show_help)
    if name and (arguments := context.missing_positional_args):
        if isinstance(task := tasks[name], TaskDefinition):
            return _missing_arguments_error(task, arguments)
        return UsageError(
            f"{name} requires {' and '.join(str(item.name).upper() for item in arguments)}", hint=show_help
        )
    return UsageError(str(error), hint=show_help)


def _missing_arguments_error(task: TaskDefinition, arguments: Sequence[Argument]) -> UsageError:
    names = {str(argument.name).upper(): argument.help for argument in arguments}
    meanings = [remark(f"{name} - {text}") for name, text in names.items() if text]
    usage = usage_step(usage_line(task))
    return UsageError(f"{task.path} requires {' and '.join(names)}", hint=(usage, *meanings))


def unknown_command_error(tokens: Sequence[str], tasks: Collection) -> UsageError:
    """Return the error for *tokens* that start with no command, with the command that was probably meant as a hint."""
    if hint := native_hint(tokens):
        return UsageError(f"{tokens[0]} is a native command of the nodes", hint=hint)
    typed = [tokens[0], *takewhile(lambda token: token[:1].isalpha(), tokens[1:3])]
    words, groups = [*typed[0].lower().split(".", 1), *typed[1:]], tasks_by_group(tasks)
    if len(typed) == 1 and typed[0] in groups:
        return UsageError(f"{typed[0]} is a group of commands", hint=_list_commands(typed[0]))
    message = f"unknown command {' '.join(typed[: 1 if '.' in typed[0] else 2])!r}"
    if _asks_for_guest_backup(words):
        vzdump = pvefleet_step("run vzdump on the guest's node", TaskCall("cluster.exec NODE -- vzdump VMID"))
        return UsageError(f"{message}: pvefleet does not back up guests", hint=vzdump)
    if topic := next((topic for topic in TOPICS if set(topic.words) & set(words[:2])), None):
        return UsageError(message, hint=pvefleet_step(f"for {topic.title}", TaskCall(topic.command)))
    if similar := similar_commands(words, tasks):
        return UsageError(message, hint=f"did you mean {' or '.join(similar)}?")
    return UsageError(message, hint=_list_commands(words[0] if words[0] in groups else ""))


def _asks_for_guest_backup(words: Sequence[str]) -> bool:
    nouns = {NOUNS.get(word, word) for word in words[:2]}
    return "backup" in nouns and not nouns.isdisjoint({"guest", "run", "start", "create", "make", "take", "now"})


def _list_commands(group: str = "") -> NextStep:
    return pvefleet_step("to list the commands", TaskCall(f"{HELP} {group}"))
