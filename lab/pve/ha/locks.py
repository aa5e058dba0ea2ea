"""An HA daemon's lock in /etc/pve/priv/lock.

The holder must renew the lock and loses it without quorum. Another daemon can acquire the lock after it expires.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path


class Lock:
    """A lock of one daemon. `held` is the result of the last attempt to acquire or renew the lock."""

    def __init__(self, path: Path, lifetime: float, log: Callable[[str], None]) -> None:
        self._path, self._lifetime, self._log = path, lifetime, log
        self._renewed: float | None = None
        self.held = False

    def hold(self) -> bool:
        """Acquire or renew the lock, and return whether it is held."""
        error = self._acquire_or_renew()
        if error and self.held:
            self._log(f"lost lock '{self._path.name} - {error}")
        if not error and not self.held:
            self._log(f"successfully acquired lock '{self._path.name}'")
        self.held = not error
        if not error:
            self._renewed = time.monotonic()
        return self.held

    def _acquire_or_renew(self) -> str:
        """Try to acquire or renew the lock. Return the error message, or '' on success."""
        unexpired = self._renewed is not None and time.monotonic() - self._renewed < self._lifetime
        try:
            if unexpired:
                os.utime(self._path)
                return ""
            self._path.mkdir()
        except FileExistsError:
            return self._acquire_if_expired()
        except OSError as error:
            if unexpired and isinstance(error, FileNotFoundError):
                self._renewed = None
                return self._acquire_or_renew()
            return f"{'cfs lock update failed' if unexpired else 'cannot take it'} - {error.strerror}"
        return ""

    def _acquire_if_expired(self) -> str:
        """Ask pmxcfs to remove the existing lock if it has expired, then try to acquire it. Return the error or ''."""
        try:
            os.utime(self._path, (0, 0))
            self._path.mkdir()
        except OSError as error:
            return f"cannot take it - {error.strerror}"
        return ""

    def release(self) -> None:
        """Release the lock if it is held."""
        if self.held:
            self.held, self._renewed = False, None
            try:
                self._path.rmdir()
            except OSError as error:
                self._log(f"cannot release lock '{self._path.name}' - {error.strerror}")
