"""A restore on a host that is in no cluster."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunState
from tests.support.drain_stage import make_empty_world
from tests.support.in_memory.state.backups import vm_config
from tests.support.plans import facts_for
from tests.support.restore_stage import make_restore, make_restore_stage


@pytest.mark.slow
def test_guest_restore_on_a_standalone_host_completes_without_a_note_about_quorum(tmp_path: Path) -> None:
    world = make_empty_world()
    world.vm(100, "pve01", vm_config(100))
    world.backup(100)
    world.nodes, world.listed = {"pve01": world["pve01"]}, ["pve01"]
    world.ha.lrm_statuses.clear()
    world["pve01"].corosync = "absent"
    site, procedure = (
        make_restore_stage(tmp_path, world).process("one").run_context(),
        replace(make_restore(world, "100"), down=()),
    )

    report = runs.start(planning.plan(procedure, facts_for(procedure, site), ()), site, "20261121-032104-0001")

    assert (report.state, report.notes) == (RunState.DONE, ())
