"""Keep a template value literal text wherever it stands in a command line.

A template renders a value as quoted shell words. That is correct only outside quotes, so a value that needs quoting is
marked while the template renders, and :func:`place_values` quotes it for the context in which it ended up.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence

_START, _END = "\ue000", "\ue001"
"""Private-use characters. A value cannot contain them, because they are not printable."""
_VALUE = re.compile(f"{_START}([^{_START}{_END}\n]*){_END}")
_TOKEN = re.compile(rf"{_VALUE.pattern}|\$\(\(|\$[({{']|.")

_SINGLE, _DOUBLE, _SUBSHELL = "'", '"', "("
_CLOSERS = {_SINGLE: "'", _DOUBLE: '"', _SUBSHELL: ")", "`": "`", "${": "}", "$'": "'", "$((": ")"}
_UNQUOTABLE = frozenset({"`", "${", "$'", "$((", "\\", "$"})
"""Contexts in which the shell removes or ignores quotes. The last two are the character just before the value."""

_INTERPRETER = re.compile(
    r"(?<![\w.-])(?:ssh|(?:ba|da|z)?sh|eval|su|runuser|trap|watch|flock|script|xargs|sed|[gm]?awk|perl|python3?|sqlite3)"
    r"(?![\w./-])"
)
"""Programs that may run a quoted argument as code. Quoting for the outer shell does not protect a value there."""
_PLAIN = re.compile(r"[\w@%+=:,./ -]*")


def quote_and_mark(words: Sequence[str]) -> str:
    """Return *words* quoted for the shell, and marked for :func:`place_values` if any word needs quotes."""
    quoted = shlex.join(words)
    return quoted if quoted == " ".join(words) else f"{_START}{quoted}{_END}"


def strip_marks(text: str) -> str:
    """Return *text* without marks: a macro or a ``set`` block turns rendered text into a value again."""
    return text.replace(_START, "").replace(_END, "")


def place_values(line: str) -> str:
    """Quote each marked value in *line* for its context. Raise ValueError if a value cannot stay text there."""
    if _START not in line:
        return line
    placed, position = [], 0
    for value, contexts in _values(line):
        placed += [line[position : value.start()], _quoted(value[1], contexts, line)]
        position = value.end()
    return strip_marks("".join(placed) + line[position:])


def has_quoted_value(line: str) -> bool:
    """Check whether a marked value in *line* stands inside quotes, or where the shell ignores quotes."""
    return any(not _is_bare(contexts) for _, contexts in _values(line))


def split_comment(line: str) -> tuple[str, str]:
    """Split a command line into the command and its comment, which includes the space before it."""
    for match in re.finditer(r"\s+#", line):
        # A value in the place of the # shows which constructs are open there.
        if any(not contexts for _, contexts in _values(f"{line[: match.end() - 1]}{_START}{_END}")):
            return line[: match.start()], line[match.start() :]
    return line, ""


def _is_bare(contexts: Sequence[str]) -> bool:
    return not contexts or (contexts[-1] == _SUBSHELL and _UNQUOTABLE.isdisjoint(contexts))


def _quoted(words: str, contexts: Sequence[str], line: str) -> str:
    if _is_bare(contexts):
        return words
    text, template = " ".join(shlex.split(words)), _VALUE.sub("", line)
    if not _UNQUOTABLE.isdisjoint(contexts):
        if not _PLAIN.fullmatch(text):
            raise ValueError(f"the value {text!r} cannot be quoted inside backquotes or an expansion")
        return words
    if interpreter := _INTERPRETER.search(template):
        if not _PLAIN.fullmatch(text):
            raise ValueError(f"the value {text!r} is inside quotes, where {interpreter[0]} could run it as code")
        if contexts[-1] == _DOUBLE and interpreter[0].endswith("sh"):
            return words  # These quotes are for the inner shell.
    return text.replace("'", "'\\''") if contexts[-1] == _SINGLE else f'"{shlex.quote(text)}"'


def _values(line: str) -> Iterator[tuple[re.Match[str], tuple[str, ...]]]:
    """Yield each marked value before any comment, with the constructs that are open there, outermost first."""
    contexts: list[str] = []
    previous = " "
    for match in _TOKEN.finditer(line):
        token, inside = match[0], contexts[-1] if contexts else _SUBSHELL
        if match[1] is not None:
            prefixed = previous in ("\\", "$") and inside != _SINGLE
            yield match, (*contexts, previous) if prefixed else tuple(contexts)
        elif previous == "\\" and inside != _SINGLE:
            # The backslash escapes one character. After an escaped $, the rest of the token counts by itself.
            _advance(contexts, token[1:2])
            token = "escaped"
        elif token == "#" and inside == _SUBSHELL and previous in " \t;&|(":
            return
        else:
            _advance(contexts, token)
        previous = token


def _advance(contexts: list[str], token: str) -> None:
    """Open or close the construct that *token* delimits."""
    inside = contexts[-1] if contexts else _SUBSHELL
    if token == "$'" and inside != _SUBSHELL:
        token = _SINGLE
    if contexts and token == _CLOSERS[inside]:
        contexts.pop()
    elif inside in (_SINGLE, "$'", "`"):
        return
    elif token == "$((":
        contexts += [_SUBSHELL, token]
    elif token == "$(":
        contexts.append(_SUBSHELL)
    elif token in ("`", "${") or (token in _CLOSERS and inside != _DOUBLE):
        contexts.append(token)
