"""Check that the current version can resume and undo the interrupted runs of each release, and use its backups."""

from __future__ import annotations

import json
import os
import shutil
from collections import Counter
from dataclasses import asdict
from pathlib import Path

import pytest

from pvefleet.engine import journal_copies, runs
from pvefleet.engine.codec import encode
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.recovery.backup.backup_on_node import keep
from tests.commands.cluster import CHAIN
from tests.commands.record import Change
from tests.released.changes import CHANGES
from tests.released.files import RELEASE_DIRECTORIES
from tests.released.journals import (
    RUN,
    InterruptedRun,
    cluster_state,
    command_counts,
    install_run_files,
    plan_and_run,
    run_until_killed,
)
from tests.released.write import LOCAL
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.certificates import fingerprint
from tests.support.interrupted_runs import resume_open_run
from tests.support.node_files import populate_node_root
from tests.support.procedures import PROCEDURES

INTERRUPTED_RUN_FILES = sorted(
    (path for release in RELEASE_DIRECTORIES for path in (release / "runs").iterdir()), key=lambda path: path.name
)
_UNINTERRUPTED: dict[tuple[str, str, bool], tuple[str, Counter[str]]] = {}
for_each_release = pytest.mark.parametrize("release", RELEASE_DIRECTORIES, ids=lambda path: path.name)


def cluster_with_interrupted_run(directory: Path, interrupted: InterruptedRun) -> Stage:
    """Return a cluster in the state in which the run was killed, with the files that the release had written."""
    stage = interrupted.change.stage(directory)
    run_until_killed(stage, interrupted.change)
    install_run_files(stage, interrupted)
    return stage


def uninterrupted_result(directory: Path, change: Change, *, is_older: bool) -> tuple[str, Counter[str]]:
    """Return the final state and the commands of a complete run. Releases with the same options share one run."""
    key = (change.procedure.name, json.dumps(encode(change.procedure)), is_older)
    if key not in _UNINTERRUPTED:
        stage = change.stage(directory)
        plan_and_run(stage.process("one"), change)
        stage.process("idle").pause(60)
        _UNINTERRUPTED[key] = cluster_state(stage), command_counts(stage)
    return _UNINTERRUPTED[key]


def test_every_procedure_has_a_scenario_in_the_release_compatibility_table() -> None:
    # The nodes carry out an emergency shutdown, so there is no process of the engine to kill.
    assert {*CHANGES, "cluster.shutdown --emergency"} == set(PROCEDURES)


@pytest.mark.slow
@pytest.mark.parametrize("path", INTERRUPTED_RUN_FILES, ids=lambda path: f"{path.parent.parent.name} {path.stem}")
def test_resuming_a_run_of_an_earlier_release_gives_the_same_state_as_an_uninterrupted_run(
    path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    interrupted = InterruptedRun.read(path)
    # Up to release 0.5.0, a failover has no step that records the owed starts.
    is_older = path.stem == "guest.failover" and "owed" not in json.loads(json.loads(interrupted.header)["premise"])
    if is_older:
        monkeypatch.setattr("pvefleet.features.failover.procedure.guests_to_owe", lambda *_: None)
    expected_world, expected_commands = uninterrupted_result(tmp_path / "calm", interrupted.change, is_older=is_older)
    stage = cluster_with_interrupted_run(tmp_path / "killed", interrupted)

    report = resume_open_run(stage.process("two"), type(interrupted.change.procedure))

    assert report is not None
    assert (report.id, report.procedure, report.state) == (RUN, path.stem, RunState.DONE), report.steps
    assert [asdict(accepted) for accepted in report.accepted] == json.loads(interrupted.header)["accepted"]
    # A run of an older release has no step that waits for HA to finish moving guests.
    stage.process("idle").pause(60)
    assert cluster_state(stage) == expected_world
    assert command_counts(stage) <= expected_commands, "the resumed run must not repeat a command"
    assert not journal_copies.read_runs(stage.process("three").run_context()).leases


@pytest.mark.slow
@for_each_release
def test_run_of_an_earlier_release_resumes_from_the_workstation_journal_if_nodes_have_none(
    release: Path, tmp_path: Path
) -> None:
    interrupted = InterruptedRun.read(release / f"runs/{LOCAL}.json")
    leases = {node: {"lease": files["lease"]} for node, files in interrupted.nodes.items()}
    stage = cluster_with_interrupted_run(tmp_path / "stage", interrupted)
    install_run_files(stage, InterruptedRun(interrupted.step, leases))
    process = stage.process("two")
    shutil.copytree(release / "machine", process.runs_directory)

    report = resume_open_run(process, type(interrupted.change.procedure))

    assert report is not None
    assert (report.id, report.state) == (RUN, RunState.DONE), report.steps


@pytest.mark.slow
@for_each_release
def test_undo_restores_a_deleted_certificate_from_the_backup_of_an_earlier_release(
    release: Path, tmp_path: Path
) -> None:
    interrupted = InterruptedRun.read(release / "runs/cluster.cert-delete.json")
    stage = cluster_with_interrupted_run(tmp_path / "stage", interrupted)
    backup = stage.root / f"nodes/pve02/pvefleet/backups/{RUN}"
    shutil.copytree(release / "backup", backup)
    # The restore script uses the node's hostname, which in this test is the hostname of the test host.
    (backup / "etc/pve/nodes/pve02").rename(backup / "etc/pve/nodes" / os.uname().nodename)

    report = resume_open_run(stage.process("two"), type(interrupted.change.procedure), runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    assert stage.world["pve02"].served_certificate == fingerprint(CHAIN)


@pytest.mark.slow
@for_each_release
def test_backup_that_an_earlier_release_made_before_a_node_removal_survives_backup_rotation(
    release: Path, tmp_path: Path
) -> None:
    store = populate_node_root(tmp_path)
    backups = tmp_path / "var/lib/pvefleet/backups"
    shutil.copytree(release / "backup", backups / RUN)

    for number in range(12):
        keep(f"20261122-0000{number:02d}-0001", "cluster.set-totem", root=tmp_path)

    store.close()
    kept = sorted(path.name for path in backups.iterdir() if path.is_dir())
    assert (kept[0], len(kept)) == (RUN, 11)
