"""Convert the errors of Invoke's parser, which has no error types, to messages with a hint."""

from __future__ import annotations

import re
from collections.abc import Sequence
from difflib import get_close_matches

from invoke import Collection
from invoke.exceptions import ParseError
from invoke.parser.context import ParserContext, to_flag

from pvefleet.app.command_line import HELP, SHORT_NAMES, is_documented
from pvefleet.app.task_definition import TaskDefinition, usage_line
from pvefleet.app.task_list import tasks_by_group
from pvefleet.core.advice import NextStep, pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.program import PROGRAM

_UNKNOWN = re.compile(r"No idea what '(.*)' is!", re.DOTALL)
_MISSING_VALUE = re.compile(r"Flag <Argument: ([\w-]+).*> needed value and was not given one!")


def explain_parse_error(
    error: ParseError | ValueError, tokens: Sequence[str], tasks: Collection, core: ParserContext
) -> UsageError:
    """Return the message for an *error* that Invoke raised while it parsed *tokens*."""
    if isinstance(error, ValueError):  # Invoke converts the value of a numeric option with int().
        return UsageError(f"an option requires a whole number, not {str(error).rpartition(': ')[2]}")
    context = error.context or core
    name = context.name
    show_help = (
        pvefleet_step("", f"{PROGRAM} {HELP} {name}", condition="to list the arguments and options")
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
            return UsageError(message, hint=f"did you mean {similar[0]}?" if similar else show_help)
        if name:
            return UsageError(f"unexpected argument {token!r} for {name}", hint=show_help)
        return unknown_command_error(tokens[tokens.index(token) :] if token in tokens else [token], tasks)
    if missing := _MISSING_VALUE.fullmatch(str(error)):
        return UsageError(f"option {to_flag(missing[1])} requires a value", hint=show_help)
    if name and (arguments := context.missing_positional_args):
        task = tasks[name]
        hint = f"usage: {PROGRAM} {usage_line(task)}" if isinstance(task, TaskDefinition) else show_help
        return UsageError(f"{name} requires {' and '.join(str(item.name).upper() for item in arguments)}", hint=hint)
    return UsageError(str(error), hint=show_help)


def unknown_command_error(tokens: Sequence[str], tasks: Collection) -> UsageError:
    """Return the error for *tokens* that start with no command, with the most similar commands as a hint."""
    groups = tasks_by_group(tasks)
    typed = list(tokens[:2]) if tokens[0] in groups and tokens[1:] and not tokens[1].startswith("-") else [tokens[0]]
    if len(typed) == 1 and typed[0] in groups:
        return UsageError(f"{typed[0]} is a group of commands", hint=_list_commands(typed[0]))
    same_verb = [name for name in tasks.task_names if name.partition(".")[2] == "-".join(typed)]
    known = [*tasks.task_names, *groups, *SHORT_NAMES, HELP]
    similar = same_verb or get_close_matches(".".join(typed), [name for name in known if name != tokens[0]], 1, 0.7)
    listing = _list_commands(tokens[0] if tokens[0] in groups else "")
    hint = f"did you mean {' or '.join(sorted(similar))}?" if similar else listing
    return UsageError(f"unknown command {' '.join(typed)!r}", hint=hint)


def _list_commands(group: str = "") -> NextStep:
    return pvefleet_step("to list the commands", f"{PROGRAM} {HELP} {group}".rstrip())
