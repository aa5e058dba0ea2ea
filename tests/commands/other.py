"""The test records of the ``run`` and ``runbook`` commands, and of the commands without a noun."""

from __future__ import annotations

from tests.commands.record import ALONE, Command, Coverage

COMMANDS = (
    Command("alert-rules", bare_exit=0, profiles=Coverage.NOT_PLANNED),
    Command("completion", bare_exit=1, profiles=Coverage.NOT_PLANNED),
    Command("emergency", bare_exit=0, profiles=Coverage.NOT_PLANNED),
    Command("explain", bare_exit=1, profiles=Coverage.NOT_PLANNED),
    Command("parse", bare_exit=1, profiles=Coverage.NOT_PLANNED),
    Command("run.clean", bare_exit=11, profiles=Coverage.REPORT),
    Command("run.list", bare_exit=11, profiles=Coverage.REPORT),
    Command("run.pause", bare_exit=1, profiles=Coverage.NOT_PLANNED),
    Command("run.report", bare_exit=11, profiles=Coverage.NOT_PLANNED),
    Command("run.resume", bare_exit=11, profiles=Coverage.REPORT),
    Command("run.show", bare_exit=11, profiles=Coverage.REPORT),
    Command("run.undo", bare_exit=11, profiles=Coverage.REPORT),
    Command("runbook.drill", bare_exit=11, profiles={"runbook.drill": ALONE}),
    Command("runbook.lint", bare_exit=0, profiles=Coverage.NOT_PLANNED),
    Command("runbook.list", bare_exit=11, profiles=Coverage.REPORT),
    Command("runbook.print", bare_exit=1, profiles=Coverage.OWN_TEST),
    Command("runbook.rehearse", bare_exit=1, profiles=Coverage.NOT_PLANNED),
    Command("runbook.run", bare_exit=1, profiles=Coverage.OWN_TEST),
    Command("runbook.show", bare_exit=1, profiles=Coverage.OWN_TEST),
)
