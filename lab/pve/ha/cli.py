"""The emulated `ha-manager` command. Its subcommands depend on the node's Proxmox VE release."""

from __future__ import annotations

import os
from collections.abc import Callable

from lab.pve import arguments, cfs
from lab.pve.cfs import CommandError
from lab.pve.layout import NodeSettings

from . import cli_crm, cli_groups, cli_resources, cli_rules, versions
from .cli_context import Context, Options
from .files import Files

Command = Callable[[Context, list[str], Options], int]


def commands(context: Context) -> dict[str, Command]:
    """Return the commands that the node's release supports, by name."""
    known: dict[str, Command] = {
        "add": cli_resources.add,
        "config": cli_resources.config,
        "crm-command": cli_crm.command,
        "groupadd": cli_groups.add,
        "groupconfig": cli_groups.config,
        "groupremove": cli_groups.remove,
        "groupset": cli_groups.change,
        "help": _help,
        "migrate": lambda context, args, _: cli_crm.move(context, "migrate", args),
        "relocate": lambda context, args, _: cli_crm.move(context, "relocate", args),
        "remove": cli_resources.remove,
        "set": cli_resources.change,
        "status": cli_crm.show,
    }
    if context.at_least(versions.RULES):
        known["rules"] = cli_rules.command
    return dict(sorted(known.items()))


def _help(context: Context, args: list[str], _options: Options) -> int:
    """Print the usage of each subcommand, which shows the features that the release supports."""
    subcommands = {
        "crm-command": ["migrate", "node-maintenance disable", "node-maintenance enable", "relocate", "stop"],
        "rules": ["add", "config", "list", "remove", "set"],
    }
    if context.at_least(versions.DISARM):
        subcommands["crm-command"] += ["arm-ha", "disarm-ha"]
    for name in args[:1] or commands(context):
        for subcommand in sorted(subcommands.get(name, [""])):
            print(f"USAGE: ha-manager {name} {subcommand}".rstrip() + " [ARGS] [OPTIONS]")
    return 0


def run(context: Context, argv: list[str]) -> int:
    """Run one command, which may be abbreviated to a unique prefix.

    Raises:
        CommandError: the command is unknown or fails.
    """
    known = commands(context)
    name, *rest = argv or [""]
    matches = [command for command in known if command == name] or [
        command for command in known if name and command.startswith(name)
    ]
    if len(matches) != 1:
        message = f"ERROR: unknown command 'ha-manager {name}'" if name else "ERROR: no command specified"
        raise CommandError(f"{message}\nUSAGE: ha-manager <COMMAND> [ARGS] [OPTIONS]")
    args, options = arguments.split(rest)
    return known[matches[0]](context, args, options)


def _is_utf8_locale() -> bool:
    locale = os.environ.get("LC_ALL") or os.environ.get("LC_CTYPE") or os.environ.get("LANG") or ""
    return "utf" in locale.lower()


def main(argv: list[str]) -> int:
    """Run one ha-manager command."""
    context = Context(NodeSettings.load(), Files(), _is_utf8_locale())
    return cfs.run(lambda: run(context, argv))
