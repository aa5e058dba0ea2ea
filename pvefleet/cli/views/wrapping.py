"""Break prose into lines without splitting anything that an operator copies: a command, run ID, path or fingerprint."""

from __future__ import annotations

import re
import textwrap

from rich.text import Text

from pvefleet.core.program import NAME, PROGRAM

_NATIVE_PROGRAMS = (
    r"apt(?:-get)?|corosync-\w+tool|export|getent|gzip|ha-manager|journalctl|pct|pipx?|pve(?:cm|node|sh|sm|sr)|qm|"
    r"qmrestore|ssh-keygen|systemctl|ulimit|zfs|zpool"
)
_ARGUMENT = r"""(?:'[^']*'|"[^"]*"|\S)+"""
_COPIED = re.compile(
    rf"""
    (?: (?<!\S) (?:{re.escape(PROGRAM)}|{NAME}) (?=\ (?:-|[a-z]+\.[a-z]|explain\ ))
      | (?:(?<=:\ )|(?<=run\ )|(?<=with\ )) (?:{_NATIVE_PROGRAMS}) (?=\ )
    )
    (?: (?<![.,;:]) \ (?!(?:and|or|on|to|failed|timed)\ [^-]|\() {_ARGUMENT} )* # up to the end of the clause
    | (?<!\S) --[a-z-]+ \ [^\s']* '[^']*'                                       # an option with a quoted value
    """,
    re.VERBOSE,
)
"""A command that a sentence quotes. A wrong match costs no more than a long line.

Advice has its commands in fields, and they get their own lines. But about 90 messages have a command in their text, and
``textwrap`` alone breaks a fifth of those commands at 80 columns.
"""
_COMMAND_LINE = re.compile(rf"(?:^|; )(?:{_NATIVE_PROGRAMS}|ceph|cp|mv|rm) | --?[a-zA-Z]")


def contains_command_line(action: str) -> bool:
    """Check that a step's *action* has a native program or an option, and is not only a description.

    The step cannot say so: its note may be a description of three lines, a command line, or both.
    """
    return _COMMAND_LINE.search(action) is not None


def wrap_prose(text: Text, width: int) -> list[Text]:
    """Return the lines of *text*. A word, command or highlighted code span that exceeds *width* stays on one line."""
    lines = [line for part in text.split(allow_blank=True) for line in part.divide(_line_starts(part, width))]
    for line in lines:
        line.rstrip()
    return lines


def _line_starts(paragraph: Text, width: int) -> list[int]:
    masked = paragraph.plain
    code = [(span.start, span.end) for span in paragraph.spans if span.style == "hint"]
    for start, end in (*code, *(match.span() for match in _COPIED.finditer(masked))):
        masked = masked[:start] + masked[start:end].replace(" ", "_") + masked[end:]
    starts, end = [], 0
    for line in textwrap.wrap(
        masked, width, expand_tabs=False, replace_whitespace=False, break_long_words=False, break_on_hyphens=False
    ):
        starts.append(masked.index(line, end))
        end = starts[-1] + len(line)
    return starts[1:]
