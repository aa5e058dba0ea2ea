"""The rule that every placeholder which is printed for a statement is refused when it is pasted unchanged."""

from __future__ import annotations

import re
from collections.abc import Iterator

from pvefleet.core.statements import is_placeholder

_STATEMENT = re.compile(r"--(?:(?:accept|off) [^\s=]+=|reason )(?:'([^']+)'|([\w<>-]+))")
_ASKS_FOR_TEXT = re.compile(r"[A-Z_-]+|<.*>|(?i:(?:how|why|what|your|reason)\b.*)")


def violations(text: str) -> Iterator[str]:
    """Yield each statement in *text* that reads like a placeholder, but would be taken as the operator's own."""
    for match in _STATEMENT.finditer(text):
        statement = match[1] or match[2]
        if _ASKS_FOR_TEXT.fullmatch(statement) and not is_placeholder(statement):
            yield f"the placeholder {statement!r} would be accepted as a statement: {match[0]}"
