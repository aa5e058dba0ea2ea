"""The scenario of each procedure, by its name in journals. The records in ``tests/commands`` define them."""

from tests.commands.table import COMMANDS

CHANGES = {change.procedure.name: change for command in COMMANDS for change in command.changes}
