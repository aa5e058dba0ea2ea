"""Tests for snapshot.rollback of HA guests, which HA would restart, and of replicated guests, whose replica must
follow.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import ROOT, FabProcess
from tests.support.scenarios.lab_ha import LabHa, ha, is_ha_healthy, lab_cluster
from tests.system.conftest import CommandResult, Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


def roll_back(operator: Operator, directory: Path, vmid: str) -> dict[str, str]:
    """Roll a guest back to its snapshot ``kept``, and return the phase of each step before the verification."""
    change = FabProcess(operator.hosts, directory, "snapshot.rollback", vmid, "kept", "--confirm", f"{vmid} kept")
    code, lines, err = change.end()
    assert code == 0, (lines[-1:], err)
    *steps, verification = lines[-1]["steps"]
    assert (verification["id"], verification["phase"] in ("done", "already")) == ("verify", True)
    return {step["id"]: step["phase"] for step in steps}


@contextmanager
def under_ha(lab: Lab, setup: str, *options: str) -> Iterator[str]:
    """Create VM 900 on pve01 as an HA resource. The lab's own HA guests may run on a node that lacks their disks."""
    assert lab.exec("pve01", ["sh", "-c", f"qm create 900 --memory 16 --scsi0 local-zfs:1 && {setup}"])[0] == 0
    try:
        assert lab.exec("pve01", ["ha-manager", "add", "vm:900", "--state", "started", *options])[0] == 0
        yield "900"
    finally:
        # HA would restart the VM as long as the CRM still lists it.
        forgotten = "while grep -q vm:900 /etc/pve/ha/manager_status; do sleep 0.2; done"
        assert lab.exec("pve01", ["sh", "-c", f"ha-manager remove vm:900; {forgotten}"])[0] == 0
        assert lab.exec("pve01", ["sh", "-c", "qm stop 900; qm destroy 900"])[0] == 0


@pytest.fixture
def guest(lab: Lab, ha: LabHa) -> Iterator[str]:
    with under_ha(lab, "qm start 900 && qm snapshot 900 kept") as vmid:
        ha.until(lambda result: is_ha_healthy(result) and node_of_resource(result, "vm:900") == "pve01")
        yield vmid


def wait_for_ha_start(lab: Lab, ha: LabHa) -> None:
    """Wait until HA manages VM 900 again and the VM is running."""
    # The lab's HA guests have their disks on only one node.
    assert ha.until(is_ha_healthy).findings == [("HAV-W-0034", "lab")]
    started = 'until [ "$(qm status 900)" = "status: running" ]; do sleep 0.2; done'
    assert lab.exec("pve01", ["sh", "-c", started])[0] == 0


def test_rollback_sets_an_ha_guest_to_ignored_and_ha_starts_it_afterwards(
    operator: Operator, lab: Lab, ha: LabHa, guest: str, tmp_path: Path
) -> None:
    phases = roll_back(operator, tmp_path, guest)

    assert phases == {"ha/ignore/vm:900": "done", "rollback/900": "done", "ha/back/vm:900": "done"}
    wait_for_ha_start(lab, ha)


def test_rollback_of_an_ha_guest_in_error_state_keeps_its_settings_and_starts_it(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    """A lock prevents HA from starting the VM on any node, which puts the resource into the error state."""
    ha.until(is_ha_healthy)
    options = ("--max_restart", "0", "--max_relocate", "0", "--comment", "the one db")
    with under_ha(lab, "qm snapshot 900 kept && qm set 900 --lock backup", *options) as vmid:
        in_error = "until ha-manager status | grep 'vm:900.*error'; do sleep 0.2; done; qm unlock 900"
        assert lab.exec("pve01", ["sh", "-c", in_error], timeout=120)[0] == 0
        code, _, error = lab.exec("pve01", ["ha-manager", "set", "vm:900", "--state", "ignored"])
        assert (code, b"in error state" in error) == (255, True)
        before = lab.exec("pve01", ["cat", "/etc/pve/ha/resources.cfg"])[1]

        phases = roll_back(operator, tmp_path, vmid)

        assert phases == {"ha/ignore/vm:900": "done", "rollback/900": "done", "ha/back/vm:900": "done"}
        assert lab.exec("pve01", ["cat", "/etc/pve/ha/resources.cfg"])[1] == before
        wait_for_ha_start(lab, ha)


def test_rollback_finishes_after_the_reader_of_its_output_closes_the_pipe(
    operator: Operator, lab: Lab, ha: LabHa, guest: str, tmp_path: Path
) -> None:
    fab = f"{Path(sys.executable).with_name('fab')} snapshot.rollback {guest} kept --confirm '{guest} kept'"
    environment = os.environ | {"PVEFLEET_HOSTS": str(operator.hosts), "PVEFLEET_STATE": str(tmp_path)}
    piped = ["bash", "-c", f"{fab} 2>&1 | grep -m1 '^run .* started'; exit ${{PIPESTATUS[0]}}"]
    result = subprocess.run(piped, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=120, check=False)

    assert (result.returncode, result.stderr) == (0, "")
    assert re.fullmatch(r"run \S+ started\n", result.stdout)
    newest = operator.runs()[0]
    assert (newest["procedure"], newest["state"]) == ("snapshot.rollback", "done")
    wait_for_ha_start(lab, ha)


def node_of_resource(result: CommandResult, sid: str) -> str:
    """Return the node of an HA resource, or an empty string if the CRM does not list it yet."""
    return next((row["node"] for row in result.document["services"] if row["sid"] == sid), "")


def test_rollback_of_a_replicated_guest_runs_the_job_to_update_the_replica(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    # The yearly schedule keeps the scheduler from running the job during the test.
    setup = "pvesr update 101-0 --schedule yearly && qm snapshot 101 kept && pvesr run --id 101-0"
    assert lab.exec("pve02", ["sh", "-c", setup])[0] == 0
    try:
        assert roll_back(operator, tmp_path, "101") == {"rollback/101": "done", "run/101-0": "done"}

        list_snapshots = "zfs list -H -t snapshot -o name | grep vm-101-disk-0@__replicate_101-0_"
        source, replica = (lab.exec(node, ["sh", "-c", list_snapshots])[1] for node in ("pve02", "pve03"))
        assert source == replica != b""
        # The snapshot can be deleted without another replication run.
        assert lab.exec("pve02", ["qm", "delsnapshot", "101", "kept"])[0] == 0
    finally:
        lab.exec("pve02", ["pvesr", "update", "101-0", "--schedule", "*/15"])
