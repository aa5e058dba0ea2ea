"""Tests that each side of a partition sends one alert, whether or not SSH still works between the sides."""

from __future__ import annotations

import time

import pytest

from lab.client import Lab
from tests.support.alert_receiver import Receiver
from tests.support.corosync_lab import sh
from tests.support.scenarios.lab_alerts import alerts, await_messages, receiver

__all__ = ["receiver"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

DROP_COROSYNC = """\
nft -f - <<'end'
table inet split {
  chain in { type filter hook input priority 0; udp dport 5405-5412 drop; }
  chain out { type filter hook output priority 0; udp dport 5405-5412 drop; }
}
end
"""


def senders(receiver: Receiver) -> list[tuple[bool, str]]:
    """Return, for each alert, whether pve03 sent it and its finding code."""
    return sorted((alert["node"] == "pve03", alert["finding"]["code"]) for alert in alerts(receiver))


def test_each_side_of_a_network_partition_reports_and_both_alerts_clear(receiver: Receiver, lab: Lab) -> None:
    cut = time.time()
    lab.partition(["pve03"])

    await_messages(receiver, 2, cut)
    assert senders(receiver) == [(False, "NOD-E-0001"), (True, "QUO-E-0001")]

    healed = time.time()
    lab.join()

    assert sorted(await_messages(receiver, 4, healed)[2:]) == [
        ("resolved", "NOD-E-0001", "pve03"),
        ("resolved", "QUO-E-0001", "lab"),
    ]


def test_each_side_reports_if_only_corosync_is_partitioned(receiver: Receiver, lab: Lab) -> None:
    cut = time.time()
    assert sh(lab, "pve03", DROP_COROSYNC)[0] == 0

    await_messages(receiver, 2, cut)

    assert sh(lab, "pve03", "nft delete table inet split")[0] == 0
    assert senders(receiver) == [(False, "QUO-E-0002"), (True, "QUO-E-0002")]
