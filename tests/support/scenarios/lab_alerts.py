"""A lab whose agents send their alerts to a receiver inside the lab."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from lab.client import Lab
from pvefleet.features.agent.alerts.shared_state import RUNTIME_DIRECTORY
from pvefleet.features.agent.alerts.state import parse_state
from tests.support.alert_receiver import Receiver, lab_receiver
from tests.support.corosync_lab import sh
from tests.support.labs import mark_lab_for_replacement
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

ALERT_TIMEOUT_SECONDS = 180.0
"""A generous timeout for the arrival of an alert. The tests print the measured times."""


@pytest.fixture
def receiver(operator: Operator, lab: Lab) -> Iterator[Receiver]:
    """Install the agents, with waivers for the warnings that a new lab has, and wait until they have settled."""
    mark_lab_for_replacement()
    waivers = operator.hosts.with_name("waivers.toml")
    known = [(code, subject) for code, subject in operator.fab("cluster.check", "--json").findings if "-I-" not in code]
    print(f"waived: {known}")
    fields = 'owner = "ops"\nreason = "lab"\nexpires = 2099-01-01\n'
    waivers.write_text("".join(f'[[waiver]]\ncode = "{code}"\nsubject = "{name}"\n{fields}' for code, name in known))
    with lab_receiver(lab) as running, running.configured(operator.hosts):
        ran = operator.fab("node.install", "--yes", seconds=ALERT_TIMEOUT_SECONDS)
        assert ran.exit == 0, ran.out + ran.err
        assert operator.fab("node.test-alert").exit == 0
        assert wait_until(lambda: sorted(check_order(lab).values()) == ["0", "1", "2"], ALERT_TIMEOUT_SECONDS)
        yield running
        for alert in alerts(running):
            print(f"{alert['state']} from {alert['node']}: {alert['finding']}")
        print(sh(lab, "pve03", "journalctl -u pvefleet-blackbox -n 30")[1])
    waivers.unlink()


def check_order(lab: Lab) -> dict[str, str]:
    """Return each node's position in the order for the next check."""
    return {name: sh(lab, name, f"cut -d ' ' -f 2 {RUNTIME_DIRECTORY}/schedule")[1].strip() for name in lab.names}


def messages(receiver: Receiver) -> list[tuple[str, str, str]]:
    """Return the state, code and subject of each received alert, except for test alerts."""
    return [(alert["state"], alert["finding"]["code"], alert["finding"]["subject"]) for alert in alerts(receiver)]


def alerts(receiver: Receiver) -> list[dict[str, Any]]:
    """Return the received alerts, except for test alerts."""
    return [alert for alert in receiver.alerts() if alert["state"] != "test"]


def await_messages(receiver: Receiver, number: int, since: float) -> list[tuple[str, str, str]]:
    """Wait for *number* alerts in total, and print how long after the time *since* each has arrived."""
    wait_until(lambda: len(alerts(receiver)) >= number, ALERT_TIMEOUT_SECONDS)
    for alert in alerts(receiver):
        if alert["received"] > since:
            print(f"after {alert['received'] - since:.0f} s from {alert['node']}: {alert['title']} {alert['related']}")
    return messages(receiver)


def check_now(lab: Lab, node: str) -> str:
    """Run a check on *node*. Return the keys of the findings that are firing or waiting to fire."""
    code, output = sh(lab, node, "pvefleet node.record --alerts")
    assert code == 0, output
    state = parse_state(sh(lab, node, f"cat {RUNTIME_DIRECTORY}/state")[1])
    assert state is not None
    return ", ".join(key for key, entry in state.tracked.items() if entry.present_for is not None)
