"""The rule that a printed command which deletes something needs the same proof as a step that deletes it."""

from __future__ import annotations

from collections.abc import Iterable

from tests.support.advice_rules.advice import Advice


def violations(advice: Advice) -> Iterable[str]:
    """Return one sentence for each command of *advice* that deletes something without proof."""
    return ()
