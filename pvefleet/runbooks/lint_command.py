"""``runbook.lint``: reads the files, and what earlier reports have left of the guests' numbers. No node is asked."""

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
    """Return the mistakes of one runbook, or of all."""
    every = [named(fleet.environment, name)] if name else list(library(fleet.environment).values())
    guests = known_names(fleet.environment, [fleet.cluster]).guests or None
    values = sample_values(fleet.cluster, fleet.entries)
    found: list[str] = []
    for versions in every:
        read = {}
        for language, file in versions.items():
            try:
                read[language] = file.read()
            except UsageError as error:
                found.append(error.message)
            else:
                found += mistakes(read[language], values, commands.read, guests)
        if english := read.pop(ENGLISH, None):
            found += [text for other in read.values() for text in differences(english, other)]
    code = ExitCode.CRITICAL if found else ExitCode.OK
    return LintReport(fleet.cluster, sum(map(len, every)), tuple(found), () if guests else (_NO_GUESTS,), code)
