"""``runbook.lint``: read the runbook files and the VMIDs that earlier reports have cached. No node is contacted."""

from __future__ import annotations

import json
import shutil
import subprocess
import tempfile
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.name_cache import load_known_names
from pvefleet.core import failure_reason
from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.features.runbooks.library_command import ENGLISH, library, named
from pvefleet.features.runbooks.lint import ShellWarning, lint_errors, sample_values, translation_errors
from pvefleet.features.runbooks.protection import unverified_protections
from pvefleet.features.runbooks.report import LintReport

_NO_GUESTS = f"VMIDs were not checked because no guest list is cached on this workstation. Run: {PROGRAM} guest.list"
_TIMEOUT_SECONDS = 120.0
_ABOUT_CONSTANTS = ("SC2043", "SC2050", "SC2078", "SC2157", "SC2170", "SC2194")
"""Warnings about a constant where a script would have a variable. In a rendered command, it is a template value."""
_OPTIONS = ("--norc", "--format=json1", "--shell=dash", "--severity=warning", f"--exclude={','.join(_ABOUT_CONSTANTS)}")
"""A run passes each line to its own /bin/sh, which is dash on a node."""


def lint_runbooks(fleet: Fleet, commands: ChildCommands, name: str) -> LintReport:
    """Check the runbook *name*, or all runbooks if *name* is empty."""
    runbooks = [named(fleet.environment, name)] if name else list(library(fleet.environment).values())
    guests = load_known_names(fleet.environment, [fleet.cluster]).guests or None
    values = sample_values(fleet.cluster, fleet.entries)
    shellcheck = ShellCheck(fleet.environment.variables)
    errors: list[str] = []
    unverified: list[str] = []
    for versions in runbooks:
        parsed = {}
        for language, file in versions.items():
            try:
                parsed[language] = file.read()
            except UsageError as error:
                errors.append(error.message)
            else:
                errors += lint_errors(parsed[language], values, commands.parse, guests, shellcheck.warnings)
                unverified += unverified_protections(parsed[language])
        if english := parsed.pop(ENGLISH, None):
            errors += [text for other in parsed.values() for text in translation_errors(english, other)]
    code = ExitCode.CRITICAL if errors else ExitCode.OK
    notes = [*dict.fromkeys(unverified), *([] if guests else [_NO_GUESTS])]
    notes += [f"Shell commands were not checked. {shellcheck.problem}"] if shellcheck.problem else []
    return LintReport(fleet.cluster, sum(map(len, runbooks)), tuple(dict.fromkeys(errors)), tuple(notes), code)


@dataclass
class ShellCheck:
    """Checks each distinct command once. If ShellCheck is missing or fails, *problem* says so."""

    variables: Mapping[str, str]
    problem: str = ""
    _checked: dict[str, list[ShellWarning]] = field(default_factory=dict)

    def warnings(self, lines: Collection[str]) -> list[ShellWarning]:
        """Return the warnings for the command *lines*."""
        if not self.problem and (new_lines := [line for line in lines if line not in self._checked]):
            try:
                self._check(new_lines)
            except (OSError, ValueError, KeyError, subprocess.TimeoutExpired) as error:
                reason = "timed out" if isinstance(error, subprocess.TimeoutExpired) else error
                self.problem = f"ShellCheck failed: {reason}"
        return [warning for line in lines for warning in self._checked.get(line, ())]

    def _check(self, lines: list[str]) -> None:
        program = shutil.which("shellcheck", path=self.variables.get("PATH"))
        if program is None:
            self.problem = "ShellCheck is not installed (Debian package: shellcheck)"
            return
        scripts = {str(number): line for number, line in enumerate(lines)}
        with tempfile.TemporaryDirectory(prefix="pvefleet-lint-") as directory:
            for name, line in scripts.items():
                Path(directory, name).write_text(f"{line}\n", encoding="utf-8")
            result = subprocess.run(
                (Path(program).absolute(), *_OPTIONS, *scripts),
                cwd=directory,
                env=self.variables,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=_TIMEOUT_SECONDS,
                check=False,
            )
        if result.returncode not in (0, 1) or not result.stdout:
            message = failure_reason.last_message(result.stderr.decode(errors="replace").splitlines())
            raise ValueError(message or f"exit status {result.returncode}")
        found: dict[str, list[ShellWarning]] = {line: [] for line in lines}
        for comment in json.loads(result.stdout)["comments"]:
            line = scripts[comment["file"]]
            found[line].append(ShellWarning(line, f"SC{comment['code']}", comment["message"]))
        self._checked |= found
