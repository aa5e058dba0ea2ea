"""Runs the acceptance suite of tests/acceptance against nodes of hosts.toml, as a process of its own."""

from __future__ import annotations

import importlib.util
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from xml.etree import ElementTree

from pvefleet.cluster.preflight import SuiteOutcome, SuiteTest
from pvefleet.core.errors import UsageError
from pvefleet.fleet.environment import current
from pvefleet.fleet.places import hosts_toml, project_root

_SUITE = "tests/acceptance"
_SECONDS = 900.0
_RAN = (0, 1)
"""pytest's exit codes where every test was run: all passed, or some failed."""
_NAME = re.compile(r"test_(?P<test>\w+)(?:\[(?P<parameters>.*)\])?")


def run_suite(names: Sequence[str]) -> tuple[SuiteTest, ...]:
    """Return what became of each test on each of the nodes called *names*."""
    if not importlib.util.find_spec("testinfra"):
        raise UsageError(
            "the acceptance suite requires pytest-testinfra, which is not installed",
            hint="install it with pipx inject pvefleet pytest-testinfra, or with pip install pytest-testinfra",
        )
    root, environment = project_root(), current()
    # It runs in our tree, where `import parsers` finds ours, and no settings of a project that we are installed in.
    variables = {**environment.variables, "PVEFLEET_HOSTS": str(hosts_toml(environment))}
    hosts = ",".join(f"fabric://{name}" for name in names)
    with tempfile.TemporaryDirectory(prefix="pvefleet-") as folder:
        results = Path(folder) / "results.xml"
        argv = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", _SUITE]
        argv += ["-c", os.devnull, f"--rootdir={root}", f"--confcutdir={_SUITE}"]
        argv += [f"--hosts={hosts}", f"--junit-xml={results}"]
        done = subprocess.run(
            argv, cwd=root, env=variables, capture_output=True, text=True, timeout=_SECONDS, check=False
        )
        if done.returncode not in _RAN:
            said = (done.stderr or done.stdout).strip().splitlines()
            why = said[-1] if said else f"pytest exited with code {done.returncode}"
            raise UsageError(f"cannot run the acceptance suite: {why}")
        return tuple(_tests(ElementTree.parse(results).getroot()))


def _tests(document: ElementTree.Element) -> Iterator[SuiteTest]:
    outcomes = {"failure": SuiteOutcome.FAILED, "error": SuiteOutcome.FAILED, "skipped": SuiteOutcome.SKIPPED}
    for case in document.iter("testcase"):
        match = _NAME.fullmatch(case.get("name", ""))
        parameters = (match["parameters"] or "").split("-") if match else []
        node = next((one.removeprefix("fabric://") for one in parameters if one.startswith("fabric://")), "")
        others = [one for one in parameters if not one.startswith("fabric://")]
        words = " ".join([match["test"].replace("_", " ") if match else case.get("name", ""), *others])
        ended = next((child for child in case if child.tag in outcomes), None)
        message = "" if ended is None else (ended.get("message") or "").partition("\n")[0]
        yield SuiteTest(node, words, SuiteOutcome.PASSED if ended is None else outcomes[ended.tag], message)
