"""The end of a process, as systemd reports it."""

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
        """From what waitpid() gave."""
        if os.WIFSIGNALED(wait_status):
            return cls("killed", os.WTERMSIG(wait_status))
        return cls("exited", os.WEXITSTATUS(wait_status))

    @property
    def clean(self) -> bool:
        """Exit 0, or one of the signals systemd counts as a clean end."""
        clean_signals = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM, signal.SIGPIPE)
        return self.status == 0 if self.code == "exited" else self.status in clean_signals
