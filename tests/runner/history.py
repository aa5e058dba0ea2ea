"""The outcome of every test that the runner has run, with a hash of the code that it ran on."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path

from tests.runner.results import DIRECTORY, git

FILE = DIRECTORY / "tests.jsonl"
_BOOKKEEPING = ("tests/runner/durations/", "tests/runner/pinned.txt")
"""These files only select tests, so no result depends on them."""
_TESTS_OF_THE_MANUAL = "tests/docs/"


@dataclass(frozen=True)
class Attempt:
    """One run of one test.

    Attributes:
        suite: the suite in which it ran. A sweep, for example, is sampled in ``slow`` and complete in ``sweeps``.
        code: the result of :meth:`Code.of_test`.
        at: when the test ended, as Unix time.
    """

    suite: str
    test: str
    code: str
    outcome: str
    seconds: float
    at: float

    def store(self) -> None:
        """Append the attempt at once, so that an interruption loses only the tests that are running."""
        DIRECTORY.mkdir(exist_ok=True)
        with FILE.open("a") as file:
            file.write(f"\n{json.dumps(asdict(self))}")


@dataclass(frozen=True)
class Code:
    """Hashes of the working tree: of the *code* alone, and of the code *with_manual*."""

    code: str
    with_manual: str

    @classmethod
    def of_working_tree(cls) -> Code:
        """Return the hashes. Outside a Git repository they are empty, and no result is reused."""
        names = git("ls-files", "-z", "--cached", "--others", "--exclude-standard").decode().split("\0")
        code, with_manual = hashlib.sha256(), hashlib.sha256()
        files = sorted({name for name in names if Path(name).is_file() and not name.startswith(_BOOKKEEPING)})
        for name in files:
            entry = name.encode() + b"\0" + hashlib.sha256(Path(name).read_bytes()).digest()
            with_manual.update(entry)
            if not is_manual(name):
                code.update(entry)
        return cls(code.hexdigest()[:12], with_manual.hexdigest()[:12]) if files else cls("", "")

    def of_test(self, test: str) -> str:
        """Return the hash on which the result of *test* depends."""
        return self.with_manual if test.startswith(_TESTS_OF_THE_MANUAL) else self.code


def is_manual(name: str) -> bool:
    """Return whether a file is prose. Runbooks, schemas and the fixtures of tests are code."""
    return name.endswith(".md") and ("/" not in name or name.startswith(("docs/", "benchmarks/")))


def attempts() -> Iterator[Attempt]:
    """Yield all stored attempts, oldest first."""
    for line in FILE.read_text().splitlines() if FILE.exists() else ():
        try:
            yield Attempt(**json.loads(line))
        except ValueError:
            continue  # A process that was killed has left a partial line.


def passed_tests(suite: str, code: Code) -> set[str]:
    """Return the tests of *suite* whose latest attempt on this code has passed."""
    latest = {attempt.test: attempt.outcome for attempt in attempts_on(code) if attempt.suite == suite}
    return {test for test, outcome in latest.items() if outcome == "passed"}


def attempts_on(code: Code) -> Iterator[Attempt]:
    """Yield the attempts that ran on this code."""
    return (attempt for attempt in attempts() if attempt.code and attempt.code == code.of_test(attempt.test))
