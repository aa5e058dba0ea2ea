"""Run ``snapshot.rollback`` for an HA guest in memory, and print its progress as the real task does.

The module can also be run with ``python -m``. Its arguments are ``DIRECTORY [json]``.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from invoke.config import Config

from pvefleet.cli.context import FleetContext
from pvefleet.cli.hangup import hangup_as_interrupt
from pvefleet.cli.on_node import empty_fleet
from pvefleet.cli.task import run_and_print
from pvefleet.cli.views.pipes import quiet_on_a_closed_pipe
from pvefleet.cli.views.progress import progress
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.journal import run_state
from pvefleet.engine.reports.runs import RunEvent, RunReport
from pvefleet.transport.environment import current_environment
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.snapshots_rollback_guest import (
    RUN,
    make_rollback,
    plan_rollback,
    world_with_three_snapshots,
)

UNDISTURBED_OUTCOME = {"run": ["qm rollback 100 three"], "state": "done", "ha": "vm: 100\n\tstate started\n\n"}
"""The outcome of the run if all of its output can be written."""


def run_rollback_with_progress(
    directory: Path, *, as_json: bool, before: Callable[[int], None] = lambda _at: None
) -> tuple[int, dict[str, object], int]:
    """Run the rollback. Return the exit code, the outcome in the run journal and cluster, and the number of events.

    Args:
        directory: the directory for the in-memory cluster.
        as_json: print the events to standard output as JSON lines.
        before: is called before each event, with the event's number.
    """
    stage = Stage(directory / "stage", world_with_three_snapshots(ha=True))
    process = stage.process("one")

    def body() -> RunReport:
        with progress(as_json=as_json) as print_event:

            def on_event(event: RunEvent) -> None:
                before(len(process.events))
                process.events.append(event)
                print_event(event)

            return runs.start(
                plan_rollback(process, make_rollback()), replace(process.run_context(), on_event=on_event), RUN
            )

    with hangup_as_interrupt():
        code = run_and_print(body, FleetContext(Config(), empty_fleet(current_environment())), None, json_lines=True)
    (known,) = journal_copies.read_runs(stage.process("two").run_context()).runs
    run_outcome = {"run": stage.guest_commands, "state": str(run_state(known.entries)), "ha": stage.world.ha.resources}
    return int(code), run_outcome, len(process.events)


if __name__ == "__main__":
    quiet_on_a_closed_pipe()
    exit_code, outcome, _ = run_rollback_with_progress(Path(sys.argv[1]), as_json="json" in sys.argv)
    Path(sys.argv[1], "became").write_text(json.dumps(outcome))
    sys.exit(exit_code)
