"""Find the conditions in a shell script, and force one of them to a fixed result.

The scanner knows the subset of POSIX shell that the node scripts use. It does not look into quotes, command
substitutions or here-documents.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum, auto

_CLOSERS = {"'": "'", '"': '"', "$(": ")", "${": "}", "(": ")"}
_HERE_DOCUMENT = re.compile(r"<<-?['\"]?(\w+)['\"]?\n.*?\n\t*\1$", re.DOTALL | re.MULTILINE)
_COMMENT = re.compile(r"(?<!\S)#.*")
_TOKEN = re.compile(
    r"""
      (?P<syntax> \w+\(\) | && | \|\|? | ;;? | [()\n]
        | (?:if|then|elif|else|fi|while|until|do|done|esac|[!{}])(?![^\s;)]) )
    | (?P<case> case\ \S+\ in\b )
    | (?P<command> (?: [^\s;&|()] | &(?!&) | [ \t] | \|(?!\||\s*(?:while|\{)\ )\s* )+ )
    """,
    re.VERBOSE,
)
_SPACE = re.compile(r"[ \t]*")
_PATTERNS = re.compile(r"\s*(?!\s|esac\b)([^)]+)\)")
_IS_TESTED = re.compile(r"(?:[\s;})]|\d?[<>]\S+)*(?:&&|\|\||(?:then|do)\b)")
_IS_TEST = re.compile(r"(?:^|\|\s+|timeout \S+ )(?:\[|test|cmp|grep -q\w*) ")
_NOT_A_CHECK = re.compile(
    r"""
      (?:\w+=\$\()? (?:timeout\ \S+\ )?
        (?:cd|cp|exec|kill|mkdir|mv|read|rm|rmdir|sync|touch|zfs\ (?:rename|rollback|set))\ .*
    | (?:echo|printf)\ (?:[^|]*|.*\btee\ .*)
    | (?:note|put|receipt)\ .*
    | \w+=\w*
    | \[\ (?:\$\#|"\$tries")\ -\w\w\ \S+\ \]
    """,
    re.VERBOSE,
)
"""Changes whose failure is only passed on, and the counters of loops."""


class Kind(Enum):
    COMMAND = auto()
    """A command or pipeline whose exit status is used."""
    PATTERN = auto()
    """One alternative of a ``case`` branch."""
    REQUIREMENT = auto()
    """A call of a function named ``require_*``, which exits by itself."""


@dataclass(frozen=True)
class Condition:
    """A place in a script that decides what the script does next."""

    kind: Kind
    start: int
    end: int
    may_be_guard: bool = True

    def force(self, script: str, result: bool) -> str:
        """Return *script* with a fixed *result* for this condition. A command still runs, for its side effects."""
        forced = {
            Kind.COMMAND: f"{{ {script[self.start : self.end]} {'|| true' if result else '&& false'}; }}",
            Kind.PATTERN: "*" if result else "never-matches",
            Kind.REQUIREMENT: "true" if result else "exit 1",
        }
        return script[: self.start] + forced[self.kind] + script[self.end :]


def find_conditions(script: str) -> dict[str, Condition]:
    """Return the conditions by their text. A repeated text gets a number, as in ``writable #2``."""
    found, counts = {}, Counter[str]()
    for kind, start, end in _scan(_mask(script)):
        text = " ".join(script[start:end].replace("\\\n", " ").split())
        name = f"{text})" if kind is Kind.PATTERN else text
        counts[name] += 1
        may_be_guard = text != "*" if kind is Kind.PATTERN else not _NOT_A_CHECK.fullmatch(text)
        found[name if counts[name] == 1 else f"{name} #{counts[name]}"] = Condition(kind, start, end, may_be_guard)
    return found


def _scan(code: str) -> Iterator[tuple[Kind, int, int]]:
    position = 0
    while (position := _SPACE.match(code, position).end()) < len(code):
        token = _TOKEN.match(code, position)
        assert token, f"unknown shell syntax at offset {position}"
        position = token.end()
        if (token["case"] or token[0] == ";;") and (branch := _PATTERNS.match(code, position)):
            for pattern in re.compile(r"[^|\s]+").finditer(code, *branch.span(1)):
                yield Kind.PATTERN, *pattern.span()
            position = branch.end()
        elif (command := (token["command"] or "").rstrip()) and not re.match(r"\d?[<>]|for |:$", command):
            if command.startswith("require_"):
                yield Kind.REQUIREMENT, token.start(), token.start() + len(command)
            elif _IS_TESTED.match(code, position) or _IS_TEST.search(command):
                yield Kind.COMMAND, token.start(), token.start() + len(command)


def _mask(script: str) -> str:
    """Return a text of the same length in which comments are blank, and quoted or substituted text is ``_``."""
    masked, position = [], 0
    while position < len(script):
        if skipped := _COMMENT.match(script, position) or _HERE_DOCUMENT.match(script, position):
            end, filler = skipped.end(), " "
        elif script.startswith("\\\n", position):
            end, filler = position + 2, " "
        elif script.startswith(("\\", "'", '"', "$(", "${"), position):
            end, filler = _end_of(script, position), "_"
        else:
            end, filler = position + 1, script[position]
        masked.append(filler * (end - position))
        position = end
    return "".join(masked)


def _end_of(script: str, start: int) -> int:
    """Return the end of the escape, quotation, substitution or parenthesis that begins at *start*."""
    if script[start] == "\\":
        return start + 2
    opener = script[start : start + 2] if script[start] == "$" else script[start]
    nested = {"'": (), '"': ("\\", "$(", "${")}.get(opener, ("\\", *_CLOSERS))
    position = start + len(opener)
    while script[position] != _CLOSERS[opener]:
        position = _end_of(script, position) if script.startswith(nested, position) else position + 1
    return position + 1
