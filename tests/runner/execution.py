"""Run shards with pytest, and store their results."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import Any

from tests.runner.results import DIRECTORY, Result, tested_commit
from tests.runner.suites import LOWEST_PYTHONS, LOWEST_VENV, Shard, Suite

# Linux divides processor time among sessions first, and each lab node is a session. The background process therefore
# needs a session of its own with the lowest weight, as well as the idle policy.
_AT_IDLE_PRIORITY = ("/bin/sh", "-c", 'echo 19 2>/dev/null >/proc/self/autogroup; exec chrt --idle 0 "$@"', "idle")
_TESTS_FAILED = 1
_NO_TESTS = 5


def run_shards(shards: Sequence[Shard]) -> None:
    """Run all *shards*, even after a failure. The exclusive shards run last."""
    for shard in shards:
        (DIRECTORY / f"{shard.name}.json").unlink(missing_ok=True)
    shared = [shard for shard in shards if not shard.suite.exclusive]
    background_shards = [
        shard
        for shard in shared
        if shard.suite.background and not shard.only and any(other.suite.lab for other in shared)
    ]
    with _in_background(background_shards):
        for shard in shared:
            if shard not in background_shards:
                _run_shard(shard)
    for shard in shards:
        if shard.suite.exclusive:
            _run_shard(shard)


def collect_tests(suite: Suite) -> list[str]:
    """Return the IDs of the tests of *suite*, in the order in which they run."""
    with TemporaryDirectory() as directory:
        listing = Path(directory, "tests")
        arguments = ["-m", suite.markers, *suite.options, *suite.paths, "--collect-only", f"--list-tests={listing}"]
        result = subprocess.run(
            [sys.executable, "-m", "pytest", "-qq", *arguments], capture_output=True, text=True, check=False
        )
        if result.returncode:
            raise SystemExit(f"{result.stdout}{result.stderr}\ncannot collect the tests of the suite {suite.name}")
        return listing.read_text().splitlines()


def _run_shard(shard: Shard) -> None:
    print(f"\n=== {shard.name}", flush=True)
    commit, start, python = tested_commit(), time.monotonic(), sys.executable
    if shard.suite.lowest:
        setup = ["setup/setup.sh", LOWEST_VENV, "requirements-lowest.lock"]
        if subprocess.run(setup, env=os.environ | {"PYTHON": LOWEST_PYTHONS}, check=False).returncode:
            return
        python = f"{LOWEST_VENV}/bin/python"
    code, tests = _run_pytest(python, shard.suite.name, shard.arguments, only=shard.only)
    failed = {name: test["repeat"] for name, test in tests.items() if test["outcome"] == "failed"}
    if shard.suite.lab and code == _TESTS_FAILED and failed:
        print(f"\n=== {shard.name}: retrying the failed tests one at a time", flush=True)
        arguments = ["-m", shard.suite.markers, *shard.suite.options, *dict.fromkeys(failed.values())]
        code, repeated = _run_pytest(python, shard.suite.name, arguments)
        tests |= repeated
    retried = [name for name in failed if tests[name]["outcome"] == "passed"]
    Result(
        shard.name,
        commit,
        passed=code == 0 and len(retried) == len(failed),
        seconds=time.monotonic() - start,
        outcomes={name: test["outcome"] for name, test in tests.items()},
        durations={name: round(test["seconds"], 2) for name, test in tests.items()},
        retried=retried,
    ).store()


def _run_pytest(
    python: str, suite: str, arguments: Sequence[str], *, only: Sequence[str] = ()
) -> tuple[int, dict[str, Any]]:
    """Return pytest's exit code, and the record of each test."""
    with TemporaryDirectory() as directory:
        records = Path(directory, "outcomes.json")
        options = [f"--outcomes={records}", f"--suite={suite}"]
        if only:
            Path(directory, "only").write_text("\n".join(only))
            options.append(f"--only={directory}/only")
        with subprocess.Popen([python, "-m", "pytest", *options, *arguments]) as process:
            try:
                process.wait()
            finally:
                # After Ctrl-C, pytest needs time to stop its labs.
                process.wait()
        code = process.returncode
        if code == _NO_TESTS and Path(f"{records}.passed").exists():
            code = 0
        return code, json.loads(records.read_text()) if records.exists() else {}


@contextmanager
def _in_background(shards: Sequence[Shard]) -> Iterator[None]:
    """Run *shards* at idle priority during the block. Then wait for them, and print their output."""
    if not shards:
        yield
        return
    names = [shard.name for shard in shards]
    argv = [*_AT_IDLE_PRIORITY, sys.executable, "-m", "tests.runner", "run", *names]
    argv += ["--continue"] if any(shard.continues for shard in shards) else []
    with TemporaryFile("w+", errors="replace") as log:
        with subprocess.Popen(argv, stdout=log, stderr=log, start_new_session=True) as process:
            try:
                yield
                print(f"\nwaiting for the tests in the background: {', '.join(names)}", flush=True)
                process.wait()
            finally:
                # Ctrl-C does not reach another session.
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGINT)
        log.seek(0)
        print(log.read(), flush=True)
