"""The runner and its plugin, on a small repository that has the real pytest configuration."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from tests.runner import __main__ as runner
from tests.runner import execution, gate, soak
from tests.runner.history import Attempt
from tests.runner.pinned import pinned_cases
from tests.runner.results import Result, head_commit, stored_result
from tests.runner.suites import DURATIONS, EVERY_COMMIT, ROTATING, SLOW, SUITES, Suite, ci_shards, shards_of
from tests.support.waiting import HANG_TIMEOUT_SECONDS

ROOT = Path(__file__).parents[2]
HEADER = """
from pathlib import Path
import pytest
from tests.support.sweep_sampling import sample_kill_points

def attempt(name):
    with open("attempts.log", "a") as log:
        print(name, file=log)
    return Path("attempts.log").read_text().split().count(name)
"""
IN_MEMORY = Suite("memory", "quick", workers="0")
ON_LAB = Suite("lab", "lab", workers="0", lab=True)


@pytest.fixture(autouse=True)
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    # The gate sets this variable in the runner's own process.
    monkeypatch.setenv("CI", os.environ.get("CI", ""))
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_ADDOPTS", f"--timeout {HANG_TIMEOUT_SECONDS}")
    DURATIONS.mkdir(parents=True)
    shutil.copy(ROOT / "tests/conftest.py", ".")
    shutil.copy(ROOT / "pyproject.toml", ".")
    Path(".gitignore").write_text((ROOT / ".gitignore").read_text() + "*.log\n")
    subprocess.run(["git", "init", "-q"], check=True)
    identity = ["-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false"]
    subprocess.run(["git", *identity, "commit", "-q", "--allow-empty", "-m", "Start"], check=True)
    use_suites(monkeypatch, IN_MEMORY, ON_LAB)


def use_suites(monkeypatch: pytest.MonkeyPatch, *suites: Suite) -> None:
    monkeypatch.setattr(runner, "SUITES", suites)
    monkeypatch.setattr(runner, "SHARDS", shards_of(*suites))
    monkeypatch.setattr(runner, "WHOLE_IN_GATE", suites[:1])
    monkeypatch.setattr(runner, "SAMPLED_IN_GATE", suites[1:])


def write_tests(**tests: tuple[str, str]) -> None:
    """Write a test file. Each test is given by its markers and the expression that it asserts."""
    lines = [HEADER]
    for name, (markers, expression) in tests.items():
        lines += [*(f"@pytest.mark.{marker}" for marker in markers.split()), f"def test_{name}(): assert {expression}"]
    Path("tests/test_example.py").write_text("\n".join(lines))


def attempts() -> list[str]:
    return Path("attempts.log").read_text().split()


def run_pytest(*arguments: str) -> str:
    return subprocess.run(
        [sys.executable, "-m", "pytest", *arguments], capture_output=True, text=True, check=False
    ).stdout


def test_each_combination_of_pytest_markers_is_collected_by_the_expected_test_suites() -> None:
    expected = {
        "": "quick lowest",
        "slow": "slow lowest",
        "sweep": "slow sweeps lowest",
        "clocked": "clocked lowest",
        "clocked slow": "clocked lowest",
        "lab": "lab",
        "lab slow": "lab",
        "lab clocked": "lab",
        "lab smoke": "smoke",
        "lab story": "stories",
        "lab chained": "chained",
        "lab chained story": "stories chained",
        "lab zfs": "zfs",
        "lab kernel": "kernel",
        "lab mutations": "mutations",
    }
    write_tests(**{markers.replace(" ", "_"): (markers, "True") for markers in expected})

    collected = {suite.name: run_pytest("--collect-only", "-q", "-m", suite.markers) for suite in SUITES}

    assert {
        markers: " ".join(
            suite for suite, tests in collected.items() if f"::test_{markers.replace(' ', '_')}\n" in tests
        )
        for markers in expected
    } == expected


def test_ci_adds_one_slow_and_one_rotating_shard_per_commit_and_covers_all_shards_over_many_commits() -> None:
    runs = [ci_shards(f"{commit:08x}") for commit in range(2000)]

    assert all(shards[1:-1] == shards_of(*EVERY_COMMIT) for shards in runs)
    assert {shards[0] for shards in runs} == set(shards_of(SLOW))
    assert {shards[-1] for shards in runs} == set(shards_of(*ROTATING))


def test_a_shard_without_tests_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    write_tests(a=("lab", "True"))
    use_suites(monkeypatch, replace(ON_LAB, shard_count=2))

    assert [runner.main(["run", name]) for name in ("lab-1", "lab-2")] == [0, 1]


def test_a_slow_directory_is_imported_by_the_slow_suite_but_not_by_the_quick_suite() -> None:
    write_tests(a=("", "attempt('a')"))
    Path("tests/advice").mkdir()
    Path("tests/advice/test_other.py").write_text(f"{HEADER}\nattempt('import')\ndef test_b(): assert attempt('b')")

    run_pytest()
    assert attempts() == ["a"]

    run_pytest("-m", next(suite.markers for suite in SUITES if suite.name == "slow"))
    assert attempts() == ["a", "import", "b"]


def test_the_summary_lists_the_tests_over_their_budget_without_failing(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    use_suites(monkeypatch, replace(IN_MEMORY, budget_seconds=1))
    durations = {"test_short": 1.0, "test_long": 2.5}
    Result("memory", head_commit(), True, 4, dict.fromkeys(durations, "passed"), durations, []).store()

    assert runner.main(["status"]) == 0

    output = capsys.readouterr().out
    assert "2.5 s  test_long" in output
    assert "test_short" not in output


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [("", "a"), ("tests -n 1", "a"), ("tests/test_example.py", "a b c"), ("-k test_b", "b"), ("-m lab", "c")],
)
def test_pytest_runs_the_quick_tests_unless_others_are_selected(arguments: str, expected: str) -> None:
    write_tests(a=("", "attempt('a')"), b=("slow", "attempt('b')"), c=("lab", "attempt('c')"))

    run_pytest(*arguments.split())

    assert attempts() == expected.split()


def test_failing_sampled_test_prints_a_pytest_command_that_repeats_the_same_random_sample() -> None:
    write_tests(sweep=("sweep", "not attempt(str(sample_kill_points(10**9, 1)))"))

    output = run_pytest("-m", "sweep", "-n", "1")
    command = next(line for line in output.splitlines() if f"--sample-seed={head_commit()}" in line)
    for line in (command, command.replace(head_commit(), "other")):
        subprocess.run(["sh", "-c", line], check=False)

    first, repeated, other_seed = attempts()
    assert first == repeated != other_seed


def test_pytest_fails_a_test_that_samples_kill_points_without_the_sweep_marker() -> None:
    write_tests(unmarked=("", "sample_kill_points(10)"), marked=("sweep", "len(sample_kill_points(10)) == 10"))

    output = run_pytest("tests/test_example.py", "--every-moment")

    assert "1 failed, 1 passed" in output
    assert "@pytest.mark.sweep" in output


def test_runner_retries_only_failed_lab_tests_and_lists_those_that_passed_only_on_the_retry(
    capsys: pytest.CaptureFixture[str],
) -> None:
    write_tests(a=("", "attempt('a') > 1"), b=("lab", "attempt('b') > 1"), c=("lab", "attempt('c')"))

    assert runner.main(["all"]) == 1

    assert Counter(attempts()) == {"a": 1, "b": 2, "c": 1}
    assert (stored_result("memory").passed, stored_result("lab").passed) == (False, True)
    assert "passed only on a retry: tests/test_example.py::test_b\n" in capsys.readouterr().out


@pytest.mark.parametrize("expression", ["False", "syntax error", "attempt('a') > 1 and pytest.skip()"])
def test_runner_exits_1_if_a_failed_lab_test_does_not_pass_its_retry(expression: str) -> None:
    write_tests(a=("lab", expression))

    assert runner.main(["run", "lab"]) == 1
    assert len(stored_result("lab").outcomes) == 1


def test_runner_reruns_the_whole_file_to_retry_a_failed_test_that_depends_on_earlier_tests() -> None:
    chained = "lab chained"
    write_tests(a=(chained, "attempt('a')"), b=(chained, "attempt('b') > 1"), c=(chained, "attempt('c')"))

    assert runner.main(["run", "lab"]) == 0
    assert attempts() == ["a", "b", "a", "b", "c"]


def test_runner_skips_the_tests_that_have_already_passed_on_the_same_code() -> None:
    write_tests(a=("", "attempt('a') > 1"), b=("lab", "attempt('b')"), c=("", "attempt('c')"))
    assert [runner.main(["all"]) for _ in range(3)] == [1, 0, 0]
    assert attempts() == ["a", "c", "b", "a"]

    Path("module.py").write_text("CHANGED = True\n")

    assert (runner.main(["all"]), attempts()[4:]) == (0, ["a", "c", "b"])


def test_a_change_to_the_manual_or_the_durations_repeats_only_the_tests_of_the_manual() -> None:
    write_tests(a=("", "attempt('a')"), b=("lab", "attempt('b')"))
    for directory in ("docs", "tests/docs"):
        Path(directory).mkdir()
    Path("tests/docs/test_links.py").write_text(f"{HEADER}\ndef test_d(): assert attempt('d')")
    assert runner.main(["all"]) == 0

    for name in ("README.md", "docs/ha.md", "tests/runner/durations/lab.json"):
        Path(name).write_text("{}")

    assert (runner.main(["all"]), attempts()[3:]) == (0, ["d"])


def test_workers_of_a_suite_that_has_passed_completely_are_no_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    use_suites(monkeypatch, replace(IN_MEMORY, workers="2"))
    write_tests(a=("", "attempt('a')"))

    assert ([runner.main(["all"]) for _ in range(2)], attempts()) == ([0, 0], ["a"])


def test_the_quick_suite_does_not_import_a_file_that_is_marked_as_slow() -> None:
    write_tests(a=("", "attempt('a')"))
    Path("tests/test_long.py").write_text(
        f"{HEADER}\npytestmark = pytest.mark.slow\nattempt('import')\ndef test_b(): pass"
    )

    run_pytest()

    assert attempts() == ["a"]


@pytest.fixture
def small_gate(monkeypatch: pytest.MonkeyPatch) -> None:
    """The gate runs the in-memory suite, the lab test "sampled" and the pinned cases."""
    monkeypatch.setattr(gate, "SAMPLES", (gate.Sample("lab", "test_sampled"),))
    monkeypatch.setattr(gate, "LAB_MINUTES", 0)


@pytest.mark.usefixtures("small_gate")
def test_the_gate_continues_after_it_was_killed_and_names_its_commit(capsys: pytest.CaptureFixture[str]) -> None:
    kill = "attempt('b') > 1 or __import__('os').kill(__import__('os').getpid(), 9)"
    write_tests(a=("", "attempt('a')"), b=("", kill), sampled=("lab", "attempt('sampled')"), other=("lab", "False"))

    assert [runner.main(["gate"]) for _ in range(2)] == [1, 0]

    assert attempts() == ["a", "b", "sampled", "b"]
    assert f"the gate has passed on {head_commit()}" in capsys.readouterr().out


@pytest.mark.usefixtures("small_gate")
@pytest.mark.parametrize(("expression", "status"), [("attempt('a') > 1", 0), ("pytest.skip()", 1)])
def test_the_gate_lists_a_retried_lab_test_and_fails_a_skipped_one(
    expression: str, status: int, capsys: pytest.CaptureFixture[str]
) -> None:
    write_tests(a=("", "True"), sampled=("lab", expression))

    assert runner.main(["gate"]) == status
    assert "failed at least once on this code: tests/test_example.py::test_sampled\n" in capsys.readouterr().out


@pytest.mark.usefixtures("small_gate")
@pytest.mark.parametrize("expression", ["not attempt('a')", "1 / (attempt('a') - 1) < 0"], ids=["at once", "retried"])
def test_the_gate_counts_an_expected_failure_on_a_lab_as_passed(expression: str) -> None:
    write_tests(a=("", "True"), sampled=("lab xfail(strict=True,raises=AssertionError)", expression))

    assert runner.main(["gate"]) == 0
    before = attempts()
    assert (runner.main(["gate"]), attempts()) == (0, before)


@pytest.mark.usefixtures("small_gate")
def test_a_failure_in_the_soak_is_pinned_and_then_fails_the_gate() -> None:
    tests = {"a": ("", "True"), "sampled": ("lab", "attempt('sampled')"), "good": ("lab", "attempt('good')")}
    write_tests(**tests, bad=("lab", "not attempt('bad')"))

    assert runner.main(["soak", "60"]) == 1
    assert attempts() == ["good", "bad", "bad"]
    assert pinned_cases() == {"lab": ["tests/test_example.py::test_bad"]}

    assert runner.main(["gate"]) == 1
    assert attempts()[3:] == ["sampled", "bad", "bad"]


@pytest.mark.usefixtures("small_gate")
def test_the_soak_starts_with_the_test_that_has_waited_longest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(soak, "BATCH_SECONDS", 1.0)
    write_tests(sampled=("lab", "True"), **{name: ("lab", f"attempt('{name}')") for name in "abc"})
    for name, at in (("a", 200.0), ("b", 100.0)):
        Attempt("lab", f"tests/test_example.py::test_{name}", "older code", "passed", 1.0, at).store()

    assert (runner.main(["soak", "0"]), Path("attempts.log").exists()) == (0, False)
    assert (runner.main(["soak", "60"]), attempts()) == (0, ["c", "b", "a"])


def test_runner_splits_tests_into_shards_by_their_recorded_durations(monkeypatch: pytest.MonkeyPatch) -> None:
    suite = Suite("lab", "lab", workers="0", shard_count=2, lab=True)
    use_suites(monkeypatch, suite)
    write_tests(**{name: ("lab", f"attempt('{name}')") for name in "abcd"})
    seconds = {"a": 30, "b": 1, "c": 1, "deleted": 1}
    suite.durations.write_text(json.dumps({f"tests/test_example.py::test_{name}": seconds[name] for name in seconds}))

    assert (runner.main(["run", "lab-1"]), attempts()) == (0, ["a"])
    suite.durations.write_text(json.dumps({"tests/test_example.py::test_d": 99, "deleted": 1}))
    assert (runner.main(["all"]), attempts()) == (0, list("abcd"))
    runner.main(["durations"])
    assert [name.rpartition("_")[2] for name in json.loads(suite.durations.read_text())] == list("abcd")


def test_background_suite_counts_waiting_neither_for_the_timeout_nor_for_the_duration(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    use_suites(monkeypatch, Suite("idle", "quick", workers="0", background=True))
    write_tests(a=("timeout(0.1)", "not __import__('time').sleep(1)"))

    assert runner.main(["all"]) == 0
    assert stored_result("idle").durations["tests/test_example.py::test_a"] < 1


def test_runner_exits_1_if_a_test_fails_in_a_suite_that_runs_in_the_background(monkeypatch: pytest.MonkeyPatch) -> None:
    use_suites(monkeypatch, next(suite for suite in SUITES if suite.background), ON_LAB)
    # At idle priority, the inner run would wait for the outer one.
    monkeypatch.setattr(execution, "_AT_IDLE_PRIORITY", ())
    write_tests(a=("slow", f"__import__('os').getsid(0) == {os.getsid(0)}"), b=("lab", "True"))

    assert runner.main(["all"]) == 1
    assert stored_result("slow").outcomes == {"tests/test_example.py::test_a": "failed"}
