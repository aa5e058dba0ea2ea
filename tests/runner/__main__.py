"""Run the tests in shards. Start this program in the repository's root directory."""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Sequence

from tests.runner.execution import run_shards
from tests.runner.results import NO_COMMIT, head_commit, stored_result, tested_commit
from tests.runner.suites import SUITES, Shard, ci_shards, shards_of

SHARDS = shards_of(*SUITES)


def main(argv: Sequence[str]) -> int:
    options = _parser().parse_args(argv)
    selected = SHARDS
    match options.command:
        case "list":
            print(json.dumps([shard.name for shard in SHARDS]))
            return 0
        case "durations":
            _record_durations()
            return 0
        case "run":
            selected = [shard for shard in SHARDS if {shard.name, shard.suite.name}.intersection(options.names)]
            run_shards(selected)
        case "ci":
            selected = ci_shards(head_commit())
            run_shards(selected)
        case "all":
            commit = None if options.any_commit else tested_commit()
            run_shards([shard for shard in SHARDS if not _has_passed(shard, commit)])
    return _print_summary(selected)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser("python -m tests.runner", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    names = list(dict.fromkeys(name for shard in SHARDS for name in (shard.suite.name, shard.name)))
    run = commands.add_parser("run", help="run the named suites or shards")
    run.add_argument("names", nargs="+", choices=names, metavar="NAME")
    commands.add_parser("ci", help="run the shards that CI adds to make test for this commit")
    everything = commands.add_parser("all", help="run every shard that has not passed on this commit")
    everything.add_argument("--any-commit", action="store_true", help="also skip shards that passed on other commits")
    commands.add_parser("status", help="show the stored result of each shard")
    commands.add_parser("list", help="print the names of the shards as JSON")
    commands.add_parser("durations", help="rebalance the shards with the durations in the stored results")
    return parser


def _has_passed(shard: Shard, commit: str | None) -> bool:
    """Return whether *shard* has passed on *commit*, or on any commit if that is None."""
    result = stored_result(shard.name)
    return result is not None and result.passed and commit != NO_COMMIT and commit in (None, result.commit)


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
    """Update the files of durations. Tests that no longer exist are dropped if every shard of the suite has passed."""
    for suite in (suite for suite in SUITES if suite.durations.exists()):
        results = [result for shard in shards_of(suite) if (result := stored_result(shard.name)) and result.passed]
        durations = {} if len(results) == suite.shard_count else json.loads(suite.durations.read_text())
        for result in results:
            durations |= result.durations
        suite.durations.write_text(json.dumps(durations, indent=0, sort_keys=True) + "\n")
        print(f"{suite.durations}: {sum(durations.values()) / 60:.0f} minutes in {len(durations)} tests")


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        print("\ninterrupted; make test-all continues with the shards that have not passed", file=sys.stderr)
        sys.exit(130)
