"""The backup before a risky change. Every reachable node makes one, named after the run, before the first step."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from pvefleet.core.errors import Refused
from pvefleet.core.node import CommandResult, Node
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.core.remote_files import run_script
from pvefleet.engine import guard
from pvefleet.engine.lease import Lease
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.run_context import RunContext

_BACKUP_TIMEOUT = 60.0
_CALL = "import sys\nprint(json.dumps(keep(sys.argv[1], sys.argv[2], *map(int, sys.argv[3:]))))\n"


def backup_program() -> str:
    """Return the Python program that makes the backup on a node. Its arguments are those of its function ``keep``."""
    return python_program("pvefleet.features.recovery.backup.backup_on_node", _CALL)


def back_up_nodes(procedure: Procedure[Any], context: RunContext, run_lease: Lease, holders: Sequence[Node]) -> None:
    """Back up the configuration of every node that holds the lease. Raise Refused if a backup fails."""
    text = guard.backup_script(backup_program())

    def work(node: Node) -> CommandResult:
        return run_script(node, text, *run_lease.arguments(), procedure.name, timeout=_BACKUP_TIMEOUT)

    for outcome in context.on_nodes(work, holders, _BACKUP_TIMEOUT):
        result = outcome.value
        if result is None:
            why = outcome.error.message if outcome.error else f"timed out after {_BACKUP_TIMEOUT:g} s"
        elif result.exit != 0:
            why = (result.error_text.strip() or result.text.strip()).rpartition("\n")[2]
        else:
            continue
        raise Refused(f"cannot back up the configuration of {outcome.node}: {why}", hint="no changes were made")
