"""``runbook.lint``: read the runbook files and the VMIDs that earlier reports have cached. No node is contacted."""

from __future__ import annotations

from pvefleet.app.child_commands import ChildCommands
from pvefleet.app.name_cache import load_known_names
from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.fleet.fleet import Fleet
from pvefleet.runbooks.library_command import ENGLISH, library, named
from pvefleet.runbooks.lint import lint_errors, sample_values, translation_errors
from pvefleet.runbooks.report import LintReport
from pvefleet.runbooks.shellcheck_command import ShellCheck

_NO_GUESTS = f"VMIDs were not checked because no guest list is cached on this workstation. Run: {PROGRAM} guest.list"


def lint_runbooks(fleet: Fleet, commands: ChildCommands, name: str) -> LintReport:
    """Check the runbook *name*, or all runbooks if *name* is empty."""
    runbooks = [named(fleet.environment, name)] if name else list(library(fleet.environment).values())
    guests = load_known_names(fleet.environment, [fleet.cluster]).guests or None
    values = sample_values(fleet.cluster, fleet.entries)
    shellcheck = ShellCheck(fleet.environment.variables)
    errors: list[str] = []
    for versions in runbooks:
        parsed = {}
        for language, file in versions.items():
            try:
                parsed[language] = file.read()
            except UsageError as error:
                errors.append(error.message)
            else:
                errors += lint_errors(parsed[language], values, commands.parse, guests, shellcheck.warnings)
        if english := parsed.pop(ENGLISH, None):
            errors += [text for other in parsed.values() for text in translation_errors(english, other)]
    code = ExitCode.CRITICAL if errors else ExitCode.OK
    notes = [] if guests else [_NO_GUESTS]
    notes += [f"Shell commands were not checked. {shellcheck.problem}"] if shellcheck.problem else []
    return LintReport(fleet.cluster, sum(map(len, runbooks)), tuple(errors), tuple(notes), code)
