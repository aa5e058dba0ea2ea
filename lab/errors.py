"""The lab's exceptions, for problems that the user can fix."""

from __future__ import annotations


class LabError(Exception):
    """A lab operation failed. The message is one line and tells the user what to do."""


class TimedOut(LabError):
    """A command on a node timed out and was killed."""
