"""Validate snapshot names by Proxmox VE's rules, generate and recognize automatic names, and look names up."""

from __future__ import annotations

import re
from collections.abc import Collection
from datetime import datetime
from functools import lru_cache

from pvefleet.core.errors import UsageError

AUTO = "auto"
"""The name that an operator types to request a generated name."""
MAX_LENGTH = 40
_NAME = re.compile(r"[A-Za-z][A-Za-z0-9_-]+")
_LABEL = re.compile(r"[a-z][a-z0-9]{0,11}")
_RESERVED = frozenset({"current", "pending", "vzdump"})
"""These names denote the current state, pending changes, and the snapshot that a container backup takes."""
_GENERATED = re.compile(rf"{AUTO}-(?:({_LABEL.pattern})-)?[0-9]{{8}}-[0-9]{{6}}(?:-[0-9]+)?")


def check_name(name: str) -> None:
    """Raise UsageError unless Proxmox VE accepts *name* as a snapshot name for every type of guest."""
    if not _NAME.fullmatch(name):
        raise UsageError(
            f"{name!r} is not a valid snapshot name",
            hint="use at least two characters: a letter, then letters, digits, - or _. Or use auto to generate a name",
        )
    if len(name) > MAX_LENGTH:
        raise UsageError(f"the snapshot name {name!r} has {len(name)} characters; the maximum is {MAX_LENGTH}")
    if name.lower() in _RESERVED:
        hint = "choose another name, or use auto to generate one"
        raise UsageError(f"the snapshot name {name!r} is reserved by Proxmox VE", hint=hint)


def generate_name(now: str, label: str = "") -> str:
    """Generate a name such as ``auto-20261125-021304``, or with a label ``auto-daily-20261125-021304``.

    *now* is UTC ISO 8601 text.
    """
    if label and not _LABEL.fullmatch(label):
        raise UsageError(
            f"{label!r} is not a valid label",
            hint="use at most 12 lower-case letters and digits, starting with a letter",
        )
    return "-".join(filter(None, (AUTO, label, f"{datetime.fromisoformat(now):%Y%m%d-%H%M%S}")))


def unique_name(name: str, taken: Collection[str]) -> str:
    """Return *name*, with a numeric suffix if another snapshot got that name in the same second."""
    number, candidate = 1, name
    while candidate in taken:
        number += 1
        candidate = f"{name}-{number}"
    return candidate


@lru_cache(maxsize=4096)
def label_of(name: str) -> str | None:
    """Return the label of a generated name: empty if it has no label, and None if the name was not generated.

    The result is cached, because guests that are snapshotted together have the same snapshot names.
    """
    match = _GENERATED.fullmatch(name)
    return (match[1] or "") if match else None
