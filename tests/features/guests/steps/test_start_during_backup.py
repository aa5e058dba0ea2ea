"""``pct start`` refuses a container that a backup has locked, so the starts after a boot wait for that backup."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine.reports.runs import RunState
from pvefleet.features.cluster_power import cluster_command
from tests.support.owed_stage import make_plain_stage
from tests.support.stage_operator import StageOperator

pytestmark = pytest.mark.slow


@pytest.fixture
def operator(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StageOperator:
    """Return the operator of a cluster in which CT 110 runs on pve03, and cannot migrate."""
    stage = make_plain_stage(tmp_path)
    config = "memory: 512\nrootfs: nas:110/vm-110-disk-0.raw,size=4G\ndev0: /dev/ttyUSB0\nmp0: /srv/data,mp=/data\n"
    stage.world.ct(110, "pve03", config, status="running")
    operator = StageOperator(stage, monkeypatch)
    monkeypatch.setattr(cluster_command, "run_context_for", operator.context)
    return operator


def shut_down_and_boot(operator: StageOperator) -> None:
    operator.type("fab cluster.shutdown")
    operator.stage.advance_time(60)
    operator.stage.power_on()
    operator.stage.advance_time(60)


def test_cluster_start_starts_a_container_after_its_backup(operator: StageOperator) -> None:
    shut_down_and_boot(operator)
    operator.stage.back_up(110, 120)

    operator.type("fab cluster.start")

    assert operator.last.state is RunState.DONE, "\n".join(operator.transcript)
    assert operator.stage.world.running_on.keys() == {101, 102, 103, 110}


def test_node_reboot_starts_a_container_after_its_backup(operator: StageOperator) -> None:
    stage = operator.stage
    stage.after_boot.append(lambda _node: stage.call_later(4, lambda: stage.back_up(110, 400)))

    operator.type("fab node.reboot pve03 --stop-rest")

    assert operator.last.state is RunState.DONE, "\n".join(operator.transcript)
    assert stage.world.running_on[110] == "pve03"


def test_a_start_does_not_wait_for_a_backup_lock_that_no_task_holds(operator: StageOperator) -> None:
    stage = operator.stage
    stage.after_boot.append(lambda _node: stage.world.set_lock(110, "backup"))
    began = stage.now

    operator.type("fab node.reboot pve03 --stop-rest")

    assert "locked (backup)" in "\n".join(operator.transcript)
    assert stage.now - began < 600
