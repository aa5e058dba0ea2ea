"""A fault in the middle of an edit of corosync.conf: one configuration everywhere, and the run comes to its end."""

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

COMES_BACK = 120.0
"""Seconds in which the nodes have one configuration again, the waiting of their fallback included."""


@pytest.fixture(autouse=True)
def mended(changed: Lab) -> Iterator[None]:
    """Whatever a test did, every node runs again with all links, and no run holds the cluster."""
    yield
    tidy(changed)


GO_ON = {"killed", "frozen", "a link cut", "no quorum"}
"""Faults after which the nodes need no fallback."""
AFTER_CANCEL = {"killed": STOPS, "frozen": STOPS, "disk full": {0}}
EDITS = [
    *(("set-totem", step, fault, STOPS) for step in ("stage/", "arm/", "write/") for fault in FAULTS),
    # All was proven well by then: the fallback is given up wherever a login works. The reload after it waits for all.
    *(("set-totem", "cancel/", fault, AFTER_CANCEL.get(fault, {20})) for fault in FAULTS),
    # The setting is in place: what is left is a reload, which no disk has a part in.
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
    # Its first reload: the link is gone then, and comes back with its other address or as it was.
    ("change-link", "write/", "killed", STOPS),
    ("change-link", "write/", "no quorum", STOPS),
    ("change-link", "cancel/", "frozen", STOPS),
]
"""Change, the step that has just begun, what strikes pve02 then, and the exit codes."""


@pytest.mark.parametrize(("change", "step", "fault", "codes"), EDITS)
def test_an_edit_ends_in_one_configuration_whatever_strikes_a_node(
    changed: Lab, operator: Operator, tmp_path: Path, change: str, step: str, fault: str, codes: set[int]
) -> None:
    """Either it is in place everywhere or nowhere, by the nodes alone; then the run goes on to its end."""
    strike, heal = FAULTS[fault]
    EDITED[change].before(changed)
    before = unversioned(conf(changed))
    running = Changing(operator.hosts, tmp_path / "one", *EDITED[change].argv)
    run = running.until(step, "intent")["run"]
    with standing_still(running):
        strike(changed, "pve02")
    try:
        code, lines, err = running.end()
    finally:
        heal(changed, "pve02")
    assert code in codes, (lines[-1]["steps"], err)

    assert wait_until(lambda: len(set(state(changed))) == 1 and quorate(changed), COMES_BACK), state(changed)
    assert well(operator, changed, but_for_run=run)
    back = code != 0 and ended(operator.hosts, tmp_path, run) == "undone"
    # Short of a node that cannot come back by itself, a setting that was being written is in place in the end.
    assert not (back and (change, step) == ("set-totem", "write/") and fault in GO_ON)
    assert (unversioned(conf(changed)) == before) is back
    if code == 0 and fault == "no quorum":
        # Nobody could give the lock in /etc/pve up then: whoever comes next does.
        assert {one.partition(": ")[2] for one in left_behind(changed)} == {"/etc/pve/priv/lock/pvefleet"}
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
    assert any("the disk of pve02 is full" in one["why"] for one in lines[-1]["steps"]), lines[-1]["steps"]
    assert found == before
    assert well(operator, changed, but_for_run=run)
    code, report, err = resume(operator.hosts, tmp_path / "two", run)
    assert code == 0, (report["steps"], err)
    assert "token: 1290" in conf(changed)
    assert len(set(state(changed))) == 1
    assert left_behind(changed) == []
