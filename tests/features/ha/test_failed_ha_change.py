"""A failed change of HA settings does not block the command that repairs the guest."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.engine import runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.ha.manage_resources import SetGuests
from pvefleet.features.ha.recover import RecoverGuest
from tests.support.scenarios.ha_failed_start import guest_fails_to_start
from tests.support.scenarios.ha_manage_guests import plan_ha_change, run
from tests.support.task_logs import add_task


@pytest.mark.slow
def test_failed_ha_set_does_not_block_ha_recover(tmp_path: Path) -> None:
    stage = guest_fails_to_start(tmp_path)
    assert run(stage, SetGuests("100", state="started")).exit_code is ExitCode.NEEDS_HANDS
    stage.world.obstacles.clear()

    process = stage.process("second")
    recovered = runs.start(
        plan_ha_change(process, RecoverGuest("100", "restart")), process.run_context(), "20261121-032104-0002"
    )

    assert recovered.state is RunState.DONE, recovered.steps
    assert stage.world["pve01"].vms[100] == "running"


def test_a_failed_ha_set_suggests_ha_recover_as_the_next_command(tmp_path: Path) -> None:
    report = run(guest_fails_to_start(tmp_path), SetGuests("100", state="started"))

    assert any(line.endswith(": fab ha.recover 100") for line in report.next), report.next


@pytest.mark.slow
def test_failed_ha_set_quotes_the_task_log(tmp_path: Path) -> None:
    stage = guest_fails_to_start(tmp_path)
    add_task(stage.world["pve01"], "qmstart", 100, "hookscript error for 100 on pre-start")

    report = run(stage, SetGuests("100", state="started"))

    assert "hookscript error for 100 on pre-start" in report.steps[0].why


def test_repeated_ha_set_is_refused_while_the_guest_is_in_state_error(tmp_path: Path) -> None:
    stage = guest_fails_to_start(tmp_path)
    run(stage, SetGuests("100", state="started"))

    plan = plan_ha_change(stage.process("second"), SetGuests("100", state="started")).report

    assert plan.exit_code is ExitCode.REFUSED
    assert "fab ha.recover 100" in plan.blocking_findings[0].fix
