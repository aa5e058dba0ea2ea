"""Parse command lines with pvefleet's own parser."""

from __future__ import annotations

from collections.abc import Sequence

from invoke.exceptions import ParseError
from invoke.parser import Parser

from fabfile import ns
from pvefleet.cli.command_line import parser_for, rewrite_for_invoke
from pvefleet.cli.ssh_program import SshProgram


def parse_command_line(argv: Sequence[str]) -> None:
    """Parse a command line as ``fab`` does: the core options first, then the task's options."""
    core_context = SshProgram(lambda: ns).initial_context
    core = Parser(initial=core_context, ignore_unknown=True).parse_argv(list(argv))
    hosts = core[0].args.hosts.value or ""
    tokens = rewrite_for_invoke(core.unparsed, ns, list(core_context.args.values()), hosts)
    tasks = parser_for(tokens, ns).parse_argv(tokens)
    if len(tasks) != 1:
        raise ParseError(f"{len(tasks)} tasks")
