"""What holds for every test: hypothesis, a clean environment, interrupts, and no lab test left out in CI."""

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

# As in the command line: with Python's default thresholds, tests of large clusters spend their time in the collector.
gc.set_threshold(250_000, 10, 50)

# Screens show times in the local zone.
os.environ["TZ"] = "UTC"
time.tzset()

# What they find has to be seen where they fail.
pytest.register_assert_rewrite("tests.lab.pve.holding", "tests.support")

pytest_plugins = ["tests.runner.plugin", "tests.support.real_time"]

IN_CI = bool(os.environ.get("CI"))

_MEMORY = "/dev/shm"
"""Stages write and replace thousands of small files: on a disk that takes a good part of their time."""

_failed_in: dict[str, str] = {}
"""The first test of each file that has failed in this run."""

_KILLED = {
    "SWEPT": "procedures, killed in memory and taken up by another process",
    "KILLED": "fab processes, killed by SIGKILL on a lab",
}

# A deadline per example only measures how busy the machine is. CI looks at the same examples every time; elsewhere new
# ones are tried and failures kept, and HYPOTHESIS_PROFILE=thorough is for a quiet night.
_UNTIMED = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("here", _UNTIMED)
settings.register_profile("ci", _UNTIMED, derandomize=True, print_blob=True)
settings.register_profile("thorough", _UNTIMED, max_examples=5000)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "ci" if IN_CI else "here"))

# A job in the background of a shell is started with interrupts ignored; here they count as at a terminal.
signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--seed", action="append", type=int, help="run this history of the crash campaign; repeatable")


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main() -> Generator[None, int, int]:
    """End with pytest's own exit code: even if a test has started the command line in this process."""
    code = int(pytest.ExitCode.INTERNAL_ERROR)
    try:
        code = yield
        return code
    finally:
        if "pvefleet.views.ending" in sys.modules:
            from pvefleet.views import ending

            ending.set_exit_code(int(code))


def pytest_configure(config: pytest.Config) -> None:
    """Forget what steers the tool or Python: whoever runs the tests may have set it, and the tests must not notice.

    The lab's cache may stay; and a suite for real nodes (--hosts) is about the very inventory that is named there.
    """
    if not config.getoption("hosts", None):
        for name in [name for name in os.environ if name.startswith("PVEFLEET_") and name != "PVEFLEET_LAB_CACHE"]:
            del os.environ[name]
        sys.addaudithook(stay_here)
    os.environ.pop("PYTHONUNBUFFERED", None)
    if "TMPDIR" not in os.environ and has_room(_MEMORY):
        os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", _MEMORY)


def has_room(folder: str) -> bool:
    """Can the tests' files lie there? Some of them are programs."""
    if not os.access(folder, os.W_OK):
        return False
    found = os.statvfs(folder)
    return not found.f_flag & os.ST_NOEXEC and found.f_bavail * found.f_frsize > 4 * 2**30


def stay_here(event: str, arguments: tuple[Any, ...]) -> None:
    """Let no test reach another machine: the addresses of made-up clusters may be somebody's."""
    if event in ("socket.connect", "socket.sendto"):
        address = arguments[1]
        if isinstance(address, tuple) and not str(address[0]).startswith(("127.", "::1", "localhost")):
            raise OSError(errno.ENETUNREACH, f"no test talks to {address[0]}")
    elif event == "subprocess.Popen" and "ping" in map(str, arguments[1][:1]):
        raise FileNotFoundError(errno.ENOENT, "no test asks another machine for a sign of life")


def pytest_collection_finish() -> None:
    """Keep ten thousand collected tests out of every search for garbage, and search rarely."""
    # With its first example an old hypothesis asks the collector who holds its generator, and that sees nothing frozen.
    settings(database=None)(given(st.none())(lambda _: None))()
    gc.freeze()
    gc.set_threshold(20_000)


def _file(nodeid: str) -> str:
    return nodeid.partition("::")[0]


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip the smoke test where no lab can run, and fail a chained test whose predecessor has failed."""
    if item.get_closest_marker("smoke"):
        from tests.runner.lab_readiness import why_no_lab

        if reason := why_no_lab():
            pytest.skip(reason)
    if item.get_closest_marker("chained") and (broken := _failed_in.get(_file(item.nodeid))):
        pytest.fail(f"this test continues from {broken}, which has failed", pytrace=False)


def killed(where: str) -> Counter[str]:
    """How many processes were killed in the middle of a change so far; empty where there were none.

    Args:
        where: ``SWEPT`` for those in memory, ``KILLED`` for those on a lab.
    """
    module = sys.modules.get("tests.support.swept")
    return getattr(module, where) if module else Counter()


def pytest_sessionfinish(session: pytest.Session) -> None:
    """End the processes that tests have shared, where any did; a worker hands over how many it has killed."""
    for name in ("labs", "forked"):
        if (module := sys.modules.get(f"tests.support.{name}")) is not None:
            module.end()
    if hasattr(session.config, "workeroutput"):
        session.config.workeroutput["killed"] = {where: dict(killed(where)) for where in _KILLED}


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Add up how many the workers have killed."""
    theirs = getattr(node, "workeroutput", {}).get("killed", {})
    if any(theirs.values()):
        import tests.support.swept as ours

        for where, counts in theirs.items():
            getattr(ours, where).update(counts)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print how many processes were killed in the middle of a change."""
    for where, title in _KILLED.items():
        if counts := killed(where):
            terminalreporter.section(title)
            for name, count in sorted(counts.items()):
                terminalreporter.line(f"{count:5d}  {name}")
            if not terminalreporter.config.getoption("--every-moment"):
                terminalreporter.line("a sample: `make test-all` takes every moment and every step")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Replace a lab on which a test has failed. In CI one that was skipped has failed: there has to be a lab."""
    report = yield
    if report.failed:
        _failed_in.setdefault(_file(item.nodeid), item.name)
        if (labs := sys.modules.get("tests.support.labs")) is not None:
            labs.replace_later()
    if IN_CI and report.skipped and not hasattr(report, "wasxfail") and item.get_closest_marker("lab"):
        report.outcome = "failed"
        report.longrepr = f"{item.nodeid} needs the lab and was skipped: {report.longrepr}"
    return report
