"""The outcome of a stage, which is one of the commands that a wizard runs."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Any


class StageOutcome(StrEnum):
    """The outcome of a stage."""

    WOULD = "would"
    """The stage is only planned, or has not been confirmed."""
    DONE = "done"
    REFUSED = "refused"
    """The stage was refused and changed nothing."""
    BROKEN_OFF = "broken-off"
    """The stage stopped midway. Its run shows how to continue."""
    WAITS = "waits"
    """The stage was not started, because an earlier stage did not complete."""


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of one stage, with the id of its *run* and *why* it stopped. Each is empty if it does not apply."""

    stage: Any
    outcome: StageOutcome
    run: str = ""
    why: str = ""
