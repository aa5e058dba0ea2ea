"""Restarting corosync where HA holds watchdogs: what the gate keeps from happening, and HA disarmed for the time.

The node's corosync does not start again, for a reason that no check sees before: the worst that a restart can bring.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.bystander import bystander
from tests.support.changing import Changing, once_each, restarted, resume, starts
from tests.support.scenarios.lab_ha import Ha, ha, is_well, lab_cluster
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

WATCHDOG_SECONDS = 30.0
"""The lab's watchdog resets a node 20 s after its last renewal."""
FOLDER = "/etc/systemd/system/corosync.service.d"


@pytest.fixture
def struck(ha: Ha) -> str:
    """A node with a guest under HA that is not the manager's."""
    document = ha.until(is_well).document
    manager = document["manager"]["node"]
    return next(row["node"] for row in document["services"] if row["node"] != manager)


@pytest.fixture
def broken(lab: Lab, struck: str) -> Iterator[None]:
    """Corosync on that node runs, and would not start again."""
    sh(lab, struck, f"mkdir -p {FOLDER} && printf '[Service]\nExecStartPre=/bin/false\n' >{FOLDER}/broken.conf")
    sh(lab, struck, "systemctl daemon-reload")
    yield
    mend(lab, struck)


def sh(lab: Lab, node: str, text: str) -> None:
    lab.exec(node, ["sh", "-c", text], timeout=30)


def mend(lab: Lab, node: str) -> None:
    sh(
        lab,
        node,
        f"rm -rf {FOLDER}; systemctl daemon-reload; systemctl reset-failed corosync; systemctl start corosync",
    )


def dies(ha: Ha, node: str, before: int) -> bool:
    end = time.monotonic() + WATCHDOG_SECONDS
    while ha.boots()[node] == before:
        if time.monotonic() > end:
            return False
        time.sleep(0.5)
    return True


def test_the_gate_keeps_a_node_from_being_reset(
    operator: Operator, lab: Lab, ha: Ha, struck: str, broken: None, tmp_path: Path
) -> None:
    before = ha.boots()[struck]
    state = {"PVEFLEET_STATE": str(tmp_path)}

    refused = operator.fab("-H", struck, "cluster.restart-corosync", "--yes", "--json", **state)

    assert refused.exit == 3, refused.err
    assert f"RST-W-0001:{struck}" in refused.err

    # The gate taken away, by name: the watchdog resets the node.
    accept = f"--accept=RST-W-0001:{struck}=a test"
    running = Changing(operator.hosts, tmp_path, "-H", struck, "cluster.restart-corosync", "--yes", accept)
    died = dies(ha, struck, before)
    code, _, err = running.end()
    assert died, err
    assert code == 21


def test_with_ha_disarmed_it_lives_and_ha_is_armed_again_once_the_run_has_gone_on(
    operator: Operator, lab: Lab, ha: Ha, struck: str, broken: None, tmp_path: Path
) -> None:
    boots = ha.boots()

    running = Changing(
        operator.hosts, tmp_path / "one", "-H", struck, "cluster.restart-corosync", "--yes", "--disarm-ha"
    )
    code, lines, err = running.end()

    assert code == 21, err
    assert not dies(ha, struck, boots[struck])
    mend(lab, struck)
    code, report, err = resume(operator.hosts, tmp_path / "two", lines[-1]["id"])
    assert code == 0, err
    assert [(one["id"], one["phase"]) for one in report["steps"]] == [
        ("ha/disarm", "done"),
        (f"restart/{struck}", "done"),
        ("ha/arm", "done"),
    ]
    ha.until(is_well)
    assert ha.boots() == boots


def test_all_of_them_with_ha_disarmed(operator: Operator, lab: Lab, ha: Ha, tmp_path: Path) -> None:
    boots, before = ha.boots(), starts(lab)

    with bystander(lab) as lost:
        code, _, err = Changing(operator.hosts, tmp_path, "cluster.restart-corosync", "--yes", "--disarm-ha").end()

    assert code == 0, err
    assert once_each(lab, before)
    assert lost == []
    assert ha.boots() == boots
    ha.until(is_well)


@pytest.mark.parametrize("step", ["ha/disarm", "ha/arm"])
def test_killed_while_ha_is_disarmed_or_armed_it_is_armed_in_the_end(
    operator: Operator, lab: Lab, ha: Ha, tmp_path: Path, step: str
) -> None:
    boots, before = ha.boots(), starts(lab)
    argv = ("-H", "pve02", "cluster.restart-corosync", "--yes", "--disarm-ha")
    killed = Changing(operator.hosts, tmp_path / "one", *argv)
    run = killed.until(step, "intent")["run"]
    killed.kill()

    code, _, err = resume(operator.hosts, tmp_path / "two", run)

    assert code == 0, err
    assert restarted(lab, before)["pve02"] == 1
    assert ha.boots() == boots
    ha.until(is_well)
