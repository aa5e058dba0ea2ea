"""Tests for node.why on a lab with HA: a fence, a clean reboot, and a power cut both during and after the outage."""

from __future__ import annotations

from typing import Any

import pytest

from lab import scenes
from lab.client import Lab
from tests.support.scenarios.lab_ha import LabHa, ha, is_ha_healthy, lab_cluster, on_both_inits
from tests.support.waiting import poll_until, wait_until
from tests.system.conftest import CommandResult, Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


def why(operator: Operator, node: str, state: str, boots: int) -> CommandResult:
    """Return the report once the node is in *state* and at least *boots* of its boots have ended."""

    def fits(result: CommandResult) -> bool:
        known = [boot for boot in result.document["boots"] if boot["ended"]]
        return bool(result.document["state"] == state and len(known) >= boots and result.document["guests"] is not None)

    return poll_until(lambda: operator.fab("node.why", node, "--json"), fits, 60)


def verdicts(result: CommandResult) -> list[dict[str, Any]]:
    return [boot["verdict"] for boot in result.document["boots"]]


@on_both_inits
def test_node_why_distinguishes_an_ha_fence_a_clean_reboot_and_a_power_cut(
    operator: Operator, lab: Lab, ha: LabHa
) -> None:
    ha.until(is_ha_healthy)
    fresh = operator.fab("node.why", "pve03", "--json")
    assert (fresh.exit, fresh.document["unread"], fresh.document["guests"]) == (0, [], [])

    lab.cut("pve03")
    scenes.await_reset(lab, "pve03")
    lab.heal("pve03")
    fenced = why(operator, "pve03", "up", 1)
    assert (fenced.exit, verdicts(fenced)[0]["cause"], verdicts(fenced)[0]["confirmed"]) == (4, "ha-fence", True)
    assert "lost quorum: corosync link" in verdicts(fenced)[0]["summary"]
    assert {event["origin"] for event in fenced.document["boots"][0]["timeline"]} == {"journal", "peer"}

    lab.wait_quorate()
    boots = lab.status()["nodes"][2]["boots"]
    lab.exec("pve03", ["systemctl", "reboot"])
    # A lab node can reboot between two reads of one report, which would then mix two boots.
    assert wait_until(lambda: lab.status()["nodes"][2]["boots"] > boots, 90)
    rebooted = why(operator, "pve03", "up", 2)
    assert verdicts(rebooted)[0]["cause"] == "clean-shutdown", rebooted.out

    lab.wait_quorate()
    lab.kill("pve03")
    down = why(operator, "pve03", "down", 1)
    assert (down.exit, down.document["power"], verdicts(down)[0]["cause"]) == (5, "off", "unknown")
    assert "left the cluster without notice" in verdicts(down)[0]["summary"]

    lab.start("pve03")
    back = why(operator, "pve03", "up", 3)
    assert [verdict["cause"] for verdict in verdicts(back)] == ["unknown", "clean-shutdown", "ha-fence"]
    assert "HA fence" in operator.fab("node.why", "pve03", "--html").out
