"""A node returns with the lease of a run whose end it has missed."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import Refused
from pvefleet.engine import journal_copies, lease
from pvefleet.engine.journal import FORMAT, TAKEN, Entry, Header
from pvefleet.engine.lease import Lease
from pvefleet.engine.logbook import Logbook
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.stale_leases import take_lease
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World

OLD, NEW, OWNER, TIME = "20261121-032104-0001", "20261121-032104-0002", "root@workstation", "2026-11-21T03:21:04Z"
HEADER = Header(FORMAT, OLD, "guest.restore", "lab", "{}", "{}", ("pve01", "pve02"), OWNER, TIME)


def with_old_lease(directory: Path, state: str | None, epoch: int = 1) -> RunContext:
    """Return a cluster in which pve02 holds the old lease, and only the journal on pve01 has the run's *state*."""
    stage = Stage(directory, World(2))
    context = stage.process("one").run_context()
    lease.take(Lease(OLD, epoch, OWNER), [context.nodes["pve02"]], context.on_nodes, quorate=())
    if state:
        runs = stage.root / "nodes/pve01/pvefleet/runs"
        journal_copies.write_header(runs, HEADER)
        journal_copies.append_entries(runs, OLD, [Entry(1, 1, TIME, "", state)])
    return context


def leases(context: RunContext) -> dict[str, str]:
    return {held.node: held.run for held in journal_copies.read_runs(context).leases}


def start_change(context: RunContext) -> tuple[str, ...]:
    return take_lease(Lease(NEW, 1, OWNER), list(context.nodes.values()), context, quorate=("pve01",)).notes


def run_runbook_command(context: RunContext) -> object:
    return Logbook(context, replace(HEADER, id=NEW), 1, [], set()).run("pve02", "echo done", name="1", seconds=60)


@pytest.mark.parametrize("state", [RunState.DONE, RunState.PARTLY])
def test_a_change_releases_the_lease_of_a_closed_run(tmp_path: Path, state: RunState) -> None:
    context = with_old_lease(tmp_path, state)

    assert start_change(context) == (f"released the stale lease of run {OLD}, which is closed",)
    assert leases(context) == {"pve01": NEW, "pve02": NEW}


def test_a_runbook_command_releases_the_lease_of_a_closed_run(tmp_path: Path) -> None:
    context = with_old_lease(tmp_path, RunState.DONE)

    assert (run_runbook_command(context), leases(context)) == ((0, ["done"]), {})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("state", "epoch"),
    [(TAKEN, 1), (RunState.STUCK, 1), (None, 1), (RunState.PARTLY, 2)],
    ids=["running", "stuck", "journal unknown", "undo is starting"],
)
def test_the_lease_of_a_run_that_may_be_open_is_kept(tmp_path: Path, state: str | None, epoch: int) -> None:
    context = with_old_lease(tmp_path, state, epoch)

    for action in (start_change, run_runbook_command):
        with pytest.raises(Refused, match=f"has locked the cluster: run {OLD}"):
            action(context)

    assert leases(context) == {"pve02": OLD}
