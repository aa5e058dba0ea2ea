"""The comments of HA resources, rules, groups and replication jobs, which plans and run journals must not contain.

A comment may hold a password. Settings therefore have a placeholder instead, and the node that runs a command saves or
inserts the text (``core/node_runtime/comments.py``). This source is also sent to the nodes.
"""

from __future__ import annotations

import re
from enum import StrEnum

EXISTING = "<existing comment>"
"""Stands for a comment that is in the cluster. Run journals store it; those of releases up to 0.6.0 have the text."""
SAVED_COMMENTS = "priv/pvefleet-comments"
"""The directory in /etc/pve that has, as ``RUN/KIND-NAME``, each comment that a run has replaced or deleted."""
SUSPENSION_MARKER = re.compile(r"\[(suspended|unrestricted) by pvefleet for ([^\s\]]+)\] ?(.*)", re.DOTALL)
"""A stored format: the drained node's name in the cluster, followed by the operator's comment."""


class CommentOwner(StrEnum):
    """The kinds of objects that have a comment."""

    RESOURCE = "resource"
    RULE = "rule"
    GROUP = "group"
    JOB = "job"


class CommentAction(StrEnum):
    """What a node does before it runs a command."""

    SAVE = "save"
    """Save the object's comment, which the command replaces or deletes."""
    RESTORE = "restore"
    """Replace :data:`EXISTING` in the command with the comment that this run has saved."""
    KEEP = "keep"
    """Replace :data:`EXISTING` in the command with the object's comment, without the marker of a suspension."""


def withhold(comment: str, wanted: str = "", replaced: str | None = None) -> str:
    """Return :data:`EXISTING` for a *comment* from the cluster, unless it is empty or the caller has the same text.

    Args:
        wanted: the comment with which the caller compares the result. :data:`EXISTING` matches all but *replaced*.
        replaced: the comment that *wanted* replaces.
    """
    if wanted == EXISTING and comment != replaced:
        return EXISTING
    return comment if comment in ("", wanted, replaced) else EXISTING
