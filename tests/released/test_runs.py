"""Runs that an older version has left in the middle, and its backups, serve today's as they would have served it."""

from __future__ import annotations

import json
import os
import shutil
from collections import Counter
from dataclasses import asdict
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.backup_on_node import keep
from pvefleet.engine.codec import encode
from tests.released.changes import CHAIN, CHANGES, Change
from tests.released.files import KEPT
from tests.released.journals import RUN, Left, begin, commands, killed, put, world
from tests.released.offered import PROCEDURES
from tests.released.write import LOCAL
from tests.support.certificate_stage import CertificateStage, fingerprint
from tests.support.disk import fill
from tests.support.stage import Stage
from tests.support.takeover import take_up

LEFT = sorted((path for release in KEPT for path in (release / "runs").iterdir()), key=lambda path: path.name)
_UNINTERRUPTED: dict[tuple[str, str], tuple[str, Counter[str]]] = {}
of_each_release = pytest.mark.parametrize("release", KEPT, ids=lambda path: path.name)


def as_left(folder: Path, left: Left) -> Stage:
    """Bring a cluster to where the run was killed, with what that version had written by then."""
    stage = left.change.stage(folder)
    killed(stage, left.change)
    put(stage, left)
    return stage


def uninterrupted_result(directory: Path, change: Change) -> tuple[str, Counter[str]]:
    """Return the final state and the commands of a complete run. Releases with the same options share one run."""
    key = (change.procedure.name, json.dumps(encode(change.procedure)))
    if key not in _UNINTERRUPTED:
        stage = change.stage(directory)
        begin(stage.process("one"), change)
        stage.process("idle").pause(60)
        _UNINTERRUPTED[key] = world(stage), commands(stage)
    return _UNINTERRUPTED[key]


def test_every_procedure_is_in_the_table() -> None:
    # The nodes carry out an emergency shutdown, so there is no process of the engine to kill.
    assert {*CHANGES, "cluster.shutdown --emergency"} == set(PROCEDURES)


@pytest.mark.slow
@pytest.mark.parametrize("path", LEFT, ids=lambda path: f"{path.parent.parent.name} {path.stem}")
def test_gone_on_with_it_ends_as_an_undisturbed_one(path: Path, tmp_path: Path) -> None:
    left = Left.read(path)
    expected_world, expected_commands = uninterrupted_result(tmp_path / "calm", left.change)
    stage = as_left(tmp_path / "killed", left)

    report = take_up(stage.process("two"), type(left.change.procedure))

    assert report is not None
    assert (report.id, report.procedure, report.state) == (RUN, path.stem, RunState.DONE), report.steps
    assert [asdict(one) for one in report.accepted] == json.loads(left.header)["accepted"]
    # An older run has no step that waits for the guests that HA moves.
    stage.process("idle").pause(60)
    assert world(stage) == expected_world
    assert commands(stage) <= expected_commands, "nothing is done twice"
    assert not journal_copies.read_runs(stage.process("three").site()).leases


@pytest.mark.slow
@of_each_release
def test_the_copy_of_the_machine_that_began_it_is_enough(release: Path, tmp_path: Path) -> None:
    left = Left.read(release / f"runs/{LOCAL}.json")
    leases = {node: {"lease": files["lease"]} for node, files in left.nodes.items()}
    stage = as_left(tmp_path / "stage", left)
    put(stage, Left(left.step, leases))
    process = stage.process("two")
    shutil.copytree(release / "machine", process.folder)

    report = take_up(process, type(left.change.procedure))

    assert report is not None
    assert (report.id, report.state) == (RUN, RunState.DONE), report.steps


@pytest.mark.slow
@of_each_release
def test_a_certificate_comes_back_out_of_its_backup(release: Path, tmp_path: Path) -> None:
    left = Left.read(release / "runs/cluster.cert-delete.json")
    stage = as_left(tmp_path / "stage", left)
    assert isinstance(stage, CertificateStage)
    backup = stage.root / f"nodes/pve02/pvefleet/backups/{RUN}"
    shutil.copytree(release / "backup", backup)
    # The script asks the node for its name: here that is this machine's.
    (backup / "etc/pve/nodes/pve02").rename(backup / "etc/pve/nodes" / os.uname().nodename)

    report = take_up(stage.process("two"), type(left.change.procedure), runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    assert stage.served["pve02"] == fingerprint(CHAIN)


@of_each_release
def test_a_backup_from_before_a_removal_outlives_later_ones(release: Path, tmp_path: Path) -> None:
    store = fill(tmp_path)
    backups = tmp_path / "var/lib/pvefleet/backups"
    shutil.copytree(release / "backup", backups / RUN)

    for number in range(12):
        keep(f"20261122-0000{number:02d}-0001", "cluster.set-totem", root=tmp_path)

    store.close()
    kept = sorted(path.name for path in backups.iterdir() if path.is_dir())
    assert (kept[0], len(kept)) == (RUN, 11)
