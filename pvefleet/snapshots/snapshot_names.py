"""Names of snapshots: what Proxmox VE takes, what it keeps for itself, and how ours are made."""

from __future__ import annotations

import re
from collections.abc import Collection
from datetime import datetime
from functools import lru_cache

from pvefleet.core.errors import UsageError

AUTO = "auto"
"""What an operator types for a name that is made up."""
LONGEST = 40
_NAME = re.compile(r"[A-Za-z][A-Za-z0-9_-]+")
_LABEL = re.compile(r"[a-z][a-z0-9]{0,11}")
_RESERVED = frozenset({"current", "pending", "vzdump"})
"""The guest as it is, its changes that wait for a restart, and what a backup takes of a container."""
_OURS = re.compile(rf"{AUTO}-(?:({_LABEL.pattern})-)?[0-9]{{8}}-[0-9]{{6}}(?:-[0-9]+)?")


def check_name(name: str) -> None:
    """Refuse a name that Proxmox VE would not take for a snapshot of any guest."""
    if not _NAME.fullmatch(name):
        raise UsageError(
            f"{name!r} is not a valid snapshot name",
            hint="use at least two characters: a letter, then letters, digits, - or _. Or use auto to generate a name",
        )
    if len(name) > LONGEST:
        raise UsageError(f"the snapshot name {name!r} has {len(name)} characters; the maximum is {LONGEST}")
    if name.lower() in _RESERVED:
        hint = "choose another name, or use auto to generate one"
        raise UsageError(f"the snapshot name {name!r} is reserved by Proxmox VE", hint=hint)


def made_up(now: str, label: str = "") -> str:
    """Return a name of our own: ``auto-20261125-021304``, with a label ``auto-daily-20261125-021304``.

    *now* is UTC ISO 8601 text.
    """
    if label and not _LABEL.fullmatch(label):
        raise UsageError(
            f"{label!r} is not a valid label",
            hint="use at most 12 lower-case letters and digits, starting with a letter",
        )
    return "-".join(filter(None, (AUTO, label, f"{datetime.fromisoformat(now):%Y%m%d-%H%M%S}")))


def unique(name: str, taken: Collection[str]) -> str:
    """Return *name*, or with a number behind it where somebody has taken one in the same second."""
    number, free = 1, name
    while free in taken:
        number += 1
        free = f"{name}-{number}"
    return free


@lru_cache(maxsize=4096)
def label_of(name: str) -> str | None:
    """Return the label of a name that is ours, empty where it has none; None where it is not ours.

    Guests whose snapshots are taken together have them by the same names.
    """
    match = _OURS.fullmatch(name)
    return (match[1] or "") if match else None
