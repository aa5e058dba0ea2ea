"""The cases that have found a fault. The gate runs them, whichever samples it chooses besides."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

FILE = Path("tests/runner/pinned.txt")


def pinned_cases() -> dict[str, list[str]]:
    """Return the test IDs by suite. Each line of the file has a suite and a test ID."""
    cases: dict[str, list[str]] = {}
    for line in FILE.read_text().splitlines() if FILE.exists() else ():
        if line and not line.startswith("#"):
            suite, _, test = line.partition(" ")
            cases.setdefault(suite, []).append(test)
    return cases


def pin(suite: str, tests: Iterable[str]) -> list[str]:
    """Add those of *tests* that are not pinned yet, and return them."""
    known = pinned_cases().get(suite, [])
    new = [test for test in tests if test not in known]
    with FILE.open("a") as file:
        file.writelines(f"{suite} {test}\n" for test in new)
    return new
