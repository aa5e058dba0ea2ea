"""Run the suite in tests/acceptance against nodes of hosts.toml, in a separate process."""

from __future__ import annotations

import importlib.util
import os
import re
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NoReturn
from xml.etree import ElementTree

from pvefleet.core.errors import UsageError
from pvefleet.core.report import SuiteOutcome, SuiteTest
from pvefleet.transport.environment import current_environment
from pvefleet.transport.paths import project_root, require_hosts_toml

_SUITE = "tests/acceptance"
_SECONDS = 900.0
_RAN = (0, 1)
"""pytest's exit codes after all tests have run, whether they passed or failed."""
_NAME = re.compile(r"test_(?P<test>\w+)(?:\[(?P<parameters>.*)\])?")


def run_suite(names: Sequence[str]) -> tuple[SuiteTest, ...]:
    """Return the result of each test on each of the nodes in *names*."""
    if not importlib.util.find_spec("testinfra"):
        raise UsageError(
            "the acceptance suite requires pytest-testinfra, which is not installed",
            hint="install it with pipx inject pvefleet pytest-testinfra, or with pip install pytest-testinfra",
        )
    root, environment = project_root(), current_environment()
    # Run in our own tree, so that `import parsers` finds our package and no enclosing project's settings apply.
    variables = {**environment.variables, "PVEFLEET_HOSTS": str(require_hosts_toml(environment))}
    hosts = ",".join(f"fabric://{name}" for name in names)
    with tempfile.TemporaryDirectory(prefix="pvefleet-") as directory:
        results = Path(directory) / "results.xml"
        argv = [*_pytest_argv(_SUITE), f"--hosts={hosts}", f"--junit-xml={results}"]
        result = subprocess.run(
            argv, cwd=root, env=variables, capture_output=True, text=True, timeout=_SECONDS, check=False
        )
        if result.returncode not in _RAN:
            lines = (result.stderr or result.stdout).strip().splitlines()
            reason = lines[-1] if lines else f"pytest exited with code {result.returncode}"
            raise UsageError(f"cannot run the acceptance suite: {reason}")
        return tuple(_tests(ElementTree.parse(results).getroot()))


def run_conformance_suite(arguments: Sequence[str]) -> NoReturn:
    """Run the conformance suite in the current directory, and exit."""
    if not importlib.util.find_spec("testinfra"):
        sys.exit("the suite requires pytest-testinfra. Install it with: pip install pytest-testinfra")
    argv = [*_pytest_argv(f"{_SUITE}/conformance"), "-o", f"pythonpath={shlex.quote(str(project_root()))}"]
    # pytest replaces this process, so that Ctrl-C leaves it the time to clean up.
    os.execv(argv[0], [*argv, "--tb=short", "-rN", *arguments])


def _pytest_argv(directory: str) -> list[str]:
    root = project_root()
    isolation = ("-c", os.devnull, f"--rootdir={root}", f"--confcutdir={root / _SUITE}", "-p", "no:cacheprovider")
    return [sys.executable, "-m", "pytest", "-q", str(root / directory), *isolation]


def _tests(document: ElementTree.Element) -> Iterator[SuiteTest]:
    outcomes = {"failure": SuiteOutcome.FAILED, "error": SuiteOutcome.FAILED, "skipped": SuiteOutcome.SKIPPED}
    for case in document.iter("testcase"):
        match = _NAME.fullmatch(case.get("name", ""))
        parameters = (match["parameters"] or "").split("-") if match else []
        node = next(
            (parameter.removeprefix("fabric://") for parameter in parameters if parameter.startswith("fabric://")), ""
        )
        others = [parameter for parameter in parameters if not parameter.startswith("fabric://")]
        title = " ".join([match["test"].replace("_", " ") if match else case.get("name", ""), *others])
        ended = next((child for child in case if child.tag in outcomes), None)
        message = "" if ended is None else (ended.get("message") or "").partition("\n")[0]
        yield SuiteTest(node, title, SuiteOutcome.PASSED if ended is None else outcomes[ended.tag], message)
