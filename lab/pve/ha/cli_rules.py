"""`ha-manager rules list|config|add|set|remove`, available since Proxmox VE 9."""

from __future__ import annotations

import json
from urllib.parse import unquote_to_bytes

from lab.pve import arguments
from lab.pve.cfs import CommandError

from . import schema, versions
from .cli_context import Context, Options
from .feasible import members, problems
from .placement import priorities
from .section import Section, decode_comment, encode_comment
from .table import table

TYPES = ("node-affinity", "resource-affinity")
_OPTIONS_BY_TYPE = {"node-affinity": ("nodes", "strict"), "resource-affinity": ("affinity",)}
_COMMON = ("resources", "disable", "comment")
LIST, CONFIG = "ha-manager rules list [OPTIONS] [FORMAT_OPTIONS]", "ha-manager rules config [OPTIONS] [FORMAT_OPTIONS]"
ADD = "ha-manager rules add <type> <rule> --resources <string> [OPTIONS]"
SET = "ha-manager rules set <type> <rule> [OPTIONS]"
REMOVE = "ha-manager rules remove <rule>"
_COLUMNS = ("enabled", "state", "rule", "type", "resources", "comment")


def _rows(context: Context, options: Options, usage: str, *, with_state: bool) -> list[dict[str, object]]:
    schema.check_known_options(options, ("type", "resource", "output-format"), usage)
    if "type" in options:
        schema.check_choice("type", options["type"], TYPES, usage)
    rules, digest = context.files.rules(), context.files.digest("ha/rules.cfg")
    errors = problems(rules)
    rows: list[dict[str, object]] = []
    for order, (name, rule) in enumerate(rules.items(), 1):
        if options.get("type", rule.type) != rule.type:
            continue
        if "resource" in options and options["resource"] not in members(rule):
            continue
        row: dict[str, object] = {"rule": name, "type": rule.type, "order": order, "digest": digest, **rule.options}
        if "comment" in rule.options:
            row["comment"] = decode_comment(rule.options["comment"])
        row |= {key: 1 for key in ("disable", "strict") if rule.options.get(key) == "1"}
        if name in errors:
            row["errors"] = errors[name]
        if with_state:
            row |= {"enabled": int("disable" not in rule.options)}
            row["state"] = "ignored (conflicts)" if name in errors else "in use"
        rows.append(row)
    return rows


def _print(context: Context, rows: list[dict[str, object]], options: Options, columns: tuple[str, ...]) -> None:
    if options.get("output-format", "text") in ("json", "json-pretty"):
        compact = options["output-format"] == "json"
        print(
            json.dumps(rows, sort_keys=True, separators=(",", ":") if compact else None, indent=None if compact else 3)
        )
        return
    shown = [{key: str(row.get(key, "")) for key in columns} for row in rows]
    print(table(sorted(shown, key=lambda row: row["rule"]), columns, utf8=context.utf8), end="")


def show(context: Context, _args: list[str], options: Options) -> int:
    """Run `rules list`. The text format shows only the rule names."""
    _print(context, _rows(context, options, LIST, with_state=False), options, ("rule",))
    return 0


def config(context: Context, _args: list[str], options: Options) -> int:
    """Run `rules config`. The text format omits the nodes."""
    _print(context, _rows(context, options, CONFIG, with_state=True), options, _COLUMNS)
    return 0


def _validate_arguments(context: Context, args: list[str], options: Options, usage: str) -> tuple[str, str]:
    arguments.check_count(args, usage, least=2)
    kind, name = args
    schema.check_choice("type", kind, TYPES, usage)
    schema.check_rule_id(name, usage)
    type_options = (
        (*_OPTIONS_BY_TYPE[kind], "affinity") if context.at_least(versions.AVOIDS) else _OPTIONS_BY_TYPE[kind]
    )
    for key in options:
        if key not in (*_COMMON, *type_options, "digest", "delete"):
            reason = "property is not defined in schema and the schema does not allow additional properties"
            raise schema.parameter_error(key, reason, usage)
    schema.normalize_booleans(options, ("disable", "strict"), usage)
    if "affinity" in options:
        schema.check_choice("affinity", options["affinity"], ("positive", "negative"), usage)
    sids = [sid for sid in options.get("resources", "").split(",") if sid]
    if any(":" not in sid for sid in sids):
        raise schema.format_error("resources", "value does not look like a valid ha resource id", usage)
    if "comment" in options:
        options["comment"] = encode_comment(
            _decode_comment(options["comment"], "update HA rules" if usage == SET else "create ha rule")
        )
    return kind, name


