"""Check that a ``cluster-lost`` run survives the change of cluster identity and never overwrites a running member."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from pvefleet.core.fingerprint import UNKNOWN_FINGERPRINT, ClusterFingerprint, ClusterMatch
from pvefleet.engine import journal_copies
from pvefleet.engine.journal import FORMAT, RUNBOOK, Header
from pvefleet.engine.logbook import Logbook
from pvefleet.features.runbooks.list_show_print_command import printable_runbook
from tests.support.drain_stage import make_drain_world
from tests.support.fleets import fleet_of
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.runbook_shell import Shell

NODES = ("pve01", "pve02", "pve03")
FRESH = ClusterFingerprint("", ("f" * 64,))


@pytest.mark.parametrize(
    ("rebuilds", "started_with", "nodes_have_journal", "same_cluster"),
    [
        pytest.param(True, FRESH, True, True, id="started-on-new-installations"),
        pytest.param(True, UNKNOWN_FINGERPRINT, True, True, id="started-without-nodes"),
        pytest.param(True, UNKNOWN_FINGERPRINT, False, False, id="a-live-cluster-that-never-saw-the-run"),
        pytest.param(False, FRESH, True, False, id="another-runbook"),
    ],
)
def test_run_of_a_cluster_rebuild_runbook_is_attributed_to_the_new_cluster_only_if_its_nodes_have_the_journal(
    tmp_path: Path, rebuilds: bool, started_with: ClusterFingerprint, nodes_have_journal: bool, same_cluster: bool
) -> None:
    context = Stage(tmp_path, World(3)).process("one").run_context()
    options, started = json.dumps({"rebuilds": rebuilds}), "2026-11-21T03:21:04Z"
    header = Header(
        FORMAT,
        "20261121-032104-0001",
        RUNBOOK,
        context.cluster,
        options,
        "{}",
        NODES,
        "me",
        started,
        fingerprint=started_with,
    )
    Logbook(context, header, 1, [], set() if nodes_have_journal else set(NODES)).note("1", "intent")

    known = journal_copies.read_runs(context)

    (run,) = (*known.runs, *known.foreign_runs)
    assert run.judgement.match is (ClusterMatch.SAME if same_cluster else ClusterMatch.ANOTHER)


def test_printed_cluster_lost_runbook_does_not_touch_config_db_while_corosync_is_active(tmp_path: Path) -> None:
    (page,) = printable_runbook(fleet_of(make_drain_world()), "cluster-lost", settings=(), language="en").copies
    lines = [command.line for step in page.steps for command in step.native if "config.db" in command.line]
    shell = Shell(tmp_path)
    shell.program("systemctl", 'echo "$@"')

    results = [shell.run(line) for line in lines]

    assert [(result.returncode, result.stdout) for result in results] == [(1, "-q is-active corosync\n")] * len(NODES)
