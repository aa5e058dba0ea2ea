"""The pytest plugin that selects the tier and the shard, seeds the sweeps, and records each test's outcome."""

from __future__ import annotations

import json
import os
import re
import shlex
import sys
import time
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest

from tests.runner.chunks import consecutive_chunks
from tests.runner.history import Attempt, Code, passed_tests
from tests.runner.results import head_commit
from tests.runner.suites import SLOW_DIRECTORIES
from tests.support import sweep_sampling

_NOT_QUICK = frozenset({"lab", "slow", "sweep", "clocked"})
_SLOW_PREFIXES = tuple(f"{directory}/" for directory in SLOW_DIRECTORIES)
_NEEDS_ITS_FILE = ("chained", "mutations")
"""The markers of tests that depend on the tests before them in their file."""
_NO_QUICK_TEST = re.compile(rf"^pytestmark = \[?pytest\.mark\.(?:{'|'.join(sorted(_NOT_QUICK))})\b", re.MULTILINE)
_MAX_REPEAT_COMMANDS = 20
_BACKGROUND_TIMEOUT = 3600
_COMPLETE_SWEEP_TIMEOUT = 4 * 3600
_PROCESSOR_SECONDS = pytest.StashKey[float]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--every-moment", action="store_true", help="run complete sweeps instead of samples")
    parser.addoption("--sample-seed", help="the seed for the samples of sweeps (default: the current commit)")
    parser.addoption("--histories", type=int, default=0, help="the number of sampled histories of the walk")
    parser.addoption("--chunk", metavar="NUMBER/COUNT", help="run one chunk of consecutive tests; see --durations-path")
    parser.addoption("--background", action="store_true", help="extend timeouts, and measure only processor time")
    parser.addoption("--outcomes", metavar="FILE", help="write each test's outcome and duration to this JSON file")
    parser.addoption("--one-way", action="store_true", help="follow each runbook either by the tool or on paper")
    parser.addoption("--only", metavar="FILE", help="run only the tests whose IDs this file lists, one on each line")
    parser.addoption("--list-tests", metavar="FILE", help="write the IDs of the selected tests to this file")
    parser.addoption("--suite", help="store each test's outcome as a result of this suite")
    parser.addoption("--skip-passed", action="store_true", help="with --suite, leave out what has passed on this code")


