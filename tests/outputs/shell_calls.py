"""Find the commands in shell text, and whether the text reads their output."""

from __future__ import annotations

import re
from dataclasses import dataclass, field

_KEYWORDS = {"!", "if", "then", "elif", "else", "while", "until", "do"}
_OPENERS, _CLOSERS = {"{", "(", "if", "while", "until", "for", "case"}, {"}", ")", "fi", "done", "esac"}
_BLANK = re.compile(r"(?:[ \t]|\\\n)*(?:#.*)?")
_OPERATOR = re.compile(r"\d?(?:<<|<>|>>|>&|<&|<|>)|&&|\|\||;;|\(\)|[;&|()\n]")
_ASSIGNMENT = re.compile(r"[A-Za-z_]\w*=")
_UNKNOWN = "$"
"""Stands for the result of a command substitution or of an arithmetic expansion."""


@dataclass
class Call:
    """A simple command. *function* is the shell function that contains it.

    Attributes:
        is_read: the output goes into a command substitution or a pipe.
        is_discarded: the output goes to /dev/null.
    """

    words: list[str] = field(default_factory=list)
    function: str = ""
    is_read: bool = False
    is_discarded: bool = False


class _Scanner:
    """Scans enough of the POSIX grammar to find each command. It accepts any text, also a fragment of a script."""

    def __init__(self, text: str) -> None:
        self.text, self.position = text, 0
        self.calls: list[Call] = []
        self.functions: set[str] = set()
        self.variables: dict[str, str] = {}
        self.delimiter = ""

    def token(self, function: str) -> tuple[str, bool]:
        """Return the next token and whether it is an operator. The end of the text is an empty operator."""
        self.position = _BLANK.match(self.text, self.position).end()
        if self.position >= len(self.text):
            return "", True
        if operator := _OPERATOR.match(self.text, self.position):
            self.position = operator.end()
            if operator[0] == "\n" and self.delimiter:
                self.skip_here_document(function)
            return operator[0], True
        return self.word(" \t\n;&|()<>", function), False

    def skip_here_document(self, function: str) -> None:
        body = self.text[self.position :].partition(f"\n{self.delimiter}\n")[0]
        self.position += len(body) + len(self.delimiter) + 2
        self.delimiter = ""
        self.calls += [Call(call.words, function, call.is_read, call.is_discarded) for call in scan(body)]

    def word(self, ends: str, function: str) -> str:
        """Return the text up to one of *ends*, without quotes."""
        word = ""
        while self.position < len(self.text) and (character := self.text[self.position]) not in ends:
            self.position += 1
            if character == "\\":
                word += self.text[self.position : self.position + 1]
                self.position += 1
            elif character == "'" and ends != '"':
                quoted = self.text[self.position :].partition("'")[0]
                word += quoted
                self.position += len(quoted) + 1
            elif character == '"':
                word += self.word('"', function)
                self.position += 1
            elif character == "$" and self.text.startswith("{", self.position):
                word += "$" + self.word("}", function) + "}"
                self.position += 1
            elif character == "$" and self.text.startswith("(", self.position):
                word += _UNKNOWN
                self.substitution(function)
            else:
                word += character
        return word

    def substitution(self, function: str) -> None:
        first = len(self.calls)
        if self.text.startswith("((", self.position):
            depth = 0
            while self.word("()", function) is not None and self.position < len(self.text):
                depth += 1 if self.text[self.position] == "(" else -1
                self.position += 1
                if depth == 0:
                    break
            return
        self.position += 1
        self.commands(function)
        for call in self.calls[first:]:
            call.is_read = True

    def commands(self, function: str = "") -> None:
        """Scan commands up to the token that closes the current compound command."""
        call, first, defined = Call(function=function), len(self.calls), ""
        while True:
            token, is_operator = self.token(function)
            if token == "()" and call.words:
                self.functions.add(defined := call.words.pop())
            elif (not call.words and token in _CLOSERS) or (is_operator and token in (")", "")):
                self.calls += [call] if call.words else []
                return
            elif not call.words and token in _OPENERS:
                self.compound(token, defined or function)
                defined = ""
            elif (is_operator and token[-1] in "<>") or (token.endswith((">&", "<&")) and is_operator):
                target = self.token(function)[0]
                self.delimiter = target if token == "<<" else self.delimiter
                if token == ">" and target == "/dev/null":
                    for redirected in (call,) if call.words else self.calls[first:]:
                        redirected.is_discarded = True
            elif is_operator:
                self.calls += [call] if call.words else []
                for piped in self.calls[first:] if token == "|" else ():
                    piped.is_read = True
                call, first = Call(function=function), len(self.calls)
                if token == ";;" and not self.skip_pattern(function):
                    return
            elif not call.words and _ASSIGNMENT.match(token):
                name, _, value = token.partition("=")
                self.variables[f"${name}"] = value
            elif not call.words and token.isupper() and token in self.variables:
                call.words += self.variables[token].split()
            elif call.words or token not in _KEYWORDS:
                call.words.append(self.variables.get(token, token) if token.isupper() else token)

    def compound(self, opener: str, function: str) -> None:
        if opener in ("for", "case"):
            while self.token(function) not in (("do" if opener == "for" else "in", False), ("", True)):
                continue
            if opener == "case" and not self.skip_pattern(function):
                return
        self.commands(function)

    def skip_pattern(self, function: str) -> bool:
        """Skip the next pattern of a ``case``. Return False if there is none."""
        while (token := self.token(function)) != (")", True):
            if token in (("esac", False), ("", True)):
                return False
        return True


def scan(text: str) -> list[Call]:
    """Return the commands in *text*, except the calls of its own functions."""
    scanner = _Scanner(text)
    while scanner.position < len(text):
        scanner.commands()
    for _ in scanner.functions:
        read = {call.words[0] for call in scanner.calls if call.is_read}
        for call in scanner.calls:
            call.is_read |= call.function in read
    return [call for call in scanner.calls if call.words[0] not in scanner.functions - {"probe"}]
