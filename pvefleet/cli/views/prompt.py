"""Prompts. They are printed on standard error and read from standard input, so that a report can still be piped."""

from __future__ import annotations

import getpass
import os
import sys
import textwrap
from pathlib import Path

from pvefleet.cli.views.live_line import note_prompt_answered
from pvefleet.cli.views.local_time import with_local_times
from pvefleet.core.errors import UsageError
from pvefleet.core.formatting import count, one_line

_DEFAULT_WIDTH = 80


def ask_yes(question: str) -> bool:
    """Ask a yes/no question. Any answer except y or yes (o or oui) means no."""
    return ask_text(f"{question} [y/N] ").lower() in ("y", "yes", "o", "oui")


def ask_text(question: str) -> str:
    """Ask for a line of text."""
    print(_wrapped(question), end="", file=sys.stderr, flush=True)
    return _answer()


def ask_confirmation(text: str, purpose: str, *, attempts_left: int | None = None) -> str:
    """Ask the operator to type *text*, which is shown on the line of the answer. *attempts_left* marks a retry."""
    if attempts_left is None:
        introduction = f"Confirmation is required to {purpose}."
    else:
        introduction = f"The text does not match ({count(attempts_left, 'attempt')} left). Press Enter to cancel."
    print(_wrapped(introduction), file=sys.stderr)
    return ask_text(f"Type {text!r} to continue: ")


def _wrapped(question: str) -> str:
    """Break *question* between words, so that the terminal does not break it inside a word."""
    text = one_line(with_local_times(question))
    try:
        width = os.get_terminal_size(sys.stderr.fileno()).columns or _DEFAULT_WIDTH
    except (OSError, ValueError):
        return text
    # Two columns stay free for the blank after the question and for the cursor.
    lines = textwrap.wrap(text, max(1, width - 2), break_long_words=False, break_on_hyphens=False)
    return "\n".join(lines) + text[len(text.rstrip()) :]


def _answer() -> str:
    """Return the line that was typed, or an empty string if the terminal has disconnected."""
    try:
        return sys.stdin.readline().strip()
    except OSError:
        return ""
    finally:
        note_prompt_answered()


def ask_secret(question: str) -> str:
    """Ask for a secret without echoing it."""
    return getpass.getpass(one_line(question), stream=sys.stderr)


def ask_passphrase(path: Path, *, is_interactive: bool) -> str | None:
    """Ask for the passphrase of a private key, if there is a terminal."""
    return ask_secret(f"Passphrase for {path}: ") if is_interactive else None


def read_secret() -> str:
    """Read a secret from the next line of standard input, for non-interactive use."""
    return sys.stdin.readline().rstrip("\r\n")


def read_piped(max_bytes: int) -> str | None:
    """Return all of standard input, or None if it is a terminal, where reading would look like a hang."""
    if sys.stdin.isatty():
        return None
    data = sys.stdin.buffer.read(max_bytes + 1)
    if len(data) > max_bytes:
        raise UsageError(f"standard input exceeds the limit of {max_bytes // 1_000_000} MB")
    return data.decode("utf-8-sig", "replace")