def pytest_configure(config: pytest.Config) -> None:
    """Select the quick tests unless the command line selects tests by path, marker, keyword or last failure."""
    option = config.option
    paths = {(config.invocation_params.dir / argument).resolve() for argument in config.args}
    selects = option.markexpr or option.keyword or config.getoption("lf", False)
    if not selects and paths <= {config.rootpath, config.rootpath / "tests"}:
        option.markexpr = "quick"
    if option.markexpr == "quick":
        option.ignore = [*(option.ignore or ()), *(str(config.rootpath / path) for path in SLOW_DIRECTORIES)]
    option.sample_seed = option.sample_seed or head_commit()
    sweep_sampling.SAMPLING.complete = option.every_moment
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Outcomes(config))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keep the quick suite from importing a file whose tests are all marked for another suite."""
    is_test_file = collection_path.name.startswith("test_") and collection_path.suffix == ".py"
    if config.option.markexpr == "quick" and is_test_file and _NO_QUICK_TEST.search(collection_path.read_text()):
        return True
    return None


def pytest_report_header(config: pytest.Config) -> str:
    return f"markers: {config.option.markexpr or 'any'}; sample seed: {config.option.sample_seed}"


def pytest_itemcollected(item: pytest.Item) -> None:
    if _NOT_QUICK.isdisjoint(marker.name for marker in item.iter_markers()):
        item.add_marker("slow" if item.nodeid.startswith(_SLOW_PREFIXES) else "quick")
    if item.config.option.every_moment:
        item.add_marker(pytest.mark.timeout(_COMPLETE_SWEEP_TIMEOUT), append=False)
    elif item.config.option.background:
        item.add_marker(pytest.mark.timeout(_BACKGROUND_TIMEOUT), append=False)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    option = config.option
    if option.chunk:
        number, count = map(int, option.chunk.split("/"))
        path = Path(option.durations_path)
        durations = json.loads(path.read_text()) if path.exists() else {}
        chunks = list(consecutive_chunks([item.nodeid for item in items], durations, count))
        _keep(config, items, set(chunks[number - 1]))
    if option.only:
        _keep(config, items, _with_their_files(items, set(Path(option.only).read_text().splitlines())))
    if option.list_tests:
        Path(option.list_tests).write_text("".join(f"{item.nodeid}\n" for item in items))
    if option.skip_passed:
        remaining = {item.nodeid for item in items} - passed_tests(option.suite, Code.of_working_tree())
        if items and not remaining:
            # Without this file, a run without tests is an error.
            Path(f"{option.outcomes}.passed").touch()
        _keep(config, items, _with_their_files(items, remaining))


def _keep(config: pytest.Config, items: list[pytest.Item], selected: set[str]) -> None:
    config.hook.pytest_deselected(items=[item for item in items if item.nodeid not in selected])
    items[:] = [item for item in items if item.nodeid in selected]


def _with_their_files(items: list[pytest.Item], selected: set[str]) -> set[str]:
    """Return *selected* and the tests on which those tests depend."""
    dependent = [item for item in items if any(map(item.get_closest_marker, _NEEDS_ITS_FILE))]
    files = {item.path for item in dependent if item.nodeid in selected}
    return selected | {item.nodeid for item in dependent if item.path in files}


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    is_sweep = item.get_closest_marker("sweep") is not None
    sweep_sampling.SAMPLING.seed = f"{item.config.option.sample_seed} {item.nodeid}" if is_sweep else None


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> None:
    item.stash[_PROCESSOR_SECONDS] = _processor_seconds()


def _processor_seconds() -> float:
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if item.config.option.background:
        # The elapsed time would include the time that the test has left to the labs.
        report.duration = _processor_seconds() - item.stash[_PROCESSOR_SECONDS]
        item.stash[_PROCESSOR_SECONDS] += report.duration
    if item.get_closest_marker("chained"):
        # The test can only be repeated with the tests before it in its file.
        report.repeat = item.nodeid.partition("::")[0]
    return report


class Outcomes:
    """Collects the reports of all workers."""

    def __init__(self, config: pytest.Config) -> None:
        self._option = config.option
        self._tests: dict[str, dict[str, Any]] = {}
        self._code = Code.of_working_tree() if config.option.suite else None

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            self._tests[report.nodeid] = {"outcome": "failed", "seconds": 0.0, "repeat": report.nodeid}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        repeat = getattr(report, "repeat", report.nodeid)
        test = self._tests.setdefault(report.nodeid, {"outcome": "passed", "seconds": 0.0, "repeat": repeat})
        test["seconds"] += report.duration
        if report.failed or test["outcome"] == "passed":
            # pytest reports an expected failure as skipped.
            test["outcome"] = "passed" if report.skipped and hasattr(report, "wasxfail") else report.outcome
        if self._code and report.when == "teardown":
            code, seconds = self._code.of_test(report.nodeid), round(test["seconds"], 2)
            Attempt(self._option.suite, report.nodeid, code, test["outcome"], seconds, time.time()).store()

    def pytest_sessionfinish(self) -> None:
        if self._option.outcomes:
            Path(self._option.outcomes).write_text(json.dumps(self._tests))

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        failed = list(dict.fromkeys(test["repeat"] for test in self._tests.values() if test["outcome"] == "failed"))
        if not failed:
            return
        command = [
            os.path.relpath(Path(sys.executable).with_name("pytest")),
            f"--sample-seed={self._option.sample_seed}",
        ]
        if self._option.every_moment:
            command += ["--every-moment"]
        if self._option.histories:
            command += [f"--histories={self._option.histories}"]
        if self._option.one_way:
            command += ["--one-way"]
        if os.environ.get("CI"):
            # This variable selects the examples of hypothesis.
            command.insert(0, "CI=true")
        terminalreporter.section("commands that repeat the failures")
        for test in failed[:_MAX_REPEAT_COMMANDS]:
            terminalreporter.line(shlex.join([*command, test]))
