"""Run the tests: some suites, the tier of CI, the release gate, the soak, or everything.

Start this program in the repository's root directory.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import time
from collections.abc import Iterator, Sequence

from tests.runner import gate, soak
from tests.runner.execution import collect_tests, run_shards
from tests.runner.history import Code, attempts, attempts_on
from tests.runner.pinned import FILE as PINNED_FILE
from tests.runner.pinned import pin, pinned_cases
from tests.runner.results import DIRECTORY, head_commit, stored_result, tested_commit
from tests.runner.suites import SAMPLED_IN_GATE, SUITES, WHOLE_IN_GATE, Shard, Suite, ci_shards, shards_of

SHARDS = shards_of(*SUITES)
_GATE_TIMES = DIRECTORY / "gate-seconds.json"


def main(argv: Sequence[str]) -> int:
    options = _parser().parse_args(argv)
    selected = [_whole(suite) for suite in SUITES]
    match options.command:
        case "list":
            print(json.dumps([shard.name for shard in SHARDS]))
            return 0
        case "durations":
            _record_durations()
            return 0
        case "gate":
            return _run_gate()
        case "soak":
            return _run_soak(options.minutes)
        case "run" if options.continues:
            selected = [shard for shard in selected if shard.name in options.names]
            run_shards(selected)
        case "run":
            selected = [shard for shard in SHARDS if {shard.name, shard.suite.name}.intersection(options.names)]
            run_shards(selected)
        case "ci":
            selected = ci_shards(head_commit())
            run_shards(selected)
        case "all":
            run_shards(selected)
    return _print_summary(selected)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser("python -m tests.runner", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    names = list(dict.fromkeys(name for shard in SHARDS for name in (shard.suite.name, shard.name)))
    run = commands.add_parser("run", help="run the named suites or shards")
    run.add_argument("names", nargs="+", choices=names, metavar="NAME")
    run.add_argument("--continue", dest="continues", action="store_true", help="for suites: skip what has passed")
    commands.add_parser("ci", help="run the shards that CI adds to make test for this commit")
    commands.add_parser("gate", help="run or continue the release gate")
    soaking = commands.add_parser("soak", help="run the tests outside the gate, the longest waiting first")
    soaking.add_argument("minutes", type=float, help="no further tests start after this time")
    commands.add_parser("all", help="run every test that has not passed on this code")
    commands.add_parser("status", help="show the latest result of each suite")
    commands.add_parser("list", help="print the names of the shards as JSON")
    commands.add_parser("durations", help="rebalance the shards with the durations in the stored results")
    return parser


def _whole(suite: Suite) -> Shard:
    return Shard(suite, 0, continues=True)


def _gate_samples(tests: dict[str, list[str]], code: Code) -> dict[str, list[str]]:
    durations = {test: seconds for suite in SAMPLED_IN_GATE for test, seconds in _durations(suite).items()}
    try:
        return gate.select(tests, pinned_cases(), durations, code.code)
    except LookupError as error:
        raise SystemExit(f"{error}; correct {PINNED_FILE} or tests/runner/gate.py") from None


def _run_gate() -> int:
    """Run the tests of the gate that have not passed on this code, and print its time and its retries."""
    # As in CI, a skipped lab test fails.
    os.environ["CI"] = "true"
    code, began = Code.of_working_tree(), time.monotonic()
    needed = {"lab", *(sample.suite for sample in gate.SAMPLES), *pinned_cases()}
    samples = _gate_samples(
        {suite.name: collect_tests(suite) for suite in SAMPLED_IN_GATE if suite.name in needed}, code
    )
    shards = [_whole(suite) for suite in WHOLE_IN_GATE]
    shards += [Shard(suite, 0, tuple(samples[suite.name]), True) for suite in SAMPLED_IN_GATE if suite.name in samples]
    try:
        run_shards(shards)
    finally:
        minutes = _add_gate_time(code, time.monotonic() - began) / 60
    status = _print_summary(shards)
    failed_once = dict.fromkeys(attempt.test for attempt in attempts_on(code) if attempt.outcome == "failed")
    print(*(f"failed at least once on this code: {test}\n" for test in failed_once), sep="", end="")
    if Code.of_working_tree().code != code.code:
        print("the code has changed during the gate; run the gate again")
        return 1
    verdict = "FAILED" if status else "passed"
    print(f"the gate has {verdict} on {tested_commit()} (code {code.code}) in {minutes:.0f} minutes")
    return status


def _add_gate_time(code: Code, seconds: float) -> float:
    """Add *seconds* to the time that the gate has run on this code, and return the total."""
    times = json.loads(_GATE_TIMES.read_text()) if _GATE_TIMES.exists() else {}
    times[code.code] = times.get(code.code, 0.0) + seconds
    DIRECTORY.mkdir(exist_ok=True)
    _GATE_TIMES.write_text(json.dumps(times))
    return times[code.code]


def _run_soak(minutes: float) -> int:
    """Run batches of the longest waiting tests until the time is up or each has run once. Pin every failure."""
    code, end = Code.of_working_tree(), time.monotonic() + 60 * minutes
    suites = {suite.name: suite for suite in SAMPLED_IN_GATE}
    tests = {name: collect_tests(suite) for name, suite in suites.items()}
    in_gate = {(name, test) for name, cases in _gate_samples(tests, code).items() for test in cases}
    last_run = {(attempt.suite, attempt.test): attempt.at for attempt in attempts()}
    waiting = [case for case in soak.waiting_order(tests, last_run, code.code) if case not in in_gate]
    seconds = dict(_estimates(suites, tests))
    count, is_passing = 0, True
    while waiting and (left := end - time.monotonic()) > 0:
        batch = soak.next_batch(waiting, seconds, min(left, soak.BATCH_SECONDS))
        shard = Shard(suites[batch[0][0]], 0, only=tuple(test for _, test in batch))
        run_shards([shard])
        is_passing &= _print_summary([shard]) == 0
        if result := stored_result(shard.name):
            failed = (test for test in tests[shard.name] if result.outcomes.get(test) == "failed")
            print(*(f"pinned in {PINNED_FILE}: {test}\n" for test in pin(shard.name, failed)), sep="", end="")
        done = set(batch)
        waiting, count = [case for case in waiting if case not in done], count + len(batch)
    verdict = "without a failure" if is_passing else "with FAILURES"
    print(f"the soak has run {count} tests {verdict}; {len(waiting)} are waiting")
    return 0 if is_passing else 1


def _estimates(suites: dict[str, Suite], tests: dict[str, list[str]]) -> Iterator[tuple[soak.Case, float]]:
    """Yield the seconds by which each test lengthens a batch."""
    for name, suite in suites.items():
        durations, at_once = _durations(suite), 1 if suite.workers == "0" else 2
        for test in tests[name]:
            yield (name, test), durations.get(test, suite.typical_seconds) / at_once


def _durations(suite: Suite) -> dict[str, float]:
    return json.loads(suite.durations.read_text()) if suite.durations.exists() else {}


def _print_summary(shards: Sequence[Shard]) -> int:
    """Print the stored results, and return the exit code."""
    results = {shard: stored_result(shard.name) for shard in shards}
    print("\n=== summary")
    for shard, result in results.items():
        print(result.describe(shard.suite.budget_seconds) if result else f"{shard.name:<13} no result")
    passed = sum(result.passed for result in results.values() if result)
    print(f"{passed} of {len(shards)} shards finished without a failure")
    return 0 if passed == len(shards) else 1


def _record_durations() -> None:
    """Update the files of durations with the latest passes, and drop the tests that no longer exist."""
    for suite in (suite for suite in SUITES if suite.durations.exists()):
        passes = (attempt for attempt in attempts() if (attempt.suite, attempt.outcome) == (suite.name, "passed"))
        known = _durations(suite) | {attempt.test: attempt.seconds for attempt in passes}
        durations = {test: known[test] for test in collect_tests(suite) if test in known}
        suite.durations.write_text(json.dumps(durations, indent=0, sort_keys=True) + "\n")
        print(f"{suite.durations}: {sum(durations.values()) / 60:.0f} minutes in {len(durations)} tests")


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        print(
            "\ninterrupted; make gate and make test-all continue with the tests that have not passed", file=sys.stderr
        )
        sys.exit(130)
