"""`ha-manager groupconfig|groupadd|groupset|groupremove`. Proxmox VE 9 refuses them once no groups are left."""

from __future__ import annotations

from lab.pve import arguments
from lab.pve.cfs import CommandError

from . import schema, versions
from .cli_context import MIGRATED, Context, Options
from .section import Section

_FLAGS = ("restricted", "nofailback")
_OPTIONS = ("nodes", "comment", "type", *_FLAGS)
ADD, SET = "ha-manager groupadd <group> --nodes <string> [OPTIONS]", "ha-manager groupset <group> [OPTIONS]"
REMOVE = "ha-manager groupremove <group>"


def _refuse_migrated(context: Context, verb: str) -> None:
    if context.at_least(versions.RULES) and not context.files.groups():
        raise CommandError(f"cannot {verb}: {MIGRATED}", 2)


def config(context: Context, _args: list[str], _options: Options) -> int:
    """Print the groups."""
    _refuse_migrated(context, "index groups")
    for name, group in sorted(context.files.groups().items()):
        print(f"group: {name}")
        for key in sorted(group.options):
            print(f"\t{key} {group.options[key]}")
        print()
    return 0


def _validate_options(options: Options, usage: str) -> None:
    schema.check_known_options(options, (*_OPTIONS, "digest", "delete"), usage)
    schema.normalize_booleans(options, _FLAGS, usage)
    options.pop("type", None)


def add(context: Context, args: list[str], options: Options) -> int:
    """Create a group."""
    arguments.check_count(args, ADD, least=1)
    _validate_options(options, ADD)
    if "nodes" not in options:
        raise schema.parameter_error("nodes", "property is missing and it is not optional", ADD)
    _refuse_migrated(context, "create group")
    context.require_quorum()
    with context.files.locked():
        groups = context.files.groups()
        if args[0] in groups:
            raise CommandError(f"create ha group failed: ha group ID '{args[0]}' already defined")
        context.files.write_groups(groups | {args[0]: Section("group", args[0], options)})
    return 0


def change(context: Context, args: list[str], options: Options) -> int:
    """Change a group."""
    arguments.check_count(args, SET, least=1)
    _validate_options(options, SET)
    _refuse_migrated(context, "update group")
    context.require_quorum()
    with context.files.locked():
        schema.check_digest(options, context.files, "ha/groups.cfg")
        groups = context.files.groups()
        if args[0] not in groups:
            raise CommandError(f"no such ha group '{args[0]}'")
        deleted_keys = schema.pop_deleted_keys(options)
        kept = {key: value for key, value in groups[args[0]].options.items() if key not in deleted_keys}
        context.files.write_groups(groups | {args[0]: Section("group", args[0], kept | options)})
    return 0


def remove(context: Context, args: list[str], _options: Options) -> int:
    """Remove an unused group. A group that does not exist is not an error."""
    arguments.check_count(args, REMOVE, least=1)
    _refuse_migrated(context, "delete group")
    context.require_quorum()
    with context.files.locked():
        users = [sid for sid, resource in context.files.resources().items() if resource.get("group") == args[0]]
        if users:
            raise CommandError(f"delete ha group failed: ha group is used by service '{users[0]}'")
        groups = context.files.groups()
        groups.pop(args[0], None)
        context.files.write_groups(groups)
    return 0
