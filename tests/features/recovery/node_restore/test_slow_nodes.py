"""``node.restore`` reads the cluster before it plans, and repeats that read after a timeout."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.cli.change import ChangeOptions
from pvefleet.features.recovery.node_restore import command
from tests.support.node_restore_stage import NODE, make_backup, make_node_restore, stage_with_reinstalled_node
from tests.support.staged_fleet import fleet_for_stage


@pytest.mark.parametrize("slow_node", ["pve01", NODE])
def test_a_brief_timeout_does_not_refuse_the_restore(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, slow_node: str
) -> None:
    stage = stage_with_reinstalled_node(tmp_path / "stage")
    fleet, backup = fleet_for_stage(stage, tmp_path / "state"), make_backup(stage.world)
    monkeypatch.setattr(command, "open_backup", lambda *_, **__: backup)
    monkeypatch.setattr(command, "_read_inputs", lambda *_: make_node_restore(backup).inputs)
    request = command.restore_request(
        fleet, NODE, "backup", passphrase_file="", nics=(), keep_network=False, off=(), guests=""
    )
    stage.world[slow_node].overrides["restore-state"] = (124, "", "")
    stage.call_later(1.0, stage.world[slow_node].overrides.clear)

    plan = request.run(fleet, ChangeOptions(plan=True))

    assert (plan.refusals, plan.confirmation) == ((), f"restore {NODE}")
