"""Describe a process's exit as systemd reports it."""

from __future__ import annotations

import os
import signal
from dataclasses import dataclass


@dataclass(slots=True)
class Exit:
    """How a process ended: `code` is `exited` or `killed`, `status` its exit status or signal number."""

    code: str
    status: int

    @classmethod
    def of(cls, wait_status: int) -> Exit:
        """Create the exit from a status that waitpid() has returned."""
        if os.WIFSIGNALED(wait_status):
            return cls("killed", os.WTERMSIG(wait_status))
        return cls("exited", os.WEXITSTATUS(wait_status))

    @property
    def clean(self) -> bool:
        """Whether the process exited with 0, or was killed by a signal that systemd counts as clean."""
        clean_signals = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM, signal.SIGPIPE)
        return self.status == 0 if self.code == "exited" else self.status in clean_signals
