"""A node that misses the reload of corosync.conf gets a second reload before the run fails."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import pytest

from parsers.corosync_conf import CorosyncConf
from pvefleet.cluster.run import RunState
from pvefleet.corosync.set_totem import SetTotem
from tests.support.conf_stage import ConfStage
from tests.support.in_memory.world import World
from tests.support.scenarios.corosync_set_totem import config_versions, ignore_command, run_set_totem

pytestmark = pytest.mark.slow

SET_WINDOW = SetTotem(("window_size=60",))


@dataclass
class LossyStage(ConfStage):
    """An in-memory cluster in which pve03 misses the next *missed_reloads* reloads."""

    missed_reloads: int = 0

    def _reloaded(self, version: int, conf: CorosyncConf | None = None) -> None:
        before = self.world["pve03"].config_version
        ConfStage._reloaded(self, version, conf)
        if self.missed_reloads:
            self.missed_reloads -= 1
            self.world["pve03"].config_version = before
            self.update_world(())


def count_reloads(stage: ConfStage) -> int:
    return sum(line == "corosync-cfgtool -R" for _, line in stage.commands_run)


def test_set_totem_reloads_corosync_again_if_a_node_missed_the_first_reload(tmp_path: Path) -> None:
    stage = LossyStage(tmp_path, World(3), ignore_command, missed_reloads=1)

    report = run_set_totem(stage.process("one"), procedure=SET_WINDOW)

    assert report.state is RunState.DONE, report.steps
    assert (config_versions(stage), count_reloads(stage), stage.leftover_files()) == ({4}, 1, [])


def test_set_totem_fails_if_a_node_also_misses_the_second_reload(tmp_path: Path) -> None:
    stage = LossyStage(tmp_path, World(3), ignore_command, missed_reloads=2)

    report = run_set_totem(stage.process("one"), procedure=SET_WINDOW)

    assert (report.state, count_reloads(stage)) == (RunState.STUCK, 1)


def test_set_totem_does_not_reload_again_if_a_node_left_the_membership_after_the_write(tmp_path: Path) -> None:
    stage = LossyStage(tmp_path, World(3), ignore_command, missed_reloads=1)
    original = stage.record.read_text()

    def cut_after_the_write(_moment: int) -> None:
        if stage.record.read_text() != original:
            stage.world["pve03"].corosync = "stopped"

    report = run_set_totem(stage.process("one", on_kill_point=cut_after_the_write), procedure=SET_WINDOW)

    assert (report.state, count_reloads(stage)) == (RunState.STUCK, 0)


def test_reload_for_the_link_timers_is_repeated_when_it_is_lost(tmp_path: Path) -> None:
    class LosesSecondReload(ConfStage):
        reloads = 0

        def _reloaded(self, version: int, conf: CorosyncConf | None = None) -> None:
            self.reloads += 1
            if self.reloads != 2:
                ConfStage._reloaded(self, version, conf)

    stage = LosesSecondReload(tmp_path, World(3), ignore_command)

    report = run_set_totem(stage.process("one"))

    assert (report.state, count_reloads(stage)) == (RunState.DONE, 2), report.steps
