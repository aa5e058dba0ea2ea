"""Tests that after a fault during a corosync.conf edit, all nodes have the same configuration and the run can end."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.corosync_lab import (
    all_nodes_quorate,
    command_output,
    config_versions,
    leftover_files,
    lines_without_version,
    read_cluster_conf,
)
from tests.support.fab_process import FabProcess, resume, suspended
from tests.support.killed_changes import CHANGES as EDITED
from tests.support.node_faults import FAULTS, STOPPED_EXIT_CODES, resume_or_undo
from tests.support.scenarios.lab_corosync_changes import corosync_change_lab, operator
from tests.support.waiting import wait_until
from tests.system.conftest import Operator, reset_lab, wait_until_healthy

__all__ = ["corosync_change_lab", "operator"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

CONVERGENCE_TIMEOUT = 120.0
"""Seconds within which all nodes must have the same configuration again, including the rollback timer's delay."""


@pytest.fixture(autouse=True)
def reset_lab_afterwards(corosync_change_lab: Lab) -> Iterator[None]:
    """After each test, restore all nodes and links and release any lease on the cluster."""
    yield
    reset_lab(corosync_change_lab)


FAULTS_WITHOUT_ROLLBACK = {"killed", "frozen", "a link cut", "no quorum"}
"""The faults after which the nodes do not need to roll back."""
AFTER_CANCEL = {"killed": STOPPED_EXIT_CODES, "frozen": STOPPED_EXIT_CODES, "disk full": {0}}
EDITS = [
    *(("set-totem", step, fault, STOPPED_EXIT_CODES) for step in ("stage/", "arm/", "write/") for fault in FAULTS),
    # The edit is already verified, so the timer is cancelled on every reachable node. The following reload waits for
    # all nodes.
    *(("set-totem", "cancel/", fault, AFTER_CANCEL.get(fault, {20})) for fault in FAULTS),
    # The setting is already written. The remaining reload needs no disk space.
    *(("set-totem", "reload/", fault, {0} if fault == "disk full" else STOPPED_EXIT_CODES) for fault in FAULTS),
    ("remove-link", "stage/", "killed", STOPPED_EXIT_CODES),
    ("remove-link", "stage/", "disk full", STOPPED_EXIT_CODES),
    ("remove-link", "arm/", "frozen", STOPPED_EXIT_CODES),
    ("remove-link", "arm/", "no corosync", STOPPED_EXIT_CODES),
    ("remove-link", "write/", "killed", STOPPED_EXIT_CODES),
    ("remove-link", "write/", "no corosync", STOPPED_EXIT_CODES),
    ("remove-link", "write/", "no quorum", STOPPED_EXIT_CODES),
    ("remove-link", "cancel/", "frozen", STOPPED_EXIT_CODES),
    ("remove-link", "cancel/", "disk full", {0}),
    ("add-link", "stage/", "frozen", STOPPED_EXIT_CODES),
    ("add-link", "write/", "killed", STOPPED_EXIT_CODES),
    ("add-link", "write/", "a link cut", STOPPED_EXIT_CODES),
    ("add-link", "write/", "no corosync", STOPPED_EXIT_CODES),
    # The first reload has removed the link. It returns with either its new or its old address.
    ("change-link", "write/", "killed", STOPPED_EXIT_CODES),
    ("change-link", "write/", "no quorum", STOPPED_EXIT_CODES),
    ("change-link", "cancel/", "frozen", STOPPED_EXIT_CODES),
]
"""Each case is the change, the step that has just started, the fault on pve02, and the allowed exit codes."""


@pytest.mark.parametrize(("change", "step", "fault", "codes"), EDITS)
def test_corosync_conf_edit_leaves_one_configuration_on_all_nodes_after_any_fault(
    corosync_change_lab: Lab, operator: Operator, tmp_path: Path, change: str, step: str, fault: str, codes: set[int]
) -> None:
    """The nodes apply the edit everywhere or nowhere without the workstation. The run is then resumed or undone."""
    inject, heal = FAULTS[fault]
    EDITED[change].before(corosync_change_lab)
    before = lines_without_version(read_cluster_conf(corosync_change_lab))
    running = FabProcess(operator.hosts, tmp_path / "one", *EDITED[change].argv)
    run = running.until(step, "intent")["run"]
    with suspended(running):
        inject(corosync_change_lab, "pve02")
    try:
        code, lines, err = running.end()
    finally:
        heal(corosync_change_lab, "pve02")
    assert code in codes, (lines[-1]["steps"], err)

    assert wait_until(
        lambda: len(set(config_versions(corosync_change_lab))) == 1 and all_nodes_quorate(corosync_change_lab),
        CONVERGENCE_TIMEOUT,
    ), config_versions(corosync_change_lab)
    assert wait_until_healthy(operator, corosync_change_lab, but_for_run=run)
    is_undone = code != 0 and resume_or_undo(operator.hosts, tmp_path, run) == "undone"
    # A setting that was being written ends up applied, unless the node cannot recover on its own.
    assert not (is_undone and (change, step) == ("set-totem", "write/") and fault in FAULTS_WITHOUT_ROLLBACK)
    assert (lines_without_version(read_cluster_conf(corosync_change_lab)) == before) is is_undone
    if code == 0 and fault == "no quorum":
        # Without quorum the run could not release its lock in /etc/pve. The next run releases it.
        assert {leftover.partition(": ")[2] for leftover in leftover_files(corosync_change_lab)} == {
            "/etc/pve/priv/lock/pvefleet"
        }
        code, _, err = FabProcess(
            operator.hosts, tmp_path / "next", "cluster.set-totem", "--set", "token=1330", "--yes"
        ).end()
        assert code == 0, err
    assert len(set(config_versions(corosync_change_lab))) == 1
    assert leftover_files(corosync_change_lab) == []


def test_a_disk_that_fills_up_before_the_edit_keeps_the_old_configuration_everywhere(
    corosync_change_lab: Lab, operator: Operator, tmp_path: Path
) -> None:
    before = config_versions(corosync_change_lab)
    fill = "for size in 64k 4k 512 1; do dd if=/dev/zero bs=$size 2>/dev/null; done >/var/lib/filling"
    running = FabProcess(operator.hosts, tmp_path / "one", "cluster.set-totem", "--set", "token=1290", "--yes")
    run = running.until("arm/", "done")["run"]
    with suspended(running):
        command_output(corosync_change_lab, "pve02", "sh", "-c", fill)
    code, lines, err = running.end()
    found = config_versions(corosync_change_lab)
    corosync_change_lab.exec("pve02", ["sh", "-c", "rm -f /var/lib/filling; systemctl restart pve-cluster"], timeout=60)

    assert code == 20, (lines[-1]["steps"], err)
    assert any("the disk of pve02 is full" in step["why"] for step in lines[-1]["steps"]), lines[-1]["steps"]
    assert found == before
    assert wait_until_healthy(operator, corosync_change_lab, but_for_run=run)
    code, report, err = resume(operator.hosts, tmp_path / "two", run)
    assert code == 0, (report["steps"], err)
    assert "token: 1290" in read_cluster_conf(corosync_change_lab)
    assert len(set(config_versions(corosync_change_lab))) == 1
    assert leftover_files(corosync_change_lab) == []
