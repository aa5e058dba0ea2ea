"""The table at the end of the suite. Only versions, test names and fixed skip reasons enter it, so it can be shared."""

from __future__ import annotations

import platform

import pytest

from pvefleet.core.release import VERSION


class ResultTable:
    """A pytest plugin. *versions* has the Proxmox VE version of each node."""

    def __init__(self) -> None:
        self.versions: list[str] = []
        self._results: dict[str, str] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        title = report.nodeid.rpartition("::test_")[2].replace("_", " ").replace("[", " [")
        if report.failed:
            self._results[title] = "FAILED" if report.when == "call" else f"FAILED in {report.when}"
        elif report.skipped:
            self._results[title] = f"skipped: {report.longrepr[2].removeprefix('Skipped: ')}"
        elif report.when == "call":
            self._results[title] = "passed"

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if not self._results:
            return
        terminalreporter.section("result, without names or addresses")
        write, width = terminalreporter.write_line, max(map(len, self._results))
        write(f"pvefleet {VERSION}, Python {platform.python_version()} on {platform.system()}")
        write(f"nodes: {len(self.versions)}, Proxmox VE {', '.join(sorted(set(self.versions)))}")
        for title, result in self._results.items():
            write(f"{title:<{width}}  {result}")
