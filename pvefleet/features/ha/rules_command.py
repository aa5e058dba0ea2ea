"""Validate the options of the commands for HA rules and groups, and build their procedures."""

from __future__ import annotations

import re

from pvefleet.core.errors import UsageError
from pvefleet.features.ha.manage_groups import AddGroup, SetGroup
from pvefleet.features.ha.manage_rules import AddRule, SetRule
from pvefleet.features.ha.resources_command import require_readable_comment
from pvefleet.features.ha.rule_request import RuleRequest
from pvefleet.features.ha.rule_settings import NEGATIVE, POSITIVE

_NAME = re.compile(r"[a-z][a-z0-9_-]+", re.IGNORECASE)


def parse_rule_options(
    *,
    guests: str = "",
    add_guests: str = "",
    drop_guests: str = "",
    prefer: str = "",
    avoid: str = "",
    together: bool = False,
    apart: bool = False,
    strict: bool = False,
    no_strict: bool = False,
    comment: str | None = None,
    off: bool = False,
    on: bool = False,
    failback: str = "",
) -> RuleRequest:
    """Return the request that these options describe. Raise UsageError if they contradict each other."""
    _require_at_most_one(prefer=prefer, avoid=avoid, together=together, apart=apart)
    _require_at_most_one(strict=strict, no_strict=no_strict)
    _require_at_most_one(off=off, on=on)
    if guests and (add_guests or drop_guests):
        hint = "use --guests to replace all resources, or the other options to change some"
        raise UsageError("--guests cannot be combined with --add-guests or --drop-guests", hint=hint)
    if failback not in ("", "yes", "no"):
        raise UsageError(f"--failback must be yes or no, not {failback!r}")
    if comment is not None and not comment.isprintable():
        raise UsageError("--comment must be a single line of printable text")
    return RuleRequest(
        guests=guests,
        add_guests=add_guests,
        drop_guests=drop_guests,
        prefer=tuple(_split_nodes(part, "/", "--prefer") for part in _split_nodes(prefer, ",", "--prefer")),
        avoid=_split_nodes(avoid, ",", "--avoid"),
        affinity=POSITIVE if together else NEGATIVE if apart else "",
        strict=True if strict else False if no_strict else None,
        comment=None if comment is None else comment.strip(),
        disabled=True if off else False if on else None,
        failback={"yes": True, "no": False}.get(failback),
    )


def add_rule(rule: str, request: RuleRequest) -> AddRule:
    """Return the procedure that creates a rule. The request must have resources and a node or resource affinity."""
    if not request.guests:
        raise UsageError("the HA rule has no resources", hint="select them with --guests")
    if not (request.prefer or request.avoid or request.affinity):
        hint = "pass --prefer NODES, --avoid NODES, --together or --apart"
        raise UsageError("the HA rule has no node affinity or resource affinity", hint=hint)
    return AddRule(_validated_name(rule), request)


def set_rule(rule: str, request: RuleRequest) -> SetRule:
    """Return the procedure that changes a rule."""
    if request == RuleRequest():
        hint = "pass an option such as --add-guests, --drop-guests, --prefer or --off"
        raise UsageError("no change to the HA rule was specified", hint=hint)
    return SetRule(rule, request)


def add_group(group: str, request: RuleRequest) -> AddGroup:
    """Return the procedure that creates a group."""
    if not (request.prefer or request.avoid):
        raise UsageError("the HA group has no nodes", hint="pass --prefer NODES or --avoid NODES")
    require_readable_comment(request.comment or "")
    return AddGroup(_validated_name(group), request)


def set_group(group: str, request: RuleRequest) -> SetGroup:
    """Return the procedure that changes a group."""
    if request == RuleRequest():
        hint = "pass an option such as --add-guests, --drop-guests or --prefer"
        raise UsageError("no change to the HA group was specified", hint=hint)
    require_readable_comment(request.comment or "")
    return SetGroup(group, request)


def _validated_name(text: str) -> str:
    """Return *text* if Proxmox VE accepts it as the name of a rule or group. Otherwise raise UsageError."""
    if not _NAME.fullmatch(text):
        hint = "use a letter followed by one or more letters, digits, - or _"
        raise UsageError(f"{text!r} is not a valid name for an HA rule or group", hint=hint)
    return text


def _require_at_most_one(**options: str | bool) -> None:
    given = [f"--{name.replace('_', '-')}" for name, value in options.items() if value]
    if len(given) > 1:
        raise UsageError(f"{given[0]} and {given[1]} cannot be combined")


def _split_nodes(text: str, separator: str, option: str) -> tuple[str, ...]:
    names = tuple(name.strip() for name in text.split(separator)) if text else ()
    if not all(names):
        hint = "write pve03,pve01, or pve03/pve01 for nodes with equal priority"
        raise UsageError(f"{option} {text} contains an empty node name", hint=hint)
    return names
