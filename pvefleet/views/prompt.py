"""Questions. They go to standard error and are answered on standard input, so that a report can still be piped."""

from __future__ import annotations

import getpass
import sys

from pvefleet.core.errors import UsageError
from pvefleet.views.live_line import answered
from pvefleet.views.untrusted_text import one_line


def ask_yes(question: str) -> bool:
    """Ask a plain question; anything but y or yes (o or oui) is no."""
    print(f"{one_line(question)} [y/N] ", end="", file=sys.stderr, flush=True)
    return _answer().lower() in ("y", "yes", "o", "oui")


def ask_text(question: str) -> str:
    """Ask for a line of text."""
    print(one_line(question), end="", file=sys.stderr, flush=True)
    return _answer()


def _answer() -> str:
    """Return the line that was typed; a terminal that is gone answers nothing."""
    try:
        return sys.stdin.readline().strip()
    except OSError:
        return ""
    finally:
        answered()


def ask_secret(question: str) -> str:
    """Ask for something that is not shown while it is typed."""
    return getpass.getpass(one_line(question), stream=sys.stderr)


def read_secret() -> str:
    """Return the next line of standard input, where nobody is there to be asked."""
    return sys.stdin.readline().rstrip("\r\n")


def read_piped(max_bytes: int) -> str | None:
    """Return all of standard input; None where that is a terminal, on which it would look like a hang."""
    if sys.stdin.isatty():
        return None
    data = sys.stdin.buffer.read(max_bytes + 1)
    if len(data) > max_bytes:
        raise UsageError(f"the standard input exceeds the limit of {max_bytes // 1_000_000} MB")
    return data.decode("utf-8-sig", "replace")
