"""What the commands about HA rules and groups are told, as a wish."""

from __future__ import annotations

import re

from pvefleet.core.errors import UsageError
from pvefleet.core.perl_text import as_read_back
from pvefleet.ha.manage_groups import AddGroup, SetGroup
from pvefleet.ha.manage_rules import AddRule, SetRule
from pvefleet.ha.rule_settings import NEGATIVE, POSITIVE
from pvefleet.ha.rule_wish import RuleWish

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
    """Return what is wanted; raise UsageError where the words contradict one another."""
    _one_of(prefer=prefer, avoid=avoid, together=together, apart=apart)
    _one_of(strict=strict, no_strict=no_strict)
    _one_of(off=off, on=on)
    if guests and (add_guests or drop_guests):
        raise UsageError("--guests names all guests of the rule", hint="leave out --add-guests and --drop-guests")
    if failback not in ("", "yes", "no"):
        raise UsageError(f"--failback takes yes or no, not {failback!r}")
    if comment is not None and not comment.isprintable():
        raise UsageError("--comment takes one line of text")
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
    """Return the procedure that makes a rule: it has to say whom it is about, and where or with whom they are to be."""
    if not wanted.guests:
        raise UsageError("--guests says which guests the rule is about")
    if not (wanted.prefer or wanted.avoid or wanted.affinity):
        raise UsageError("the rule says nothing yet", hint="--prefer NODES, --avoid NODES, --together or --apart")
    return AddRule(_name(rule), wanted)


def change(rule: str, wanted: RuleWish) -> SetRule:
    """Return the procedure that changes a rule."""
    if wanted == RuleWish():
        raise UsageError("nothing is to be changed", hint="--add-guests, --drop-guests, --prefer, --off and others")
    return SetRule(rule, wanted)


def add_group(group: str, wanted: RuleWish) -> AddGroup:
    """Return the procedure that makes a group."""
    if not (wanted.prefer or wanted.avoid):
        raise UsageError("the group says nothing yet", hint="--prefer NODES or --avoid NODES")
    return AddGroup(_name(group), wanted)


def change_group(group: str, wanted: RuleWish) -> SetGroup:
    """Return the procedure that changes a group."""
    if wanted == RuleWish():
        raise UsageError("nothing is to be changed", hint="--add-guests, --drop-guests, --prefer and others")
    return SetGroup(group, wanted)


def _name(text: str) -> str:
    """Return the name of a rule or group, as Proxmox VE allows it."""
    if not _NAME.fullmatch(text):
        raise UsageError(f"{text!r} is no name for a rule or group", hint="a letter, then letters, digits, - and _")
    return text


def _one_of(**words: str | bool) -> None:
    given = [f"--{name.replace('_', '-')}" for name, value in words.items() if value]
    if len(given) > 1:
        raise UsageError(f"{given[0]} and {given[1]} exclude each other")


def _nodes(text: str, separator: str, option: str) -> tuple[str, ...]:
    names = tuple(name.strip() for name in text.split(separator)) if text else ()
    if not all(names):
        raise UsageError(f"{option} {text}: a name is missing", hint="pve03,pve01; those that are alike: pve03/pve01")
    return names
