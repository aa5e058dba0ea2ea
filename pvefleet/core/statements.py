"""The placeholders that advice prints where the operator must write a statement, and how they are recognized."""

from __future__ import annotations

import shlex

REASON = "REASON"
"""The placeholder for why a risk is accepted."""
HOW_VERIFIED = "how you verified it"
"""The placeholder for how the operator knows that a node is powered off."""
BMC_UNREACHABLE = "bmc-unreachable:"
"""The prefix of a statement that the operator makes in the knowledge that the node's BMC does not respond.

Only such a statement can replace a BMC. The prefix is part of the statement, so every journal stores it.
"""

_IN_HELP_AND_RUNBOOKS = ("HOW", "how you know that it is off", "preuve de son extinction")
_IN_EARLIER_RELEASES = ("why", "how you know", "how you checked")
_PLACEHOLDERS = frozenset(
    text.casefold() for text in (REASON, HOW_VERIFIED, *_IN_HELP_AND_RUNBOOKS, *_IN_EARLIER_RELEASES)
)


def is_placeholder(statement: str) -> bool:
    """Check whether *statement* is a printed placeholder, ignoring letter case, spacing, quotes and brackets."""
    statement = without_prefix(statement)
    return " ".join(statement.strip(" \t'\"`<>[].,;").casefold().split()) in _PLACEHOLDERS


def with_prefix(statement: str) -> str:
    """Return *statement* as one that replaces an unreachable BMC."""
    return f"{BMC_UNREACHABLE} {statement}"


def without_prefix(statement: str) -> str:
    """Return the operator's own words in *statement*."""
    return statement.strip().removeprefix(BMC_UNREACHABLE).strip()


def replaces_bmc(statement: str) -> bool:
    """Check that *statement* was made to replace an unreachable BMC."""
    return statement.strip().startswith(BMC_UNREACHABLE)


def accept_option(key: str) -> str:
    """Return the option that accepts the risk *key*: ``CODE`` or ``CODE:SUBJECT``, quoted for the shell."""
    return f"--accept {key}={REASON}"


def off_option(node: str, *, bmc_unreachable: bool = False) -> str:
    """Return the option that states that *node*, quoted for the shell, is powered off."""
    return f"--off {node}={shlex.quote(off_placeholder(node, bmc_unreachable=bmc_unreachable)[1])}"


def off_placeholder(node: str, *, bmc_unreachable: bool = False) -> tuple[str, str]:
    """Return *node* with the placeholder for the statement that it is off."""
    return node, with_prefix(HOW_VERIFIED) if bmc_unreachable else HOW_VERIFIED
