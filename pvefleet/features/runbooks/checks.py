"""Checks that a person can type and read, such as ``pve01# pvecm status`` shows ``Quorate: Yes``.

The printed page shows the check itself. A run uses the shell test that is compiled from it.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable

from pvefleet.features.runbooks.filled import Check

_TEXT = r"`[^`]+`"
_SHOWS = rf"shows (?P<shows>{_TEXT}(?:,? (?:and|or) {_TEXT})*)(?:,? but not (?P<but_not>{_TEXT}(?:,? or {_TEXT})*))?"
_DOES_NOT_SHOW = rf"does not show (?P<lacks>{_TEXT}(?:,? or {_TEXT})*)"
CHECK = re.compile(
    rf"(?P<words>.+?) ?: `(?P<command>[^`]+)`"
    rf"(?: (?P<result>{_SHOWS}|{_DOES_NOT_SHOW}|(?P<silent>prints nothing)|succeeds))?"
)
"""A condition in a runbook: its description, a command, and optionally what the command must print."""

_WILDCARD = re.compile(r"…|\.\.\.")
_WORD_CHARACTER = re.compile(r"[A-Za-z0-9_-]")
_WORD_START = r"(^|[^A-Za-z0-9_-]|\[[0-9;]*m)"
"""A word may follow a color code, which ends in a letter. Some programs also write colors to a pipe."""
_UNKNOWN = 125
"""The exit status of a test whose command failed, if its output therefore proves nothing."""


def parse_check(match: re.Match[str], command: str, render: Callable[[str], str]) -> Check:
    """Return the check of a :data:`CHECK` that states a result. *render* fills in the template of an expected text."""

    def texts(source: str) -> tuple[str, ...]:
        rendered = tuple(" ".join(render(text).split()) for text in re.findall(r"`([^`]+)`", source))
        if not all(_WILDCARD.sub("", text).strip() for text in rendered):
            raise ValueError("the expected text of a check is empty")
        return rendered

    groups = re.split(r"(?<=`),? and (?=`)", match["shows"]) if match["shows"] else ()
    lacks = texts(match["but_not"] or match["lacks"] or "")
    return Check(command, tuple(map(texts, groups)), lacks, is_silent=bool(match["silent"]))


def shell_test(check: Check) -> str:
    """Return a command that exits with 0 if *check* passes, with 1 if it fails, and with 124 or more if unknown.

    Only text that must be present is evidence by itself. In every other case, the command must also succeed.
    """
    if not (check.shows or check.lacks or check.is_silent):
        return check.command
    run = f"out=$(sh -c {shlex.quote(check.command)} 2>&1); status=$?"
    failed = "-ge 124" if check.shows else "-ne 0"
    guard = f'[ ! "$status" {failed} ] || {{ printf \'%s\\n\' "$out" >&2; exit {_UNKNOWN}; }}'
    tests = [*(_grep(texts) for texts in check.shows), *([f"! {_grep(check.lacks)}"] if check.lacks else [])]
    return f"{run}; {guard}; " + " && ".join(tests or ['[ -z "$out" ]'])


def _grep(alternatives: tuple[str, ...]) -> str:
    return f"printf '%s\\n' \"$out\" | grep -qE -e {shlex.quote('|'.join(map(_pattern, alternatives)))}"


def _pattern(text: str) -> str:
    """Return the regular expression for *text*: whole words, with any amount of space and with … for any text."""
    parts = [part.strip() for part in _WILDCARD.split(text) if part.strip()]
    return ".*".join(
        (_WORD_START if _WORD_CHARACTER.match(part[0]) and not at else "")
        + (r"\b" if _WORD_CHARACTER.match(part[0]) and part[0] != "-" and at else "")
        + "[[:space:]]+".join(re.sub(r"[][\\.^$*+?(){}|]", r"\\\g<0>", word) for word in part.split())
        + ("([^A-Za-z0-9_-]|$)" if _WORD_CHARACTER.match(part[-1]) else "")
        for at, part in enumerate(parts)
    )
