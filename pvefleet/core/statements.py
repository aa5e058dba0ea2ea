"""The placeholders that advice prints where the operator must write a statement, and how they are recognized."""

from __future__ import annotations

import shlex

REASON = "REASON"
"""The placeholder for why a risk is accepted."""
HOW_VERIFIED = "how you verified it"
"""The placeholder for how the operator knows that a node is powered off."""

_IN_HELP_AND_RUNBOOKS = ("HOW", "how you know that it is off", "preuve de son extinction")
_IN_EARLIER_RELEASES = ("why", "how you know", "how you checked")
_PLACEHOLDERS = frozenset(
    text.casefold() for text in (REASON, HOW_VERIFIED, *_IN_HELP_AND_RUNBOOKS, *_IN_EARLIER_RELEASES)
)


def is_placeholder(statement: str) -> bool:
    """Check whether *statement* is a printed placeholder, ignoring letter case, spacing, quotes and brackets."""
    return " ".join(statement.strip(" \t'\"`<>[].,;").casefold().split()) in _PLACEHOLDERS


def accept_option(key: str) -> str:
    """Return the option that accepts the risk *key*: ``CODE`` or ``CODE:SUBJECT``, quoted for the shell."""
    return f"--accept {key}={REASON}"


def off_option(node: str) -> str:
    """Return the option that states that *node*, quoted for the shell, is powered off."""
    return f"--off {node}={shlex.quote(HOW_VERIFIED)}"
