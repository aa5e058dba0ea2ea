"""A node that misses the reload of corosync.conf gets a second reload before the run fails."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine.reports.runs import RunState
from pvefleet.features.corosync.set_totem import SetTotem
from tests.support.conf_stage import make_conf_stage
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.corosync_set_totem import config_versions, run_set_totem

pytestmark = pytest.mark.slow

SET_WINDOW = SetTotem(("window_size=60",))


def stage_that_misses(directory: Path, *reloads: int, nodes: tuple[str, ...] = ("pve03",)) -> Stage:
    """Return a cluster whose *nodes* miss the reloads with these numbers."""
    stage = make_conf_stage(directory)
    for name in nodes:
        stage.world[name].missed_reloads = set(reloads)
    return stage


def count_reloads(stage: Stage) -> int:
    return sum(line == "corosync-cfgtool -R" for _, line in stage.commands_run)


def test_set_totem_reloads_corosync_again_if_a_node_missed_the_first_reload(tmp_path: Path) -> None:
    stage = stage_that_misses(tmp_path, 1)

    report = run_set_totem(stage.process("one"), procedure=SET_WINDOW)

    assert report.state is RunState.DONE, report.steps
    assert (config_versions(stage), count_reloads(stage), stage.leftover_files()) == ({4}, 1, [])


def test_set_totem_fails_if_a_node_also_misses_the_second_reload(tmp_path: Path) -> None:
    stage = stage_that_misses(tmp_path, 1, 2)

    report = run_set_totem(stage.process("one"), procedure=SET_WINDOW)

    assert (report.state, count_reloads(stage)) == (RunState.STUCK, 1)


def test_set_totem_does_not_reload_again_if_a_node_left_the_membership_after_the_write(tmp_path: Path) -> None:
    stage = stage_that_misses(tmp_path, 1)
    original = stage.world.shared_conf("pve01")

    def cut_after_the_write(_moment: int) -> None:
        if stage.world.shared_conf("pve01") != original:
            stage.world["pve03"].corosync = "stopped"

    report = run_set_totem(stage.process("one", on_kill_point=cut_after_the_write), procedure=SET_WINDOW)

    assert (report.state, count_reloads(stage)) == (RunState.STUCK, 0)


def test_reload_for_the_link_timers_is_repeated_when_it_is_lost(tmp_path: Path) -> None:
    stage = stage_that_misses(tmp_path, 2, nodes=("pve01", "pve02", "pve03"))

    report = run_set_totem(stage.process("one"))

    assert (report.state, count_reloads(stage)) == (RunState.DONE, 2), report.steps
