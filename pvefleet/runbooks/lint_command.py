"""``runbook.lint``: read the runbook files and the VMIDs that earlier reports have cached. No node is contacted."""

from __future__ import annotations

from pvefleet.app.known_names import known_names
from pvefleet.app.own_commands import OwnCommands
from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.fleet.fleet import Fleet
from pvefleet.runbooks.library_command import ENGLISH, library, named
from pvefleet.runbooks.lint import differences, mistakes, sample_values
from pvefleet.runbooks.report import LintReport

_NO_GUESTS = f"VMIDs were not checked because no guest list is cached on this workstation. Run: {PROGRAM} guest.list"


def lint(fleet: Fleet, commands: OwnCommands, name: str) -> LintReport:
    """Check the runbook *name*, or all runbooks if *name* is empty."""
    runbooks = [named(fleet.environment, name)] if name else list(library(fleet.environment).values())
    guests = known_names(fleet.environment, [fleet.cluster]).guests or None
    values = sample_values(fleet.cluster, fleet.entries)
    errors: list[str] = []
    for versions in runbooks:
        parsed = {}
        for language, file in versions.items():
            try:
                parsed[language] = file.read()
            except UsageError as error:
                errors.append(error.message)
            else:
                errors += mistakes(parsed[language], values, commands.read, guests)
        if english := parsed.pop(ENGLISH, None):
            errors += [text for other in parsed.values() for text in differences(english, other)]
    code = ExitCode.CRITICAL if errors else ExitCode.OK
    return LintReport(fleet.cluster, sum(map(len, runbooks)), tuple(errors), () if guests else (_NO_GUESTS,), code)
