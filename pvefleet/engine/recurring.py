"""The base class of procedures that run unattended on a schedule."""

from __future__ import annotations

from abc import abstractmethod
from typing import ClassVar

from pvefleet.engine.procedure import P, Procedure


class RecurringProcedure(Procedure[P]):
    """A procedure that a timer runs repeatedly, and that must not report the same findings every time."""

    __slots__ = ()

    report_once_codes: ClassVar[frozenset[str]]
    """Codes of findings that an unattended run reports only when they are new."""

    @property
    @abstractmethod
    def schedule_name(self) -> str:
        """The name of the schedule, such as ``daily``, or empty. Each schedule remembers its own findings."""
