"""Test that the bystander, a quorum monitor, records every loss of the majority, however brief, and nothing else."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from lab.client import Lab
from tests.support.quorum_monitor import monitor_quorum

pytestmark = pytest.mark.lab


def _started_anew(lab: Lab, *names: str) -> None:
    for name in names:
        lab.exec(name, ["systemctl", "--no-block", "restart", "corosync"])


def _killed(lab: Lab, *names: str) -> None:
    for name in names:
        lab.kill(name)


@pytest.mark.parametrize("inject_fault", [_started_anew, _killed])
def test_quorum_monitor_reports_a_loss_when_two_of_three_nodes_leave_but_not_one(
    lab: Lab, inject_fault: Callable[..., None]
) -> None:
    with monitor_quorum(lab) as quorum_losses:
        inject_fault(lab, "pve03")
        lab.wait_quorate(["pve01", "pve02"])
    assert quorum_losses == []

    lab.restore()
    with monitor_quorum(lab) as quorum_losses:
        inject_fault(lab, "pve02", "pve03")
        lab.exec("pve01", ["sleep", "4"])
    assert quorum_losses


def test_quorum_monitor_reports_a_loss_when_two_of_three_nodes_freeze(lab: Lab) -> None:
    with monitor_quorum(lab) as quorum_losses:
        lab.freeze("pve02")
        assert quorum_losses == []
        lab.freeze("pve03")
        lab.exec("pve01", ["sleep", "4"])
    assert quorum_losses
