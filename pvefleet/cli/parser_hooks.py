"""Hooks into Invoke's program, so that ``pvefleet`` and the stock task runners accept the same command lines."""

from __future__ import annotations

from functools import partial
from typing import Any, NoReturn

from invoke import Collection
from invoke.exceptions import Exit, ParseError

from pvefleet.cli.command_line import (
    HELP,
    HOSTS,
    parser_for,
    rewrite_for_invoke,
    with_cluster_as_hosts,
    with_task_first,
)
from pvefleet.cli.error_output import exit_after_error
from pvefleet.cli.process import running_program
from pvefleet.cli.task_list import print_help_page, show_list, task_help, tasks_by_group
from pvefleet.core.errors import ExitCode, PvefleetError


def install_parser_hooks(program: Any, tasks: Collection) -> None:
    """Rewrite the arguments of *program* for Invoke's parser, or answer a request for help or for completion.

    Call this after the tasks are loaded and before their part of the command line is parsed.
    """
    take_over_debug(program)
    core = list(program.initial_context.args.values())
    if program.args.complete.value:
        from pvefleet.cli.completion import print_completions

        print_completions(program.core.remainder, tasks, core)
        raise Exit
    program.parse_tasks = partial(_parse_tasks, program, tasks)
    program.print_task_help = lambda name: print_help_page(
        task_help(program.collection[name], program.parser.contexts[name])
    )

    tokens = with_cluster_as_hosts(_without_help_request(program, tasks))
    if tokens and tokens[0] in tasks_by_group(tasks) and all(token in ("-h", "--help") for token in tokens[1:]):
        show_list(tasks, tokens[0])
    hosts = program.args[HOSTS].value if HOSTS in program.args else None
    try:
        program.core.unparsed[:] = rewrite_for_invoke(tokens, tasks, core, hosts or "")
    except PvefleetError as error:
        raise exit_after_error(error) from error


def take_over_debug(program: Any) -> None:
    """Make ``--debug`` print the log records of pvefleet instead of those of Invoke."""
    if program.args.debug.value:
        from pvefleet.cli.views.debug_output import enable_debug_output

        program.args.debug.value = False
        enable_debug_output()


def _without_help_request(program: Any, tasks: Collection) -> list[str]:
    """Return the unparsed words. For ``help TASK`` and ``--help TASK``, print the task's help and exit."""
    tokens: list[str] = list(program.core.unparsed)
    if isinstance(subject := program.args.help.value, str):
        tokens = [subject, *tokens]
    elif tokens[:1] == [HELP]:
        tokens = tokens[1:]
    else:
        return tokens
    if not tokens or tokens[0] in (HELP, "-h", "--help"):
        show_overview(program, tasks)
    name = with_task_first(tokens, tasks, ())[0]
    if name in tasks.task_names:
        print_help_page(task_help(tasks[name], parser_for([name], tasks).contexts[name]))
        raise Exit
    if len(tokens) > 1 or name not in tasks_by_group(tasks):
        from pvefleet.cli.parse_errors import unknown_command_error

        raise exit_after_error(unknown_command_error(tokens, tasks), ExitCode.BUG)
    return tokens


def _parse_tasks(program: Any, tasks: Collection) -> None:
    """Set the attributes that Invoke documents for ``Program.parse_tasks``, with a parser for only the named tasks."""
    program.parser = parser_for(program.core.unparsed, program.collection, program.initial_context)
    try:
        program.core_via_tasks, *program.tasks = program.parser.parse_argv(program.core.unparsed)
    except (ParseError, ValueError) as error:
        from pvefleet.cli.parse_errors import explain_parse_error

        raise exit_after_error(
            explain_parse_error(error, program.core.unparsed, tasks, program.initial_context), ExitCode.BUG
        ) from error
    for name, option in program.core_via_tasks.args.items():
        if option.got_value:
            program.args[name] = option
    take_over_debug(program)
    # Invoke only honors --version before the task, and would run the task otherwise.
    if program.args.version.value:
        program.print_version()
        raise Exit


def show_overview(program: Any, tasks: Collection) -> NoReturn:
    """Print the main help page and exit."""
    from pvefleet.cli.overview import overview

    print_help_page(overview(tasks, [name for option in program.core_args() for name in option.names]))
    raise Exit


def hook_stock_program(module: str, tasks: Collection) -> None:
    """Call :func:`install_parser_hooks` for stock Fabric or Invoke while it loads the tasks; *module* holds its
    program.
    """
    program = running_program(module)
    if program is None:
        return
    install_parser_hooks(program, tasks)
    if module == "fabric.main" and (group := _group_to_list(program)) is not None:
        show_list(tasks, group)


def _group_to_list(program: Any) -> str | None:
    """Return the group that ``--list`` names on a terminal, an empty text for all groups, or None.

    In a pipe Invoke's own list is printed, because a search needs one line for each task.
    """
    requested = program.args.list.value
    if not requested or program.args["list-format"].value != "flat" or program.args["list-depth"].value:
        return None
    from pvefleet.cli.views.output import Output
    from pvefleet.cli.views.present import can_redraw

    return ("" if requested is True else str(requested)) if can_redraw(Output.TABLES) else None
