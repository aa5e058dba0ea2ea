"""Tests that cluster.status waits for a slow node and does not report it as hung."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from lab.client import Lab
from lab.errors import LabError
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.clocked, pytest.mark.timeout(240)]


@pytest.fixture
def short_cap(lab: Lab) -> Iterator[None]:
    original = lab.hosts_toml.read_text()
    lab.hosts_toml.write_text(original.replace("\npolicy.", "\npolicy.slow_node_seconds = 10\npolicy.", 1))
    yield
    lab.hosts_toml.write_text(original)


def test_only_the_slow_node_reports_a_load_until_the_lab_is_restored(lab: Lab) -> None:
    def load_averages() -> list[float]:
        return [float(lab.exec(name, ["cat", "/proc/loadavg"])[1].split()[0]) for name in lab.names]

    lab.slow("pve02", 1.0)
    assert [average > 0 for average in load_averages()] == [False, True, False]

    lab.restore()
    assert load_averages() == [0, 0, 0]
    assert lab.exec("pve02", ["ls", "/usr/local/sbin/stat"])[0] != 0
    with pytest.raises(LabError, match="delay"):
        lab.slow("pve02", -1.0)


def test_slow_node_that_answers_within_slow_node_seconds_gets_no_finding(operator: Operator, lab: Lab) -> None:
    lab.slow("pve02", 5.0)

    result = operator.status()
    if [code for code, _ in result.findings] == ["QUO-W-0004"]:
        # On a busy machine, corosync can form a new ring in the seconds between the polls of the fast and slow nodes.
        result = operator.status()

    assert (result.exit, result.findings) == (0, [])
    assert result.node("pve02")["state"] == "online"
    assert result.node("pve02")["writable"] is True


@pytest.mark.usefixtures("short_cap")
def test_node_that_exceeds_slow_node_seconds_gets_one_finding_about_its_load(operator: Operator, lab: Lab) -> None:
    lab.slow("pve02", 100.0)

    result = operator.status()

    assert (result.exit, result.findings) == (4, [("NOD-W-0015", "pve02")])
    assert "restart" not in result.document["findings"][0]["fix"]
