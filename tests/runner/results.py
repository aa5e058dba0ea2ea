"""The summary of each shard's latest run, and the commit that it was run on."""

from __future__ import annotations

import hashlib
import json
import subprocess
from collections import Counter
from dataclasses import asdict, dataclass
from pathlib import Path

DIRECTORY = Path(".test-results")
NO_COMMIT = "unknown"
_MAX_SLOW_TESTS_SHOWN = 10


@dataclass(frozen=True)
class Result:
    """The latest run of a shard.

    Attributes:
        outcomes: ``passed``, ``failed`` or ``skipped``, by test ID.
        retried: the tests that passed only on a retry.
    """

    shard: str
    commit: str
    passed: bool
    seconds: float
    outcomes: dict[str, str]
    durations: dict[str, float]
    retried: list[str]

    def store(self) -> None:
        DIRECTORY.mkdir(exist_ok=True)
        incomplete = DIRECTORY / f"{self.shard}.new"
        incomplete.write_text(json.dumps(asdict(self), indent=1))
        incomplete.replace(incomplete.with_suffix(".json"))

    def describe(self, budget_seconds: float) -> str:
        counts = ", ".join(f"{count} {outcome}" for outcome, count in Counter(self.outcomes.values()).most_common())
        verdict = "passed" if self.passed else "FAILED"
        if self.passed and self.outcomes and "passed" not in self.outcomes.values():
            verdict = "skipped"
        counts = counts or ("all tests have passed before" if self.passed else "")
        lines = [f"{self.shard:<13} {verdict:<7} {self.commit}  {self.seconds / 60:4.1f} min  {counts}"]
        lines += self._describe_slow_tests(budget_seconds)
        lines += [f"  passed only on a retry: {test}" for test in self.retried]
        lines += [f"  failed: {test}" for test, outcome in self.outcomes.items() if outcome == "failed"]
        return "\n".join(lines)

    def _describe_slow_tests(self, budget_seconds: float) -> list[str]:
        slowest_first = Counter(self.durations).most_common()
        lines = [f"  {seconds:6.1f} s  {test}" for test, seconds in slowest_first if seconds > budget_seconds]
        path = DIRECTORY / f"{self.shard}.json"
        heading = f"  tests over the budget of {budget_seconds:g} s: {len(lines)} (all durations: {path})"
        return [heading, *lines[:_MAX_SLOW_TESTS_SHOWN]] if lines else []


def stored_result(shard: str) -> Result | None:
    path = DIRECTORY / f"{shard}.json"
    return Result(**json.loads(path.read_text())) if path.exists() else None


def head_commit() -> str:
    return git("rev-parse", "HEAD").decode()[:8] or NO_COMMIT


def tested_commit() -> str:
    """Return the commit of the working tree, followed by a digest of any uncommitted changes."""
    untracked = git("ls-files", "--others", "--exclude-standard")
    changes = git("diff", "--binary", "HEAD") + untracked + git("hash-object", "--stdin-paths", stdin=untracked)
    return head_commit() + (f"+{hashlib.sha256(changes).hexdigest()[:6]}" if changes else "")


def git(*arguments: str, stdin: bytes = b"") -> bytes:
    """Return git's output, which is empty outside a repository or without git."""
    try:
        return subprocess.run(["git", *arguments], input=stdin, capture_output=True, check=True).stdout
    except (FileNotFoundError, subprocess.CalledProcessError):
        return b""
