"""A parser's input: its lines, strict conversions of their tokens, and errors that name the line.

Conversions never guess: they have no defaults, accept no sign on unsigned values, and accept only ASCII digits.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from parsers.errors import ParseError

_DECIMAL = re.compile(r"[0-9]{1,20}")
_HEXADECIMAL = re.compile(r"0x[0-9a-fA-F]{1,16}")
_FRACTION = re.compile(r"[0-9]{1,20}(?:\.[0-9]{1,20})?(?:e[-+]?[0-9]{1,2})?")
_ERROR_MESSAGE = re.compile(
    # A container has an option named env, so only the path tells the program from it.
    r"(?:\S*/env: |(?:\S*/)?(?:awk|bash|cat|dash|error|find|grep|head|ls|perl|sed|sh|ssh|stat|sudo|tail|test|timeout"
    r"|warning): )"
    r"|.*: (?:No such file or directory|Permission denied|Is a directory|Input/output error|command not found"
    r"|Transport endpoint is not connected|Connection refused|Software caused connection abort)$"
)
_KEY = re.compile(r"\s*[A-Za-z][a-z_.-]*\d*(?:\s*[:=]\s*|\s+)(?=\S)")
_PERCENT = re.compile(r"(?:%[0-9A-Fa-f]{2})+")


class Source:
    """The text given to one parser.

    Args:
        parser: name of the parser, for errors.
        text: the command's output or the file's content; lines may end in LF or CRLF.

    Attributes:
        original: the text as it was given.
        text: the text with LF only.
        lines: the lines without terminators; a final newline does not add an empty line.
    """

    __slots__ = ("lines", "original", "parser", "text")

    def __init__(self, parser: str, text: str) -> None:
        self.parser = parser
        self.original = text
        self.text = text.replace("\r\n", "\n") if "\r" in text else text
        self.lines = self.text.split("\n")
        if self.lines[-1] == "":
            self.lines.pop()

    def error(self, reason: str, line: int = 0) -> ParseError:
        """Return an error about line number *line* (from 1), or about the whole text if it is 0."""
        if line:
            return ParseError(self.parser, reason, self.excerpt(self.lines[line - 1]), line)
        beginning = next((text for text in self.lines if text.strip()), "")
        return ParseError(self.parser, reason, self.excerpt(beginning))

    def excerpt(self, line: str) -> str:
        """Return the part of *line* that an error quotes."""
        return line

    def refuse_nothing(self) -> None:
        """Raise ParseError if the text is empty or only whitespace."""
        if not self.text.strip():
            raise self.error("the input is empty")

    def refuse_complaint(self) -> None:
        """Raise ParseError if the first line is the error message of a command and not the contents of a file."""
        if self.lines and _ERROR_MESSAGE.match(self.lines[0]):
            raise self.error("got an error message instead of the file contents", 1)

    def refuse_duplicates(self, keys: Sequence[object], reason: str, line: int = 0) -> None:
        """Raise ParseError if one of *keys* occurs twice."""
        if len(set(keys)) != len(keys):
            raise self.error(reason, line)

    def match(self, pattern: re.Pattern[str], line: int, reason: str) -> re.Match[str]:
        """Return the match of the whole line number *line*. Raise ParseError with *reason* if there is none."""
        match = pattern.fullmatch(self.lines[line - 1])
        if match is None:
            raise self.error(reason, line)
        return match

    def matches(self, pattern: re.Pattern[str], reason: str, *, start: int = 1) -> Iterator[tuple[int, re.Match[str]]]:
        """Yield the number and the :meth:`match` of each line from number *start* on."""
        return ((number, self.match(pattern, number, reason)) for number in range(start, len(self.lines) + 1))

    def integer(self, word: str, what: str, line: int = 0) -> int:
        """Convert *word*, decimal or 0x…, to an unsigned integer of at most 64 bits."""
        if _DECIMAL.fullmatch(word):
            number = int(word)
        elif _HEXADECIMAL.fullmatch(word):
            number = int(word, 16)
        else:
            raise self.error(f"{what} is not an integer", line)
        if number >= 1 << 64:
            raise self.error(f"{what} is too large", line)
        return number

    def fraction(self, word: str, what: str, line: int = 0) -> float:
        """Return *word* as a number such as ``0``, ``12.5``, ``5.9e-05``."""
        if not _FRACTION.fullmatch(word):
            raise self.error(f"{what} is not a number", line)
        return float(word)

    def choice(self, word: str, choices: dict[str, bool], what: str, line: int = 0) -> bool:
        """Return the value that *choices* maps *word* to. Any other token is an error."""
        if word not in choices:
            raise self.error(f"{what} is not one of {', '.join(choices)}", line)
        return choices[word]


class ConfigurationFile(Source):
    """A file that people edit. Any value or comment in it may be a secret, so an error quotes only the key."""

    __slots__ = ()

    def excerpt(self, line: str) -> str:
        key = _KEY.match(line)
        return f"{key[0]}…" if key else ""


def percent_decoded(text: str) -> str:
    """Decode escapes such as ``%C3%BC`` as UTF-8. Proxmox VE stores descriptions and comments in this form."""
    if "%" not in text:
        return text
    return _PERCENT.sub(lambda match: bytes.fromhex(match[0].replace("%", "")).decode("utf-8", "replace"), text)
