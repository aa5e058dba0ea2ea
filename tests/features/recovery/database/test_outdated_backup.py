"""node.repair-db from a backup that is older than the guests: nothing starts before the comparison with the disks."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from pvefleet.core.node_runtime.programs import python_program
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.database.tree_program import GUEST_CONFIG
from pvefleet.features.guests.comparison.compare import READS, compare_with_config
from pvefleet.features.guests.sources.rebuild import ORIGIN
from pvefleet.features.recovery.database import swap_program
from pvefleet.features.recovery.database.decision import SourceRequest
from pvefleet.features.recovery.database.repair import RepairDatabase
from tests.support.database_stage import FILES, NODE, REPAIR_ID, files_in, make_database_stage, show_host
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.guests import Copy
from tests.support.stage_operator import StageOperator
from tests.support.waiting import HANG_TIMEOUT_SECONDS

pytestmark = pytest.mark.slow

BACKUP = {
    "pve-root-ca.pem": FILES["pve-root-ca.pem"],
    "ha/manager_status": b"{}",
    **{
        f"nodes/{NODE}/qemu-server/{vmid}.conf": b"onboot: 1\nscsi0: local-zfs:vm-%d-disk-0,size=4G\n" % vmid
        for vmid in (100, 101)
    },
}
"""Since this backup, VM 101 has got a second disk, and VM 102 was created."""


def mount_database(stage: Stage) -> None:
    """Show the repaired database as the /etc/pve of the in-memory node."""
    copy = stage.world.shared
    copy.confs.clear()
    for path, data in files_in(stage.node_program.database).items():
        if guest := GUEST_CONFIG.fullmatch(path):
            copy.confs[guest[1], "qemu", int(guest[2])] = data.decode()
        else:
            copy.files[path] = data.decode()
    stage.world[NODE].outputs["restore-origin"] = (0, copy.files[ORIGIN], "")


@pytest.fixture
def operator(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StageOperator:
    """Repair a standalone node whose startall task is waiting."""
    stage = make_database_stage(tmp_path, "bad-page", clustered=False)
    world, node = stage.world, stage.world[NODE]
    world.shared, world.nas = Copy(), []
    node.vms, node.containers, node.is_startall_pending = {100: "stopped", 101: "stopped"}, {}, True
    for volume in ("vm-100-disk-0", "vm-101-disk-0", "vm-101-disk-1", "vm-102-disk-0"):
        world.pools.volume(NODE, volume)
    stage.node_program.back_up("20261101-000000-aaaa", BACKUP)
    show_host(stage)
    stage.after(r"^python3 .*/repair\.py ", lambda _call: mount_database(stage))
    operator = StageOperator(stage, monkeypatch)
    risks = ("CDB-W-0009=old", "CDB-W-0010=old", "CDB-W-0011=checked")
    operator.change(RepairDatabase(NODE, REPAIR_ID, SourceRequest(backup="20261101-000000-aaaa")), risks)
    assert getattr(operator.last, "state", None) is RunState.DONE, "\n".join(operator.transcript)
    stage.advance_time(60)
    return operator


def test_no_guest_of_an_outdated_backup_starts_and_the_comparison_names_what_has_changed(operator) -> None:
    world = operator.stage.world

    comparison = compare_with_config(world.facts(*READS))

    assert (world.running_on, world[NODE].is_startall_pending) == ({}, False)
    assert "ha/manager_status" not in world.shared.files
    assert [vmid for vmid in (100, 101, 102) if comparison.of(vmid)] == [101, 102]


def test_the_advised_command_releases_only_the_guest_that_has_not_changed(operator: StageOperator) -> None:
    assert operator.last.next_command == f"fab node.restore {NODE}"

    operator.type(operator.last.next_command)

    onboot = {vmid: options.get("onboot") for vmid, options in operator.stage.world.guest_options.items()}
    assert onboot == {100: "1", 101: "0"}, "\n".join(operator.transcript)


def test_the_swap_program_loads_with_only_the_standard_library() -> None:
    program = python_program(swap_program.__name__, "print(with_held_guests.__name__)\n")

    result = subprocess.run(
        [sys.executable, "-I", "-S"], input=program, capture_output=True, text=True, timeout=HANG_TIMEOUT_SECONDS
    )

    assert result.stdout == "with_held_guests\n", result.stderr
