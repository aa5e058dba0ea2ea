"""guest.start --was-running after a power cut, once the agent has recorded the new boot."""

from __future__ import annotations

import json

import pytest

from lab.client import Lab
from pvefleet.facts.agent.black_box import LAST_SEEN
from tests.support.corosync_lab import sh
from tests.support.labs import mark_lab_for_replacement
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


def test_the_guests_of_a_crashed_node_return_after_the_agent_has_recorded_again(operator: Operator, lab: Lab) -> None:
    mark_lab_for_replacement()
    assert sh(lab, "pve01", "qm set 100 --onboot 0 && sed -i /^onboot:/d /etc/pve/local/*/103.conf")[0] == 0
    without_agent = operator.fab("guest.start", "--was-running", "--yes")
    assert without_agent.exit == 0, without_agent.out + without_agent.err
    assert operator.fab("node.install", "--yes").exit == 0
    assert operator.fab("node.record").exit == 0
    assert operator.fab("guest.shutdown", "103", "--yes").exit == 0

    lab.kill("pve01")
    lab.start("pve01")
    lab.wait_quorate()
    for _ in range(2):
        assert operator.fab("node.record").exit == 0
    summary = json.loads(sh(lab, "pve02", f"cat {LAST_SEEN}/pve01.json")[1])
    assert summary["boot_id"] == sh(lab, "pve01", "cat /proc/sys/kernel/random/boot_id")[1].strip()
    assert [guest["state"] for guest in summary["guests"]] == ["stopped", "stopped"]

    started = operator.fab("guest.start", "--was-running", "--yes")

    assert started.exit == 0, started.out + started.err
    assert "age of the black box record from before the boot: pve01 " in " ".join((started.out + started.err).split())
    listed = operator.fab("guest.list", "100,103", "--json").document["guests"]
    assert [guest["state"] for guest in listed] == ["running", "stopped"]
