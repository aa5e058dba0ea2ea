"""Set up every test run: Hypothesis profiles, a clean environment, SIGINT handling and the rules for lab tests."""

from __future__ import annotations

import errno
import gc
import os
import signal
import sys
import time
from collections import Counter
from collections.abc import Generator
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from pvefleet.core import program

# Lab tests run `fab`, so code that runs inside pytest prints the same name. This precedes all other product imports.
program.PROGRAM = "fab"

# Load the tasks as every entry point does, because checks and journals look up their traits.
import fabfile  # noqa: E402, F401

# Use the thresholds of the command line. With Python's defaults, tests of large clusters spend most of their time in
# the garbage collector.
gc.set_threshold(250_000, 10, 50)

# Reports show times in the local time zone.
os.environ["TZ"] = "UTC"
time.tzset()

# These modules contain assertions, whose failure messages must show the compared values.
pytest.register_assert_rewrite("tests.lab.pve.captures", "tests.support")

pytest_plugins = [
    "tests.runner.plugin",
    "tests.support.real_time",
    "tests.support.advice_rules.plugin",
    "tests.support.recorded_results",
]

IN_CI = bool(os.environ.get("CI"))

_RAM_DIRECTORY = "/dev/shm"
"""In-memory clusters write and replace thousands of small files, which takes much of their time on a disk."""

_first_failure_by_file: dict[str, str] = {}
"""The name of the first test that failed in each file during this run."""

_KILL_SUMMARY_TITLES = {
    "SWEPT": "procedures, killed in memory and resumed by another process",
    "KILLED": "fab processes, killed by SIGKILL on a lab",
}

# A deadline per example would only measure the load of the machine. CI runs the same examples every time. Other runs
# try new examples and store the failures. HYPOTHESIS_PROFILE=thorough is meant for an overnight run.
_UNTIMED = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("here", _UNTIMED)
settings.register_profile("ci", _UNTIMED, derandomize=True, print_blob=True)
settings.register_profile("thorough", _UNTIMED, max_examples=5000)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "ci" if IN_CI else "here"))

# A shell starts a background job with SIGINT ignored. Restore the handler that a foreground job has.
signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--seed", action="append", type=int, help="run this history of the crash campaign; repeatable")


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main() -> Generator[None, int, int]:
    """Exit with pytest's own exit code, even if a test has run the command line in this process."""
    code = int(pytest.ExitCode.INTERNAL_ERROR)
    try:
        code = yield
        return code
    finally:
        if "pvefleet.cli.views.ending" in sys.modules:
            from pvefleet.cli.views import ending

            ending.set_exit_code(int(code))


def pytest_configure(config: pytest.Config) -> None:
    """Remove the environment variables that configure pvefleet or Python, so that they cannot affect the tests.

    PVEFLEET_LAB_CACHE is kept. A run against real nodes (--hosts) keeps all PVEFLEET_ variables, because they belong to
    the inventory under test.
    """
    if not config.getoption("hosts", None):
        for name in [name for name in os.environ if name.startswith("PVEFLEET_") and name != "PVEFLEET_LAB_CACHE"]:
            del os.environ[name]
        sys.addaudithook(block_remote_connections)
    os.environ.pop("PYTHONUNBUFFERED", None)
    if "TMPDIR" not in os.environ and can_hold_test_files(_RAM_DIRECTORY):
        os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", _RAM_DIRECTORY)


def can_hold_test_files(directory: str) -> bool:
    """Check that *directory* is writable, allows programs to run, and has more than 4 GiB free."""
    if not os.access(directory, os.W_OK):
        return False
    file_system = os.statvfs(directory)
    return not file_system.f_flag & os.ST_NOEXEC and file_system.f_bavail * file_system.f_frsize > 4 * 2**30


def block_remote_connections(event: str, arguments: tuple[Any, ...]) -> None:
    """Block traffic to other hosts, because the addresses of a simulated cluster may belong to real hosts."""
    if event in ("socket.connect", "socket.sendto"):
        address = arguments[1]
        if isinstance(address, tuple) and not str(address[0]).startswith(("127.", "::1", "localhost")):
            raise OSError(errno.ENETUNREACH, f"tests must not connect to {address[0]}")
    elif event == "subprocess.Popen" and "ping" in map(str, arguments[1][:1]):
        raise FileNotFoundError(errno.ENOENT, "tests must not run ping")


def pytest_collection_finish() -> None:
    """Exclude the collected tests from garbage collection, and make collections infrequent."""
    # On its first example, an old Hypothesis version asks the garbage collector for the referrers of its random
    # generator. The collector ignores frozen objects, so run one example before the freeze.
    settings(database=None)(given(st.none())(lambda _: None))()
    gc.freeze()
    gc.set_threshold(20_000)


def _test_file_of(nodeid: str) -> str:
    return nodeid.partition("::")[0]


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip the smoke test where no lab can run, and fail a chained test whose predecessor has failed."""
    if item.get_closest_marker("smoke"):
        from tests.runner.lab_readiness import why_no_lab

        if reason := why_no_lab():
            pytest.skip(reason)
    if item.get_closest_marker("chained") and (failed_test := _first_failure_by_file.get(_test_file_of(item.nodeid))):
        pytest.fail(f"this test continues from {failed_test}, which has failed", pytrace=False)


def kill_counts(counter_name: str) -> Counter[str]:
    """Return how many processes have been killed during a change so far, by procedure or command.

    Args:
        counter_name: ``SWEPT`` for kills in memory, ``KILLED`` for kills on a lab.
    """
    module = sys.modules.get("tests.support.sweep_sampling")
    return getattr(module, counter_name) if module else Counter()


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Stop the labs and processes that tests have shared. An xdist worker also reports its kill counts."""
    if "tests.support.labs" in sys.modules:
        from tests.support import labs

        labs.stop_shared_labs()
    if "tests.support.forked" in sys.modules:
        from tests.support import forked

        forked.stop_idle_processes()
    if hasattr(session.config, "workeroutput"):
        session.config.workeroutput["killed"] = {
            counter_name: dict(kill_counts(counter_name)) for counter_name in _KILL_SUMMARY_TITLES
        }


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Add the kill counts of an xdist worker to the totals."""
    worker_counts = getattr(node, "workeroutput", {}).get("killed", {})
    if any(worker_counts.values()):
        from tests.support import sweep_sampling

        for counter_name, counts in worker_counts.items():
            getattr(sweep_sampling, counter_name).update(counts)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print how many processes were killed in the middle of a change."""
    for counter_name, title in _KILL_SUMMARY_TITLES.items():
        if counts := kill_counts(counter_name):
            terminalreporter.section(title)
            for name, count in sorted(counts.items()):
                terminalreporter.line(f"{count:5d}  {name}")
            if not terminalreporter.config.getoption("--every-moment"):
                terminalreporter.line("This is a sample. `make test-all` tests every kill point and every step.")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Mark the shared lab for replacement after a failure. In CI, report a skipped lab test as failed."""
    report = yield
    if report.failed:
        _first_failure_by_file.setdefault(_test_file_of(item.nodeid), item.name)
        if "tests.support.labs" in sys.modules:
            from tests.support import labs

            labs.mark_lab_for_replacement()
    if IN_CI and report.skipped and not hasattr(report, "wasxfail") and item.get_closest_marker("lab"):
        report.outcome = "failed"
        report.longrepr = f"{item.nodeid} needs the lab and was skipped: {report.longrepr}"
    return report
