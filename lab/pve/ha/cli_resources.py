"""`ha-manager config|add|set|remove`, which manage HA resources."""

from __future__ import annotations

from lab.pve import arguments
from lab.pve.cfs import CommandError

from . import schema, versions
from .cli_context import Context, Options
from .placement import priorities

_OPTIONS = ("state", "comment", "failback", "max_restart", "max_relocate", "group", "type")
ADD, SET = "ha-manager add <sid> [OPTIONS]", "ha-manager set <sid> [OPTIONS]"
REMOVE, CONFIG = "ha-manager remove <sid> [OPTIONS]", "ha-manager config [OPTIONS]"


def config(context: Context, _args: list[str], options: Options) -> int:
    """Print the explicitly set options of each HA resource."""
    schema.check_known_options(options, ("type",), CONFIG)
    resources = context.files.resources()
    groups = context.files.groups()
    for sid in sorted(resources):
        if options.get("type", sid[:2]) != sid[:2]:
            continue
        print(sid)
        for key in sorted(resources[sid]):
            if key == "group" and resources[sid][key] not in groups:
                context.error(f"error: property 'group' - group '{resources[sid][key]}' does not exist")
            print(f"\t{key} {resources[sid][key]}")
        print()
    return 0


def _validate_options(context: Context, options: Options, usage: str) -> None:
    schema.check_known_options(options, (*_OPTIONS, "digest", "delete"), usage)
    if "state" in options:
        schema.check_choice("state", options["state"], schema.STATES, usage)
    schema.normalize_booleans(options, ("failback",), usage)
    schema.check_integers(options, ("max_restart", "max_relocate"), usage)
    if "group" in options and context.at_least(versions.RULES):
        raise CommandError("invalid parameter 'group': ha groups have been migrated to rules")
    options.pop("type", None)


def add(context: Context, args: list[str], options: Options) -> int:
    """Add a guest as an HA resource. Without `--state`, the requested state is `started`."""
    arguments.check_count(args, ADD, least=1)
    sid = schema.sid(args[0], context.files, ADD)
    _validate_options(context, options, ADD)
    kind, _, vmid = sid.partition(":")
    owner = context.files.owner(vmid)
    if owner is None:
        raise CommandError(f"resource '{sid}' does not exist in cluster")
    if context.at_least(versions.CHECKS_TYPE) and (owner[1] == "qemu") != (kind == "vm"):
        guest_type = "VM" if kind == "vm" else "container"
        raise CommandError(f"resource '{sid}' - guest with ID {vmid} is not a {guest_type}")
    context.require_quorum()
    with context.files.locked():
        resources = context.files.resources()
        if sid in resources:
            raise CommandError(f"create resource failed: resource ID '{sid}' already defined")
        context.files.write_resources(resources | {sid: options})
    return 0


def change(context: Context, args: list[str], options: Options) -> int:
    """Change the options of an HA resource."""
    arguments.check_count(args, SET, least=1)
    sid = schema.sid(args[0], context.files, SET)
    _validate_options(context, options, SET)
    group = options.get("group")
    if group is not None and group not in context.files.groups():
        raise CommandError(f"HA group '{group}' does not exist")
    if options.get("state") != "disabled":
        context.refuse_error_state(sid)
    context.require_quorum()
    with context.files.locked():
        schema.check_digest(options, context.files, "ha/resources.cfg")
        resources = context.files.resources()
        if sid not in resources:
            raise CommandError(f"update resources config failed: no such resource '{sid}'")
        deleted_keys = schema.pop_deleted_keys(options)
        kept = {key: value for key, value in resources[sid].items() if key not in deleted_keys}
        context.files.write_resources(resources | {sid: kept | options})
    return 0


def remove(context: Context, args: list[str], options: Options) -> int:
    """Remove an HA resource without stopping the guest. Also remove it from the rules, unless `--purge 0` is given."""
    arguments.check_count(args, REMOVE, least=1)
    sid = schema.sid(args[0], context.files, REMOVE)
    purges = context.at_least(versions.PURGE)
    schema.check_known_options(options, ("purge",) if purges else (), REMOVE)
    schema.normalize_booleans(options, ("purge",), REMOVE)
    context.require_quorum()
    with context.files.locked():
        resources = context.files.resources()
        if sid not in resources:
            raise CommandError(f"cannot delete service '{sid}', not HA managed!")
        del resources[sid]
        context.files.write_resources(resources)
        if purges and options.get("purge", "1") == "1":
            _purge(context, sid)
    return 0


def _purge(context: Context, sid: str) -> None:
    rules = context.files.rules()
    affected_rules = [name for name, rule in rules.items() if sid in rule.options.get("resources", "").split(",")]
    for name in affected_rules:
        remaining = [member for member in rules[name].options["resources"].split(",") if member != sid]
        if remaining:
            rules[name].options["resources"] = ",".join(remaining)
        else:
            del rules[name]
    if affected_rules:
        context.files.write_rules(rules)


def nodes_of(text: str) -> list[str]:
    """Return the node names in a list such as `pve01:2,pve02`."""
    return list(priorities(text))
