"""Validate the options of the commands for HA rules and groups, and build their procedures."""

from __future__ import annotations

import re

from pvefleet.core.errors import UsageError
from pvefleet.core.perl_text import as_read_back
from pvefleet.ha.manage_groups import AddGroup, SetGroup
from pvefleet.ha.manage_rules import AddRule, SetRule
from pvefleet.ha.rule_request import RuleWish
from pvefleet.ha.rule_settings import NEGATIVE, POSITIVE

_NAME = re.compile(r"[a-z][a-z0-9_-]+", re.IGNORECASE)


def wish(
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
) -> RuleWish:
    """Return the request that these options describe. Raise UsageError if they contradict each other."""
    _one_of(prefer=prefer, avoid=avoid, together=together, apart=apart)
    _one_of(strict=strict, no_strict=no_strict)
    _one_of(off=off, on=on)
    if guests and (add_guests or drop_guests):
        hint = "use --guests to replace all resources, or the other options to change some"
        raise UsageError("--guests cannot be combined with --add-guests or --drop-guests", hint=hint)
    if failback not in ("", "yes", "no"):
        raise UsageError(f"--failback must be yes or no, not {failback!r}")
    if comment is not None and not comment.isprintable():
        raise UsageError("--comment must be a single line of printable text")
    return RuleWish(
        guests=guests,
        more=add_guests,
        fewer=drop_guests,
        prefer=tuple(_nodes(part, "/", "--prefer") for part in _nodes(prefer, ",", "--prefer")),
        avoid=_nodes(avoid, ",", "--avoid"),
        affinity=POSITIVE if together else NEGATIVE if apart else "",
        strict=True if strict else False if no_strict else None,
        comment=None if comment is None else as_read_back(comment.strip()),
        off=True if off else False if on else None,
        failback={"yes": True, "no": False}.get(failback),
    )


def add(rule: str, wanted: RuleWish) -> AddRule:
    """Return the procedure that creates a rule. The request must have resources and a node or resource affinity."""
    if not wanted.guests:
        raise UsageError("the HA rule has no resources", hint="select them with --guests")
    if not (wanted.prefer or wanted.avoid or wanted.affinity):
        hint = "pass --prefer NODES, --avoid NODES, --together or --apart"
        raise UsageError("the HA rule has no node affinity or resource affinity", hint=hint)
    return AddRule(_name(rule), wanted)


def change(rule: str, wanted: RuleWish) -> SetRule:
    """Return the procedure that changes a rule."""
    if wanted == RuleWish():
        hint = "pass an option such as --add-guests, --drop-guests, --prefer or --off"
        raise UsageError("no change to the HA rule was specified", hint=hint)
    return SetRule(rule, wanted)


def add_group(group: str, wanted: RuleWish) -> AddGroup:
    """Return the procedure that creates a group."""
    if not (wanted.prefer or wanted.avoid):
        raise UsageError("the HA group has no nodes", hint="pass --prefer NODES or --avoid NODES")
    return AddGroup(_name(group), wanted)


def change_group(group: str, wanted: RuleWish) -> SetGroup:
    """Return the procedure that changes a group."""
    if wanted == RuleWish():
        hint = "pass an option such as --add-guests, --drop-guests or --prefer"
        raise UsageError("no change to the HA group was specified", hint=hint)
    return SetGroup(group, wanted)


def _name(text: str) -> str:
    """Return *text* if Proxmox VE accepts it as the name of a rule or group. Otherwise raise UsageError."""
    if not _NAME.fullmatch(text):
        hint = "use a letter followed by one or more letters, digits, - or _"
        raise UsageError(f"{text!r} is not a valid name for an HA rule or group", hint=hint)
    return text


def _one_of(**words: str | bool) -> None:
    given = [f"--{name.replace('_', '-')}" for name, value in words.items() if value]
    if len(given) > 1:
        raise UsageError(f"{given[0]} and {given[1]} cannot be combined")


def _nodes(text: str, separator: str, option: str) -> tuple[str, ...]:
    names = tuple(name.strip() for name in text.split(separator)) if text else ()
    if not all(names):
        hint = "write pve03,pve01, or pve03/pve01 for nodes with equal priority"
        raise UsageError(f"{option} {text} contains an empty node name", hint=hint)
    return names
