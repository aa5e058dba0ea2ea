"""Going back with a guest that others look after: HA, which would start it, and replication, which has to follow."""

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
from tests.support.changing import ROOT, Changing
from tests.support.scenarios.lab_ha import Ha, ha, is_well, lab_cluster
from tests.system.conftest import Operator, Ran

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


def back(operator: Operator, folder: Path, vmid: str) -> dict[str, str]:
    """Take a guest back to its snapshot ``kept``; return the result of each step before the verification."""
    change = Changing(operator.hosts, folder, "snapshot.rollback", vmid, "kept", "--confirm", f"{vmid} kept")
    code, lines, err = change.end()
    assert code == 0, (lines[-1:], err)
    *steps, verification = lines[-1]["steps"]
    assert (verification["id"], verification["phase"] in ("done", "already")) == ("verify", True)
    return {step["id"]: step["phase"] for step in steps}


@contextmanager
def under_ha(lab: Lab, made: str, *options: str) -> Iterator[str]:
    """Have a machine of ours on pve01 under HA: those of the lab may run where their disks are not."""
    assert lab.exec("pve01", ["sh", "-c", f"qm create 900 --memory 16 --scsi0 local-zfs:1 && {made}"])[0] == 0
    try:
        assert lab.exec("pve01", ["ha-manager", "add", "vm:900", "--state", "started", *options])[0] == 0
        yield "900"
    finally:
        # HA would start it again for as long as its manager knows it.
        forgotten = "while grep -q vm:900 /etc/pve/ha/manager_status; do sleep 0.2; done"
        assert lab.exec("pve01", ["sh", "-c", f"ha-manager remove vm:900; {forgotten}"])[0] == 0
        assert lab.exec("pve01", ["sh", "-c", "qm stop 900; qm destroy 900"])[0] == 0


@pytest.fixture
def guest(lab: Lab, ha: Ha) -> Iterator[str]:
    with under_ha(lab, "qm start 900 && qm snapshot 900 kept") as vmid:
        ha.until(lambda ran: is_well(ran) and place(ran, "vm:900") == "pve01")
        yield vmid


def starts_again(lab: Lab, ha: Ha) -> None:
    """Wait until HA looks after the guest again, and it runs."""
    # The lab's guests have their disks on one node alone.
    assert ha.until(is_well).findings == [("HAV-W-0034", "lab")]
    started = 'until [ "$(qm status 900)" = "status: running" ]; do sleep 0.2; done'
    assert lab.exec("pve01", ["sh", "-c", started])[0] == 0


def test_ha_leaves_the_guest_alone_meanwhile_and_starts_it_again(
    operator: Operator, lab: Lab, ha: Ha, guest: str, tmp_path: Path
) -> None:
    phases = back(operator, tmp_path, guest)

    assert phases == {"ha/ignore/vm:900": "done", "rollback/900": "done", "ha/back/vm:900": "done"}
    starts_again(lab, ha)


def test_a_guest_that_ha_has_given_up_goes_back_and_is_started_again(
    operator: Operator, lab: Lab, ha: Ha, tmp_path: Path
) -> None:
    """It was locked, so that HA could not start it, neither there nor elsewhere."""
    ha.until(is_well)
    options = ("--max_restart", "0", "--max_relocate", "0", "--comment", "the one db")
    with under_ha(lab, "qm snapshot 900 kept && qm set 900 --lock backup", *options) as vmid:
        in_error = "until ha-manager status | grep 'vm:900.*error'; do sleep 0.2; done; qm unlock 900"
        assert lab.exec("pve01", ["sh", "-c", in_error], timeout=120)[0] == 0
        code, _, said = lab.exec("pve01", ["ha-manager", "set", "vm:900", "--state", "ignored"])
        assert (code, b"in error state" in said) == (255, True)
        before = lab.exec("pve01", ["cat", "/etc/pve/ha/resources.cfg"])[1]

        phases = back(operator, tmp_path, vmid)

        assert phases == {"ha/ignore/vm:900": "done", "rollback/900": "done", "ha/back/vm:900": "done"}
        assert lab.exec("pve01", ["cat", "/etc/pve/ha/resources.cfg"])[1] == before
        starts_again(lab, ha)


def test_it_goes_on_when_nobody_listens_any_more(
    operator: Operator, lab: Lab, ha: Ha, guest: str, tmp_path: Path
) -> None:
    fab = f"{Path(sys.executable).with_name('fab')} snapshot.rollback {guest} kept --confirm '{guest} kept'"
    environment = os.environ | {"PVEFLEET_HOSTS": str(operator.hosts), "PVEFLEET_STATE": str(tmp_path)}
    piped = ["bash", "-c", f"{fab} 2>&1 | grep -m1 '^run .* started'; exit ${{PIPESTATUS[0]}}"]
    ran = subprocess.run(piped, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=120, check=False)

    assert (ran.returncode, ran.stderr) == (0, "")
    assert re.fullmatch(r"run \S+ started\n", ran.stdout)
    newest = operator.runs()[0]
    assert (newest["procedure"], newest["state"]) == ("snapshot.rollback", "done")
    starts_again(lab, ha)


def place(ran: Ran, sid: str) -> str:
    """The node on which HA has a guest; empty where it does not know it yet."""
    return next((row["node"] for row in ran.document["services"] if row["sid"] == sid), "")


def test_the_copy_of_a_replicated_guest_goes_back_as_well(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    # Nobody else runs the job meanwhile.
    made = "pvesr update 101-0 --schedule yearly && qm snapshot 101 kept && pvesr run --id 101-0"
    assert lab.exec("pve02", ["sh", "-c", made])[0] == 0
    try:
        assert back(operator, tmp_path, "101") == {"rollback/101": "done", "run/101-0": "done"}

        held = "zfs list -H -t snapshot -o name | grep vm-101-disk-0@__replicate_101-0_"
        source, copy = (lab.exec(node, ["sh", "-c", held])[1] for node in ("pve02", "pve03"))
        assert source == copy != b""
        # Nothing has to run before it can go.
        assert lab.exec("pve02", ["qm", "delsnapshot", "101", "kept"])[0] == 0
    finally:
        lab.exec("pve02", ["pvesr", "update", "101-0", "--schedule", "*/15"])
