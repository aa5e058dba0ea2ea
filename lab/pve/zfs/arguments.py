"""Command-line parsing for `zfs` and `zpool`."""

from __future__ import annotations

import getopt

Options = dict[str, list[str]]


class UsageError(Exception):
    """An invalid command line. The exit code is 2."""


def parse(argv: list[str], letters: str) -> tuple[Options, list[str]]:
    """Return the values of each option, and the operands. Options may follow operands."""
    try:
        pairs, operands = getopt.gnu_getopt(argv, letters)
    except getopt.GetoptError as error:
        raise UsageError(f"invalid option '{error.opt}'") from None
    options: Options = {}
    for key, value in pairs:
        options.setdefault(key[1:], []).append(value)
    return options, operands


def require(operands: list[str], *labels: str) -> list[str]:
    """Return the operands if there is exactly one for each label."""
    if len(operands) < len(labels):
        raise UsageError(f"missing {labels[len(operands)]} argument")
    if len(operands) > len(labels):
        raise UsageError("too many arguments")
    return operands


def assignments(texts: list[str]) -> dict[str, str]:
    """Parse arguments of the form `property=value`."""
    if any("=" not in text for text in texts):
        raise UsageError("missing '=' for property=value argument")
    return dict(text.split("=", 1) for text in texts)