def _decode_comment(argument: str, action: str) -> str:
    """Decode the argument as if it came from rules.cfg, like the real program. Non-ASCII text must be escaped."""
    try:
        return unquote_to_bytes(argument.encode("latin-1")).decode("utf-8", "replace")
    except UnicodeEncodeError:
        raise CommandError(f"{action} failed: Wide character at /usr/share/perl5/PVE/ParseUtils.pm line 67.") from None


def _refuse_unknown_resources_and_nodes(context: Context, options: Options, action: str) -> None:
    managed = context.files.resources()
    unknown = [sid for sid in options.get("resources", "").split(",") if sid and sid not in managed]
    if unknown:
        raise CommandError(f"{action} failed: cannot use unmanaged resource(s) {', '.join(unknown)}.")
    present = context.files.members(context.settings.name)
    absent = [node for node in priorities(options.get("nodes", "")) if node not in present]
    if absent:
        raise CommandError(f"{action} failed: cannot use non-existent node(s) {', '.join(absent)}.")


def _refuse_problems(rules: dict[str, Section], name: str, action: str) -> None:
    errors = problems(rules).get(name)
    if errors:
        texts = [f"{option}: {message}" for option, messages in sorted(errors.items()) for message in messages]
        raise CommandError("\n".join([f"{action} failed: 400 Rule '{name}' is invalid.", *texts]))


def _refuse_groups(context: Context, verb: str) -> None:
    if context.files.groups():
        raise CommandError(f"cannot {verb} ha rule: ha groups have not been migrated yet")


def add(context: Context, args: list[str], options: Options) -> int:
    """Create a rule."""
    kind, name = _validate_arguments(context, args, options, ADD)
    missing = [key for key in ("resources", "nodes" if kind == TYPES[0] else "affinity") if key not in options]
    if missing:
        key = missing[0] if missing[0] == "resources" else f"oneOf[{kind}].{missing[0]}"
        raise schema.parameter_error(key, "property is missing and it is not optional", ADD)
    _refuse_groups(context, "create")
    context.require_quorum()
    with context.files.locked():
        rules = context.files.rules()
        if name in rules:
            raise CommandError(f"create ha rule failed: HA rule '{name}' already defined")
        _refuse_unknown_resources_and_nodes(context, options, "create ha rule")
        kept = {key: value for key, value in options.items() if not (key == "disable" and value == "0")}
        rules[name] = Section(kind, name, kept)
        _refuse_problems(rules, name, "create ha rule")
        context.files.write_rules(rules)
    return 0


def change(context: Context, args: list[str], options: Options) -> int:
    """Change a rule. As in the real program, `--disable 0` is accepted and has no effect."""
    kind, name = _validate_arguments(context, args, options, SET)
    _refuse_groups(context, "update")
    context.require_quorum()
    with context.files.locked():
        schema.check_digest(options, context.files, "ha/rules.cfg")
        rules = context.files.rules()
        if name not in rules:
            raise CommandError(f"update HA rules failed: HA rule '{name}' does not exist")
        if rules[name].type != kind:
            raise CommandError("update HA rules failed: unexpected property 'type'")
        _refuse_unknown_resources_and_nodes(context, options, "update HA rules")
        deleted_keys = schema.pop_deleted_keys(options)
        if options.get("disable") == "0":
            del options["disable"]
        kept = {key: value for key, value in rules[name].options.items() if key not in deleted_keys}
        rules[name] = Section(kind, name, kept | options)
        _refuse_problems(rules, name, "update HA rules")
        context.files.write_rules(rules)
    return 0


def remove(context: Context, args: list[str], _options: Options) -> int:
    """Remove a rule. A rule that does not exist is not an error."""
    arguments.check_count(args, REMOVE, least=1)
    context.require_quorum()
    with context.files.locked():
        rules = context.files.rules()
        rules.pop(args[0], None)
        context.files.write_rules(rules)
    return 0


def command(context: Context, args: list[str], options: Options) -> int:
    """Dispatch a subcommand of `rules`."""
    verbs = {"list": show, "config": config, "add": add, "set": change, "remove": remove}
    verb, *rest = args or [""]
    if verb not in verbs or not context.at_least(versions.RULES):
        message = f"ERROR: unknown command 'ha-manager rules {verb}'" if verb else "ERROR: no command specified"
        raise CommandError("\n".join([message, *(f"USAGE: ha-manager rules {name}" for name in sorted(verbs))]))
    return verbs[verb](context, rest, options)
