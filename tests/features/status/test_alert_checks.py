"""``cluster.check`` reports alerts that fail, were dropped, were never delivered or are missing on a node."""

from __future__ import annotations

import json

import pytest

from pvefleet.features.status.check import check_report
from pvefleet.features.status.sources.alert_status import ALERT_STATUS
from tests.support.fixes import fix_problem
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World

DELIVERED = {"delivered_at": int(NOW) - 60}
FAILED = {"delivered_at": int(NOW) - 900, "failed_at": int(NOW) - 300, "failures": 2, "error": "HTTP 500"}


def agent(channel: str, status: dict[str, object]) -> str:
    return f"agent\n{channel} 0 {json.dumps(status)}\n"


WORKS = agent("webhook", DELIVERED)


@pytest.mark.parametrize(
    ("answers", "expected"),
    [
        (("", "agent\n", "agent\n"), {}),
        ((WORKS, WORKS, ""), {}),
        (
            (WORKS, agent("webhook", FAILED), agent("webhook", FAILED)),
            {"AGT-W-0004": "alert channel webhook fails on pve02, pve03: HTTP 500"},
        ),
        ((agent("heartbeat", DELIVERED), agent("heartbeat", FAILED), ""), {}),
        (
            (agent("heartbeat", DELIVERED), agent("heartbeat", FAILED | {"delivered_at": 0}), ""),
            {"AGT-W-0004": "alert channel heartbeat fails on pve02: HTTP 500"},
        ),
        (
            (WORKS, WORKS, agent("webhook", {})),
            {"AGT-W-0005": "alerts are configured but have never been delivered from pve03"},
        ),
        ((WORKS, WORKS, "agent\n"), {"AGT-W-0006": "alerts are configured on pve01, pve02, but not on pve03"}),
        (
            (WORKS, WORKS, agent("webhook", DELIVERED | {"dropped": 2, "dropped_at": int(NOW)})),
            {"AGT-W-0007": "alert channel webhook dropped 2 undelivered alerts on pve03"},
        ),
        ((WORKS, WORKS, agent("webhook", DELIVERED | {"dropped": 2, "dropped_at": int(NOW) - 90000})), {}),
        (
            (WORKS, WORKS, "agent\nwebhook 0 [\n"),
            {"OUT-E-0001": "the output of /var/lib/pvefleet/alerts on pve03 could not be parsed"},
        ),
    ],
)
def test_cluster_check_reports_each_alert_delivery_problem_as_one_finding(
    answers: tuple[str, ...], expected: dict[str, str]
) -> None:
    world = World()
    for node in world.nodes.values():
        node.overrides["alert-status"] = (0, answers[node.nodeid - 1], "")

    findings = check_report(world.facts(ALERT_STATUS), only=["AGT"]).findings

    assert [(finding.code, finding.message) for finding in findings] == list(expected.items())
    assert not any(map(fix_problem, findings))
