"""Tests that a failed HA group change does not block the cluster if it leaves no partial change."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine import journal_copies, runs
from pvefleet.engine.reports.runs import RunState
from tests.support.scenarios.ha_manage_groups import make_group_change, pve8_stage_with_group
from tests.support.scenarios.ha_manage_rules import RUN, plan_rule_change


@pytest.mark.slow
def test_a_failed_one_step_group_change_releases_its_lease(tmp_path: Path) -> None:
    stage = pve8_stage_with_group(tmp_path)
    stage.fail("^ha-manager", "update group failed")
    process = stage.process("change")

    report = runs.start(
        plan_rule_change(process, make_group_change("old", prefer="pve01,pve02")), process.run_context(), RUN
    )

    assert report.state is not RunState.DONE
    assert not journal_copies.read_runs(stage.process("look").run_context()).leases
