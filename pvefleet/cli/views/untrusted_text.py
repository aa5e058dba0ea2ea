"""Sanitize untrusted text for a terminal. All output except JSON passes through this module.

A log message, a guest's description or the reason for a risk may contain control characters that clear the screen, set
the window title, reverse the text direction or start a new line. Each such character is shown as a space.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import fields, is_dataclass, replace
from functools import lru_cache
from operator import is_
from typing import Any, TypeVar, cast

from pvefleet.cli.views.local_time import with_local_times
from pvefleet.core.formatting import one_line
from pvefleet.core.task_call import TaskCall

T = TypeVar("T")

_LINE_ENDS = re.compile(r"\r\n?|\n")
_MULTILINE_FIELDS = frozenset({"stdout", "stderr", "description"})
"""Fields that keep their newlines, because their views split them into lines."""
_VERBATIM = _MULTILINE_FIELDS | {"lines", "diff", "argv", "command", "commands", "next_command", "fix", "confirmation"}
_VERBATIM |= {"actions", "advice", "placeholders"}
"""Fields with native output or with text to paste. Timestamps in them are not converted."""


def sanitized(value: T) -> T:
    """Return a report, an event or a part of one ready for display: printable, and with times in the local zone."""
    return cast("T", _sanitized(value, verbatim=False))


def _lines(text: str) -> str:
    return text if text.isprintable() else "\n".join(one_line(line.expandtabs()) for line in _LINE_ENDS.split(text))


def _sanitized(value: Any, *, verbatim: bool) -> Any:
    kind: Any = type(value)
    if kind is str:
        return one_line(value if verbatim else with_local_times(value))
    if kind is TaskCall:
        return value if value.isprintable() else value.map(one_line)
    if kind in (tuple, list):
        items = [_sanitized(item, verbatim=verbatim) for item in value]
        return value if all(map(is_, value, items)) else kind(items)
    if isinstance(value, Mapping):
        return {_sanitized(key, verbatim=True): _sanitized(item, verbatim=verbatim) for key, item in value.items()}
    changed = {}
    for name in field_names(kind):
        before = getattr(value, name)
        if type(before) is str and before.isprintable() and "Z" not in before:
            # Fast path for almost all fields, which saves a call.
            continue
        after = (
            _lines(before) if name in _MULTILINE_FIELDS else _sanitized(before, verbatim=verbatim or name in _VERBATIM)
        )
        if after is not before:
            changed[name] = after
    return replace(value, **changed) if changed else value


@lru_cache(None)
def field_names(kind: type) -> tuple[str, ...]:
    """Return the field names of a dataclass, or an empty tuple for any other type."""
    return tuple(field.name for field in fields(kind)) if is_dataclass(kind) else ()
