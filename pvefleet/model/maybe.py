"""The answer to a question that may be unknown."""

from __future__ import annotations

from enum import Enum


class Maybe(Enum):
    """Yes, no, or unknown. It has no truth value, so each condition must say what an unknown answer means for it."""

    YES = True
    NO = False
    UNKNOWN = None

    def __bool__(self) -> bool:
        raise TypeError("a Maybe has no truth value: use is_yes, is_no or is_unknown")

    @property
    def is_yes(self) -> bool:
        """Whether the answer is known to be yes."""
        return self is Maybe.YES

    @property
    def is_no(self) -> bool:
        """Whether the answer is known to be no."""
        return self is Maybe.NO

    @property
    def is_unknown(self) -> bool:
        """Whether the answer is unknown."""
        return self is Maybe.UNKNOWN
