"""Tests that after a fault during a corosync.conf edit, all nodes have the same configuration and the run can end."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.changing import Changing, resume, standing_still
from tests.support.corosync_lab import conf, left_behind, quorate, state, text, unversioned
from tests.support.killed_changes import CHANGES as EDITED
from tests.support.scenarios.lab_corosync_changes import changed, operator
from tests.support.strikes import FAULTS, STOPS, ended
from tests.support.waiting import wait_until
from tests.system.conftest import Operator, tidy, well

__all__ = ["changed", "operator"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

CONVERGENCE_TIMEOUT = 120.0
"""Seconds within which all nodes must have the same configuration again, including the rollback timer's delay."""


@pytest.fixture(autouse=True)
def reset_lab_afterwards(changed: Lab) -> Iterator[None]:
    """After each test, restore all nodes and links and release any lease on the cluster."""
    yield
    tidy(changed)


FAULTS_WITHOUT_ROLLBACK = {"killed", "frozen", "a link cut", "no quorum"}
"""The faults after which the nodes do not need to roll back."""
AFTER_CANCEL = {"killed": STOPS, "frozen": STOPS, "disk full": {0}}
EDITS = [
    *(("set-totem", step, fault, STOPS) for step in ("stage/", "arm/", "write/") for fault in FAULTS),
    # The edit is already verified, so the timer is cancelled on every reachable node. The following reload waits for
    # all nodes.
    *(("set-totem", "cancel/", fault, AFTER_CANCEL.get(fault, {20})) for fault in FAULTS),
    # The setting is already written. The remaining reload needs no disk space.
    *(("set-totem", "reload/", fault, {0} if fault == "disk full" else STOPS) for fault in FAULTS),
    ("remove-link", "stage/", "killed", STOPS),
    ("remove-link", "stage/", "disk full", STOPS),
    ("remove-link", "arm/", "frozen", STOPS),
    ("remove-link", "arm/", "no corosync", STOPS),
    ("remove-link", "write/", "killed", STOPS),
    ("remove-link", "write/", "no corosync", STOPS),
    ("remove-link", "write/", "no quorum", STOPS),
    ("remove-link", "cancel/", "frozen", STOPS),
    ("remove-link", "cancel/", "disk full", {0}),
    ("add-link", "stage/", "frozen", STOPS),
    ("add-link", "write/", "killed", STOPS),
    ("add-link", "write/", "a link cut", STOPS),
    ("add-link", "write/", "no corosync", STOPS),
    # The first reload has removed the link. It returns with either its new or its old address.
    ("change-link", "write/", "killed", STOPS),
    ("change-link", "write/", "no quorum", STOPS),
    ("change-link", "cancel/", "frozen", STOPS),
]
"""Each case is the change, the step that has just started, the fault on pve02, and the allowed exit codes."""


@pytest.mark.parametrize(("change", "step", "fault", "codes"), EDITS)
def test_corosync_conf_edit_leaves_one_configuration_on_all_nodes_after_any_fault(
    changed: Lab, operator: Operator, tmp_path: Path, change: str, step: str, fault: str, codes: set[int]
) -> None:
    """The nodes apply the edit everywhere or nowhere without the workstation. The run is then resumed or undone."""
    inject, heal = FAULTS[fault]
    EDITED[change].before(changed)
    before = unversioned(conf(changed))
    running = Changing(operator.hosts, tmp_path / "one", *EDITED[change].argv)
    run = running.until(step, "intent")["run"]
    with standing_still(running):
        inject(changed, "pve02")
    try:
        code, lines, err = running.end()
    finally:
        heal(changed, "pve02")
    assert code in codes, (lines[-1]["steps"], err)

    assert wait_until(lambda: len(set(state(changed))) == 1 and quorate(changed), CONVERGENCE_TIMEOUT), state(changed)
    assert well(operator, changed, but_for_run=run)
    is_undone = code != 0 and ended(operator.hosts, tmp_path, run) == "undone"
    # A setting that was being written ends up applied, unless the node cannot recover on its own.
    assert not (is_undone and (change, step) == ("set-totem", "write/") and fault in FAULTS_WITHOUT_ROLLBACK)
    assert (unversioned(conf(changed)) == before) is is_undone
    if code == 0 and fault == "no quorum":
        # Without quorum the run could not release its lock in /etc/pve. The next run releases it.
        assert {leftover.partition(": ")[2] for leftover in left_behind(changed)} == {"/etc/pve/priv/lock/pvefleet"}
        code, _, err = Changing(
            operator.hosts, tmp_path / "next", "cluster.set-totem", "--set", "token=1330", "--yes"
        ).end()
        assert code == 0, err
    assert len(set(state(changed))) == 1
    assert left_behind(changed) == []


def test_a_disk_that_fills_up_before_the_edit_keeps_the_old_configuration_everywhere(
    changed: Lab, operator: Operator, tmp_path: Path
) -> None:
    before = state(changed)
    fill = "for size in 64k 4k 512 1; do dd if=/dev/zero bs=$size 2>/dev/null; done >/var/lib/filling"
    running = Changing(operator.hosts, tmp_path / "one", "cluster.set-totem", "--set", "token=1290", "--yes")
    run = running.until("arm/", "done")["run"]
    with standing_still(running):
        text(changed, "pve02", "sh", "-c", fill)
    code, lines, err = running.end()
    found = state(changed)
    changed.exec("pve02", ["sh", "-c", "rm -f /var/lib/filling; systemctl restart pve-cluster"], timeout=60)

    assert code == 20, (lines[-1]["steps"], err)
    assert any("the disk of pve02 is full" in step["why"] for step in lines[-1]["steps"]), lines[-1]["steps"]
    assert found == before
    assert well(operator, changed, but_for_run=run)
    code, report, err = resume(operator.hosts, tmp_path / "two", run)
    assert code == 0, (report["steps"], err)
    assert "token: 1290" in conf(changed)
    assert len(set(state(changed))) == 1
    assert left_behind(changed) == []
