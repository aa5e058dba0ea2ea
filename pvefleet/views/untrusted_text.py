"""Texts that are not ours, made fit for a terminal: the one place, for all that is printed but JSON.

A message in a journal, a guest's description, the reason of a risk may hold anything: signs that clear the screen, set
the window's title, turn the reading direction round, or begin a line of their own. Each is shown as a blank.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import fields, is_dataclass, replace
from functools import lru_cache
from operator import is_
from typing import Any, TypeVar, cast

from pvefleet.views.local_time import with_local_times

T = TypeVar("T")

_LINE_ENDS = re.compile(r"\r\n?|\n")
_SEVERAL_LINES = frozenset({"stdout", "stderr", "description"})
"""Fields whose views take them apart at their line ends."""
_VERBATIM = _SEVERAL_LINES | {"lines", "diff", "argv", "command", "commands", "next_command", "fix", "confirmation"}
"""Fields with native output or with text to paste. Timestamps in them are not converted."""


def cleaned(value: T) -> T:
    """Return a report, an event or a part of one ready for display: printable, and with times in the local zone."""
    return cast("T", _cleaned(value, verbatim=False))


def one_line(text: str) -> str:
    """Return *text* on one line, with a blank for each sign that cannot be seen."""
    return text if text.isprintable() else "".join(sign if sign.isprintable() else " " for sign in text)


def _lines(text: str) -> str:
    return text if text.isprintable() else "\n".join(one_line(line.expandtabs()) for line in _LINE_ENDS.split(text))


def _cleaned(value: Any, *, verbatim: bool) -> Any:
    kind: Any = type(value)
    if kind is str:
        return one_line(value if verbatim else with_local_times(value))
    if kind in (tuple, list):
        found = [_cleaned(item, verbatim=verbatim) for item in value]
        return value if all(map(is_, value, found)) else kind(found)
    if isinstance(value, Mapping):
        return {_cleaned(key, verbatim=True): _cleaned(item, verbatim=verbatim) for key, item in value.items()}
    changed = {}
    for name in field_names(kind):
        before = getattr(value, name)
        if type(before) is str and before.isprintable() and "Z" not in before:
            # Almost all there is: it costs no call.
            continue
        after = _lines(before) if name in _SEVERAL_LINES else _cleaned(before, verbatim=verbatim or name in _VERBATIM)
        if after is not before:
            changed[name] = after
    return replace(value, **changed) if changed else value


@lru_cache(None)
def field_names(kind: type) -> tuple[str, ...]:
    """Return the fields of a record; none of anything else."""
    return tuple(one.name for one in fields(kind)) if is_dataclass(kind) else ()
